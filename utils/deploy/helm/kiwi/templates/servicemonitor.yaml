{{- define "kiwi.serviceMonitor" -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "kiwi.shardName" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labelsWith" (list . .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "kiwi.serverLabels" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: {name: {{ include "kiwi.secretName" . }}, key: metrics-token}
      {{- with .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ include "kiwi.clientHost" $ }}
        ca:
          secret: {name: {{ . }}, key: ca.crt}
      {{- end }}
      relabelings:
        # The alerts expect one job for each cluster, whose name begins with kiwi.
        - {targetLabel: job, replacement: kiwi/{{ .Release.Namespace }}/{{ .Release.Name }}{{ if ne .Chart.Name "kiwi" }}/{{ .Chart.Name }}{{ end }}{{ include "kiwi.shardSuffix" . }}}
        # A pod's address changes, but its name stays.
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}

{{- if .Values.serviceMonitor.enabled }}
{{- include "kiwi.forEachShard" (list . "kiwi.serviceMonitor") }}
{{- end }}
