{{- if .Values.archive.enabled -}}
{{- if .Values.cache }}{{ fail "a cache cannot be archived: use backup.enabled instead of archive.enabled" }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "kiwi.name" . }}-archive
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  # Only one process may write to an archive. The nodes keep their entries while it is down.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "kiwi.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: archive
  template:
    {{- $script := include "kiwi.archiveScript" . }}
    {{- include "kiwi.jobPod" (dict "root" . "name" "archive" "script" $script "claim" "archive" "resources" .Values.archive.resources) | nindent 4 }}
{{- include "kiwi.keptClaim" (list . "archive") }}
{{- end }}
