{{- if not .Values.existingSecret }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "kiwi.name" .) }}
{{- $old := $secret.data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "kiwi.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their data need the same secrets.
    helm.sh/resource-policy: keep
{{- /* Kubernetes never makes a Secret mutable again. */}}
{{- if or $secret.immutable (not (include "kiwi.seesCluster" .)) }}
# A tool that only renders the chart draws new values each time. It must fail, and not lock the pods out of their cluster.
immutable: true
{{- end }}
data:
  {{- range list "password" "raft-secret" "metrics-token" }}
  {{ . }}: {{ get $old . | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
