{{- include "kiwi.checkScaling" . -}}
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
