{{- if .Values.backup.enabled }}
{{- $arguments := list (print "/backups/" (include "hoard.name" .)) (.Values.backup.keep | int | toString) }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "hoard.metadata" (dict "root" . "suffix" "-backup") | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ .Values.backup.deadlineSeconds | default 43200 | int }}
      {{- include "hoard.job" (dict "root" . "script" "backup" "retries" 3 "backups" $arguments) | nindent 6 }}
{{- end }}
