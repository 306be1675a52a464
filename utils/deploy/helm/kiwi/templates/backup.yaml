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
        {{- include "kiwi.jobPod" (dict "root" . "name" "backup" "script" $script "resources" .Values.backup.resources) | nindent 8 }}
---
# This CronJob never runs by itself. It is the template for `kubectl create job --from`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "kiwi.name" . }}-restore
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  suspend: true
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- $script = include "kiwi.restoreScript" . }}
        {{- /* The job holds the data of all shards, so the limits of one pod would kill it. */}}
        {{- $resources := ternary (omit .Values.resources "limits") .Values.resources (gt (int .Values.shards) 1) }}
        {{- $resources = .Values.backup.restoreResources | default $resources }}
        {{- include "kiwi.jobPod" (dict "root" . "name" "restore" "script" $script "resources" $resources) | nindent 8 }}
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
