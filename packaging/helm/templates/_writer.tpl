{{/* The pod of hoard-writer. Defaults are repeated here, because --reuse-values keeps those of the earlier chart. */}}

{{- define "hoard.writerLabels" -}}
{{ include "hoard.releaseLabels" . }}
app.kubernetes.io/component: writer
{{- end }}

{{- define "hoard.writerCommand" -}}
{{- $writer := .Values.writer }}
{{- $port := include (eq (toString $writer.clusterPort) "cluster" | ternary "hoard.clusterPort" "hoard.anyKeyPort") . }}
{{- $scheme := ternary "rediss" "redis" .Values.tls.enabled }}
{{- $words := list "hoard-writer" (printf "--nodes=%s://%s:%s/%d" $scheme (include "hoard.host" .) $port (int $writer.clusterDatabase)) }}
{{- range $writer.queues | default (list "default") }}{{ $words = append $words (print "--queue=" .) }}{{ end }}
{{- /* Kubernetes expands $(NAME), and turns $$ into $. */}}
{{- range $writer.tables }}{{ $words = append $words (print "--table=" . | replace "$" "$$") }}{{ end }}
{{- concat $words ($writer.extraArgs | default list) | toYaml }}
{{- end }}

{{- define "hoard.writerEnv" -}}
{{- $writer := .Values.writer -}}
- name: HOARD_WRITER_DATABASE
  valueFrom:
    secretKeyRef:
      name: {{ ($writer.database).existingSecret | default (print (include "hoard.name" .) "-writer") | quote }}
      key: {{ ($writer.database).key | default "url" | quote }}
{{- /* No wildcard address works both in pods with only IPv6 and on machines without it. */}}
- {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
- {name: HOARD_WRITER_HTTP, value: "$(POD_IP):9379"}
{{- if $writer.outbox }}
- {name: HOARD_WRITER_OUTBOX, value: /etc/hoard-writer/outbox.toml}
{{- end }}
{{- if $writer.user }}
- {name: HOARD_WRITER_USER, value: {{ $writer.user | replace "$" "$$" | quote }}}
- {name: HOARD_WRITER_PASSWORD, valueFrom: {secretKeyRef: {name: {{ $writer.existingSecret | quote }}, key: password}}}
{{- else if include "hoard.loginRef" . }}
- {name: HOARD_WRITER_PASSWORD, valueFrom: {secretKeyRef: {{ include "hoard.loginRef" . }}}}
{{- end }}
{{- if .Values.tls.enabled }}
{{ include "hoard.commandTlsEnv" . | replace "name: HOARD_" "name: HOARD_WRITER_" }}
{{- end }}
{{- if include "hoard.clientSecret" . }}
{{ include "hoard.clientCertificateEnv" . | replace "name: HOARD_" "name: HOARD_WRITER_" }}
{{- end }}
{{- end }}

{{- define "hoard.writerResources" -}}
{{ merge (deepCopy (.Values.writer.resources | default dict)) (fromYaml "requests: {cpu: 100m, memory: 64Mi}") | toYaml }}
{{- end }}

{{- define "hoard.writerPod" -}}
{{- $writer := .Values.writer }}
{{- $hasAuthority := and .Values.tls.enabled (not .Values.tls.publicAuthority) }}
{{- $clientSecret := include "hoard.clientSecret" . }}
{{- /* It reads these only at its start, so a change must replace the pods. */}}
{{- $inputs := list (include "hoard.host" .) .Values.auth.password .Values.users.acl ($writer.database).url $writer.outbox }}
{{- $annotations := dict "checksum/settings" (compact $inputs | toJson | sha256sum) -}}
metadata:
  labels: {{- merge (include "hoard.writerLabels" . | fromYaml) ($writer.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- merge $annotations ($writer.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "hoard.podFields" . | nindent 2 }}
  containers:
    - {{- include "hoard.containerFields" . | nindent 6 }}
      command: {{- include "hoard.writerCommand" . | nindent 8 }}
      env:
        {{- include "hoard.writerEnv" . | nindent 8 }}
        {{- with $writer.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: metrics, containerPort: 9379}
      resources: {{- include "hoard.writerResources" . | nindent 8 }}
      startupProbe:
        httpGet: {path: /health, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 150
      readinessProbe:
        httpGet: {path: /ready, port: metrics}
        periodSeconds: 5
        timeoutSeconds: 2
      livenessProbe:
        httpGet: {path: /health, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      volumeMounts:
        # For the temporary files of SQLite.
        - {name: tmp, mountPath: /tmp}
        {{- if $writer.outbox }}
        - {name: outbox, mountPath: /etc/hoard-writer, readOnly: true}
        {{- end }}
        {{- if $hasAuthority }}
        - {name: tls, mountPath: /etc/hoard-tls, readOnly: true}
        {{- end }}
        {{- if $clientSecret }}
        - {name: client, mountPath: /etc/hoard-client, readOnly: true}
        {{- end }}
        {{- with $writer.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- if $writer.outbox }}
    - {name: outbox, configMap: {name: {{ print (include "hoard.name" .) "-writer" | quote }}}}
    {{- end }}
    {{- if $hasAuthority }}
    - name: tls
      secret: {secretName: {{ include "hoard.tlsSecret" . | quote }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
    {{- with $clientSecret }}
    - {name: client, secret: {secretName: {{ quote . }}}}
    {{- end }}
    {{- with $writer.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
