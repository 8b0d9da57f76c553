{{- /* The value in base64 that a Secret has in Kubernetes, or a new one. Arguments: root, name, key. */}}
{{- define "hoard.keptSecret" -}}
{{ lookup "v1" "Secret" .root.Release.Namespace .name | dig "data" .key (randAlphaNum 48 | b64enc) }}
{{- end }}

{{- if and (include "hoard.passwordRef" .) (not .Values.auth.existingSecret) }}
{{- $kept := include "hoard.keptSecret" (dict "root" . "name" (include "hoard.name" .) "key" "password") }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "hoard.metadata" (dict "root" .) | nindent 2 }}
data:
  password: {{ .Values.auth.password | b64enc | default $kept | quote }}
{{- end }}

{{- if not .Values.peers.existingSecret }}
{{- $kept := include "hoard.keptSecret" (dict "root" . "name" (include "hoard.peersSecret" .) "key" .Values.peers.key) }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-peers") | nindent 2 }}
# Each `helm template` generates another secret, with which a new pod could not join. Set peers.existingSecret for it.
immutable: true
data:
  {{ .Values.peers.key | quote }}: {{ quote $kept }}
{{- end }}

{{- with .Values.users.acl }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "hoard.metadata" (dict "root" $ "suffix" "-users") | nindent 2 }}
data:
  users.acl: {{ b64enc . | quote }}
  {{- with include "hoard.aclPassword" $ }}
  password: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
