{{- if .Values.backup.enabled -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "kiwi.name" . }}-backup
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would prevent all later ones.
      activeDeadlineSeconds: {{ int .Values.backup.timeoutSeconds }}
      template:
        {{- $script := include "kiwi.backupScript" . }}
        {{- include "kiwi.jobPod" (dict "root" . "name" "backup" "script" $script "claim" "backup" "resources" .Values.backup.resources) | nindent 8 }}
{{- include "kiwi.keptClaim" (list . "backup") }}
{{- end }}
