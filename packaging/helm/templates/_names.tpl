{{/* Names, labels and ports that several objects share. */}}

{{- define "hoard.name" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if contains .Chart.Name .Release.Name }}{{ .Release.Name }}
{{- else }}{{ .Release.Name }}-{{ .Chart.Name }}
{{- end }}
{{- end }}

{{/* The value of HOARD_CLUSTER_NAME, if any. Arguments: root, and the running StatefulSet as `set`.
Pods that were patched to join other nodes get no default, which would split their cluster. */}}
{{- define "hoard.clusterName" -}}
{{- $name := include "hoard.name" .root }}
{{- $env := dict }}
{{- range dig "spec" "template" "spec" "containers" list .set }}
  {{- range .env }}{{ $_ := set $env .name (.value | default "from elsewhere") }}{{ end }}
{{- end }}
{{- $joinsOthers := regexReplaceAll (printf "(%s-\\d+\\.)?%s-pods:16379,?" $name $name) (get $env "HOARD_JOIN") "" }}
{{- if kindIs "string" .root.Values.cluster.name }}{{ .root.Values.cluster.name | replace "$" "$$" }}
{{- else if or $env.HOARD_CLUSTER_NAME (not $joinsOthers) }}$(HOARD_POD_NAMESPACE)/{{ $name }}
{{- end }}
{{- end }}

{{/* The name of the client Service in DNS. */}}
{{- define "hoard.host" -}}
{{ include "hoard.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The labels of all pods, including those of Jobs. */}}
{{- define "hoard.releaseLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "hoard.nodeLabels" -}}
{{ include "hoard.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The name, namespace and labels of an object. Arguments: root; optionally the suffix of the name, and more labels. */}}
{{- define "hoard.metadata" -}}
{{- $chart := printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" }}
{{- $labels := dict "helm.sh/chart" $chart "app.kubernetes.io/managed-by" .root.Release.Service -}}
name: {{ print (include "hoard.name" .root) (.suffix | default "") | quote }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- merge $labels (include "hoard.releaseLabels" .root | fromYaml) (.labels | default dict) (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- end }}

{{/* Empty with auth.enabled=false. The value is absent after an upgrade from 0.1.2 with --reuse-values. */}}
{{- define "hoard.passwordRef" -}}
{{- if eq (toString .Values.auth.enabled) "false" -}}
{{- else if .Values.auth.existingSecret -}}
{name: {{ .Values.auth.existingSecret | quote }}, key: {{ .Values.auth.existingSecretPasswordKey | quote }}}
{{- else -}}
{name: {{ include "hoard.name" . | quote }}, key: password}
{{- end }}
{{- end }}

{{- define "hoard.peersSecret" -}}
{{ .Values.peers.existingSecret | default (print (include "hoard.name" .) "-peers") }}
{{- end }}

{{- define "hoard.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "hoard.name" .) "-tls") }}
{{- end }}

{{- define "hoard.anyKeyPort" }}{{ ternary 6379 7379 .Values.standalone }}{{ end }}

{{- define "hoard.clusterPort" }}{{ ternary 7379 6379 .Values.standalone }}{{ end }}
