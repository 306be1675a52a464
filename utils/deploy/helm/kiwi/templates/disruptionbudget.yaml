{{- define "kiwi.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "kiwi.shardName" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # By default, no pod could leave a machine while the cluster is uninitialized or has no leader.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "kiwi.serverLabels" . | nindent 6 }}
{{- end }}

{{- if gt (int .Values.replicas) 1 }}
{{- include "kiwi.forEachShard" (list . "kiwi.disruptionBudget") }}
{{- end }}
