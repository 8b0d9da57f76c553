{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "hoard.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "hoard.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 16379}, {port: 16379, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "hoard.nodeLabels" . | nindent 14 }}
    # An empty `from` would admit everyone. These two always have the pods of the release, whose Jobs need the ports.
    - ports: [{port: 6379}, {port: 7379}{{ if .Values.sentinel.enabled }}, {port: 26379}{{ end }}]
      {{- $release := dict "podSelector" (dict "matchLabels" (include "hoard.releaseLabels" . | fromYaml)) }}
      from: {{- prepend (.Values.networkPolicy.clientsFrom | default list) $release | toYaml | nindent 8 }}
    - ports: [{port: 8379}]
      from: {{- prepend (.Values.networkPolicy.httpFrom | default list) $release | toYaml | nindent 8 }}
{{- end }}
