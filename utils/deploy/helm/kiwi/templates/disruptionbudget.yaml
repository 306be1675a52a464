{{- if gt (int .Values.replicas) 1 -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "kiwi.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kiwi.serverLabels" . | nindent 6 }}
{{- end }}
