{{/* The values that have a default in `global`. Only with useGlobal: the chart of 0.1.2 ignored `global`, and a release must
keep its image and its storage class. */}}

{{- define "hoard.global" -}}
{{ and .Values.useGlobal .Values.global | default dict | toJson }}
{{- end }}

{{- define "hoard.image" -}}
{{- $repository := .Values.image.repository }}
{{- with (include "hoard.global" . | fromJson).imageRegistry }}
  {{- /* The first part of a name is a registry if it has a dot or a port, or is localhost. */}}
  {{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") }}
{{- end }}
{{- $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "hoard.imagePullSecrets" -}}
{{- $secrets := .Values.imagePullSecrets | default list }}
{{- range (include "hoard.global" . | fromJson).imagePullSecrets }}
  {{- $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) | uniq }}
{{- end }}
{{- with $secrets }}{{ toJson . }}{{ end }}
{{- end }}

{{- define "hoard.storageClass" -}}
{{- $global := include "hoard.global" . | fromJson }}
{{- or .Values.persistence.storageClass $global.storageClass $global.defaultStorageClass "" }}
{{- end }}
