{{- include "hoard.checkValues" . }}
{{- include "hoard.checkChanges" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hoard.metadata" (dict "root" .) | nindent 2 }}
  # For the checks of the next upgrade.
  annotations:
    checksum/pod: {{ include "hoard.pod" . | sha256sum | quote }}
    {{- with .Values.restore.from }}
    scatterhoard/restored-from: {{ quote . }}
    {{- end }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ print (include "hoard.name" .) "-pods" | quote }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "hoard.nodeLabels" . | nindent 6 }}
  template: {{- include "hoard.pod" . | nindent 4 }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    # Kubernetes would add the first two fields, which Argo CD then reports as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.persistence.size | quote }}}}
        {{- with include "hoard.storageClass" . }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
