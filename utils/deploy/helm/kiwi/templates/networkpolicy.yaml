{{- define "kiwi.networkPolicy" -}}
# The kubelet's probes pass any policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kiwi.shardName" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kiwi.serverLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 16379}]
      from:
        - podSelector:
            matchLabels:
              {{- include "kiwi.selectorLabels" . | nindent 14 }}
    - ports: [{port: 6379}]
      from: {{ toJson .Values.networkPolicy.clients }}
    {{- with .Values.networkPolicy.monitors }}
    - ports: [{port: 9722}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
{{- include "kiwi.forEachShard" (list . "kiwi.networkPolicy") }}
{{- end }}
