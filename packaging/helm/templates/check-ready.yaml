{{- /* A StatefulSet stops its highest pod even if another one is down, and ready pods do not prove that the replicas of a
removed node were replaced. Only with a StatefulSet: Argo CD would run this hook before the first installation, too. */}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "hoard.name" .) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hoard.metadata" (dict "root" . "suffix" "-check-ready") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  ttlSecondsAfterFinished: 86400
  {{- include "hoard.job" (dict "root" . "script" "check-ready" "retries" 0) | nindent 2 }}
{{- end }}
