# Clients connect to this Service. Any ready node of the first shard takes any command.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kiwi.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "kiwi.serverLabels" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
{{- include "kiwi.forEachShard" (list . "kiwi.nodesService") }}

{{- define "kiwi.nodesService" -}}
# This Service gives each pod its host name. Nodes and the setup job must find pods that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kiwi.shardName" . }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labelsWith" (list . (include "kiwi.serverLabels" . | fromYaml)) | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "kiwi.serverLabels" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: raft, port: 16379, targetPort: raft}
    - {name: metrics, port: 9722, targetPort: metrics}
{{- end }}
