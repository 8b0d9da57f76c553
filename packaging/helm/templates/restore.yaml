{{- with .Values.restore.from }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hoard.metadata" (dict "root" $ "suffix" "-restore") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-output-log-policy: hook-failed
{{- /* No retries: a second attempt would refuse the keys of the first, and hide its error. */}}
spec:
  # Helm never deletes it.
  ttlSecondsAfterFinished: 86400
  {{- include "hoard.job" (dict "root" $ "script" "restore" "retries" 0 "backups" (list "/backups" .)) | nindent 2 }}
{{- end }}
