{{- if .Values.shards -}}
{{- $name := include "kiwi.name" . -}}
{{- /* Before an upgrade or a rollback, the ConfigMap still describes the running release. */ -}}
{{- $before := dict "name" "SHARDS_BEFORE" "valueFrom" (dict "configMapKeyRef" (dict "name" $name "key" "shards" "optional" true)) -}}
# This job moves the data off the shards that Helm is about to delete. If it fails, Helm changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-remove-shards
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    {{- $script := include "kiwi.removeShardsScript" . }}
    {{- include "kiwi.jobPod" (dict "root" . "name" "remove-shards" "hook" true "script" $script "env" (list $before)) | nindent 4 }}
{{- end }}
