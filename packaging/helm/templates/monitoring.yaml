{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "hoard.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "hoard.releaseLabels" $ | nindent 6 }}
  endpoints:
    # Only the headless Service has this port. It also lists the pods that are not ready.
    - port: http
      interval: {{ quote .interval }}
      relabelings:
        # The alerts need one job for each cluster, with "hoard" in its name.
        - action: replace
          targetLabel: job
          replacement: {{ printf "hoard/%s/%s" $.Release.Namespace (include "hoard.name" $) | quote }}
      {{- if $.Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "hoard.serverName" $ | quote }}
        {{- if not $.Values.tls.publicAuthority }}
        ca: {secret: {name: {{ include "hoard.tlsSecret" $ | quote }}, key: ca.crt}}
        {{- end }}
        {{- /* Never the key of the nodes, with which Prometheus could pose as one of them. */}}
        {{- with $.Values.tls.clientSecret }}
        cert: {secret: {name: {{ quote . }}, key: tls.crt}}
        keySecret: {name: {{ quote . }}, key: tls.key}
        {{- end }}
      {{- end }}
{{- end }}
{{- end }}

{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "hoard.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec: {{- $.Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- end }}

{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "hoard.metadata" (dict "root" $ "suffix" "-dashboard" "labels" .labels) | nindent 2 }}
data:
  scatterhoard.json: {{ $.Files.Get "files/dashboard.json" | quote }}
{{- end }}
{{- end }}
