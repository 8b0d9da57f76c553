{{- if and .Values.tls.enabled .Values.tls.certManager.enabled }}
{{- $name := include "hoard.name" . }}
{{- $authority := print $name "-ca" }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-ca") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ quote $authority }}
  # Ten years, and the same key after a renewal: clients have a copy of it.
  duration: 87600h
  secretName: {{ quote $authority }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ print $name "-self-signed" | quote }}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-ca") | nindent 2 }}
spec:
  ca: {secretName: {{ quote $authority }}}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "hoard.metadata" (dict "root" .) | nindent 2 }}
spec:
  secretName: {{ include "hoard.tlsSecret" . | quote }}
  commonName: {{ quote $name }}
  dnsNames:
    - {{ quote $name }}
    - {{ include "hoard.host" . | quote }}
    - {{ print (include "hoard.host" .) "." .Values.clusterDomain | quote }}
    - {{ printf "*.%s-pods.%s.svc" $name .Release.Namespace | quote }}
    # For `kubectl port-forward`.
    - localhost
    # The other forms of the names of the Service and the pods.
    - {{ print $name "." .Release.Namespace | quote }}
    - {{ printf "*.%s-pods.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain | quote }}
    {{- with .Values.tls.serverName }}
    - {{ quote . }}
    {{- end }}
  ipAddresses: [127.0.0.1]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {{- .Values.tls.certManager.issuerRef | default (dict "name" $authority) | toYaml | nindent 4 }}
{{- end }}
