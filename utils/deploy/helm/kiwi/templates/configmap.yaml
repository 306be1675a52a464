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
  # In a cluster, this number must equal the replicas of the StatefulSet. Running nodes follow its changes.
  {{- /* A single node does not read it. If its manifest is applied to a cluster, those pods must still be able to start. */}}
  replicas: {{ max 3 .Values.replicas | quote }}
  {{- with .Values.shards }}
  # The next upgrade removes the shards between its own number and this one.
  shards: {{ int . | quote }}
  {{- end }}
---
# Once a release has shards, the API server refuses a manifest without them. Argo CD then stops before it prunes a shard.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kiwi.name" . }}-sharded
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
immutable: {{ not (empty .Values.shards) }}
