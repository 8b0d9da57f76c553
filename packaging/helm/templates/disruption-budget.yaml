apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "hoard.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "hoard.nodeLabels" . | nindent 6 }}
