{{- $script := "kiwi-ctl --timeout=240 status --wait >/dev/null || true\nkiwi-ctl status" -}}
{{- $pod := include "kiwi.jobPod" (dict "root" . "name" "test" "script" $script) | fromYaml -}}
# `helm test` runs this pod. It logs in through the clients' Service, and fails unless every shard is healthy.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "kiwi.name" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labelsWith" (list . $pod.metadata.labels) | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  {{- toYaml $pod.spec | nindent 2 }}
