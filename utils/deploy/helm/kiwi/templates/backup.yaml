{{- if .Values.backup.enabled -}}
{{- $name := printf "%s-backup" (include "kiwi.name" .) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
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
        {{- include "kiwi.jobPod" (dict "root" . "name" "backup" "script" $script "backups" "write" "resources" .Values.backup.resources) | nindent 8 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "kiwi.claimSpec" .Values.backup | nindent 2 }}
{{- end }}
{{- end }}
