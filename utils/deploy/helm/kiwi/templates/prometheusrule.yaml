{{- if (.Values.prometheusRule).enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "kiwi.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labelsWith" (list . .Values.prometheusRule.labels) | nindent 4 }}
spec:
  {{- .Files.Get "generated/alerts.yml" | trim | nindent 2 }}
{{- end }}
