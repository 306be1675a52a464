{{- if and .Values.cache .Values.shards -}}
# This pod creates the shards of a cache, and does so again whenever the cache has lost every node.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "kiwi.name" . }}-create
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "kiwi.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: create
  template:
    {{- $script := include "kiwi.createScript" . }}
    {{- include "kiwi.jobPod" (dict "root" . "name" "create" "script" $script "asNode" true) | nindent 4 }}
{{- end }}
