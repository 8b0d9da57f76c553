{{/* The spec of a Job that runs a script of files/ against the cluster.

Arguments: root; script, its name; retries; and `backups`, the arguments of a script that needs the backups and a login.
*/}}
{{- define "hoard.job" -}}
{{- $values := .root.Values }}
{{- $hasAuthority := and $values.tls.enabled (not $values.tls.publicAuthority) }}
{{- $clientSecret := include "hoard.clientSecret" .root }}
{{- $command := list "sh" "-c" (printf "files/%s.sh" .script | .root.Files.Get) .script -}}
backoffLimit: {{ .retries }}
template:
  metadata:
    {{- $labels := set (include "hoard.releaseLabels" .root | fromYaml) "app.kubernetes.io/component" .script }}
    labels: {{- merge $labels (($values.jobs).podLabels | default dict) ($values.commonLabels | default dict) | toYaml | nindent 6 }}
    {{- with ($values.jobs).podAnnotations }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    {{- include "hoard.podFields" .root | nindent 4 }}
    restartPolicy: Never
    containers:
      - {{- include "hoard.containerFields" .root | nindent 8 }}
        command:
          {{- /* Kubernetes expands $(NAME), and turns $$ into $. */}}
          {{- range concat $command (.backups | default list) }}
          - {{ replace "$" "$$" . | quote }}
          {{- end }}
        resources: {{- toYaml $values.backup.resources | nindent 10 }}
        env:
          - {name: HOARD_HTTP, value: {{ print (include "hoard.name" .root) "-pods:8379" | quote }}}
    {{- if .backups }}
          {{- if $values.backup.user }}
          - {name: HOARD_USER, value: {{ $values.backup.user | replace "$" "$$" | quote }}}
          - name: HOARD_REQUIREPASS
            valueFrom: {secretKeyRef: {name: {{ $values.backup.existingSecret | quote }}, key: password}}
          {{- else if include "hoard.loginRef" .root }}
          - {name: HOARD_REQUIREPASS, valueFrom: {secretKeyRef: {{ include "hoard.loginRef" .root }}}}
          {{- end }}
          {{- if $values.tls.enabled }}
          {{- include "hoard.commandTlsEnv" .root | nindent 10 }}
          {{- end }}
          {{- if $clientSecret }}
          {{- include "hoard.clientCertificateEnv" . | nindent 10 }}
          {{- end }}
        volumeMounts:
          - {name: backups, mountPath: /backups}
          {{- if $clientSecret }}
          - {name: client, mountPath: /etc/hoard-client, readOnly: true}
          {{- end }}
          {{- if $hasAuthority }}
          - {name: tls, mountPath: /etc/hoard-tls, readOnly: true}
          {{- end }}
    volumes:
      - {name: backups, persistentVolumeClaim: {claimName: {{ $values.backup.existingClaim | quote }}}}
      {{- with $clientSecret }}
      - {name: client, secret: {secretName: {{ quote . }}}}
      {{- end }}
      {{- if $hasAuthority }}
      - name: tls
        secret: {secretName: {{ include "hoard.tlsSecret" .root | quote }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
    {{- end }}
{{- end }}
