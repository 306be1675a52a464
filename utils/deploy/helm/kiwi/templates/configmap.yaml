{{- include "kiwi.checkScaling" . -}}
{{- include "kiwi.checkShards" . -}}
{{- include "kiwi.checkCache" . -}}
{{- include "kiwi.checkName" . -}}
{{- if eq (toString .Values.enabled) "false" }}{{ fail (printf "enabled=false needs a parent chart that lists this one with `condition: %s.enabled`" .Chart.Name) }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kiwi.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
data:
  # This number must equal the replicas of the StatefulSet. Running nodes follow its changes.
  replicas: {{ int .Values.replicas | quote }}
  {{- with .Values.shards }}
  # The next upgrade removes the shards between its own number and this one.
  shards: {{ int . | quote }}
  {{- end }}
