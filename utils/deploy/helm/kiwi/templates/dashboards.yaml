{{- if (.Values.dashboards).enabled }}
{{- range $path, $_ := .Files.Glob "generated/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kiwi.name" $ }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "kiwi.labelsWith" (list $ (merge dict ($.Values.dashboards.labels | default dict) (dict "grafana_dashboard" "1"))) | nindent 4 }}
  {{- with $.Values.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  kiwi-{{ base $path }}: {{ $.Files.Get $path | quote }}
{{- end }}
{{- end }}
