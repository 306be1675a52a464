# Clients connect to this Service. Any ready node takes any command.
{{- /* It selects only the first shard. Another one would accept all keys until it has been added. */}}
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
  selector:
    {{- include "kiwi.serverLabels" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
{{- include "kiwi.forEachShard" (list . "kiwi.nodesService") }}

{{- define "kiwi.nodesService" -}}
# This Service gives each pod its host name. Nodes must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kiwi.shardName" . }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.serverLabels" . | nindent 4 }}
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
