{{- if (.Values.writer).enabled }}
{{- $writer := .Values.writer }}
{{- $metadata := include "hoard.metadata" (dict "root" . "suffix" "-writer") | nindent 2 }}
{{- $labels := include "hoard.writerLabels" . | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  replicas: {{ dig "replicaCount" 1 $writer | int }}
  # Beside new pods, old ones would turn the operations of a new table into dead letters.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- $labels }}
  template: {{- include "hoard.writerPod" . | nindent 4 }}

{{- with ($writer.database).url }}
---
apiVersion: v1
kind: Secret
metadata: {{- $metadata }}
data:
  {{ $writer.database.key | default "url" | quote }}: {{ trim . | b64enc | quote }}
{{- end }}

{{- with $writer.outbox }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- $metadata }}
data:
  outbox.toml: {{ quote . }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata }}
spec:
  podSelector:
    matchLabels: {{- $labels }}
  policyTypes: [Ingress]
  {{- with .Values.networkPolicy.httpFrom }}
  ingress:
    - ports: [{port: 9379}]
      from: {{- toYaml . | nindent 8 }}
  {{- end }}
{{- end }}

{{- /* Not a Service, which the ServiceMonitor of the nodes would select. */}}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-writer" "labels" .Values.metrics.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- $labels }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ quote .Values.metrics.serviceMonitor.interval }}
      relabelings:
        # The alerts take each job with "hoard" in its name for a cluster.
        - action: replace
          targetLabel: job
          replacement: {{ printf "writer/%s/%s" .Release.Namespace .Release.Name | replace "hoard" "Hoard" | quote }}
{{- end }}
{{- end }}
