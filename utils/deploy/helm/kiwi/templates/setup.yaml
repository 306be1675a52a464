{{- $name := printf "%s-setup" (include "kiwi.name" .) -}}
{{- $recover := .Values.recover -}}
{{- if and (not $recover.generation) (or $recover.shard $recover.backup $recover.args (ne $recover.from "survivors")) }}
{{- fail "set recover.generation to the generation that the recovery is to end" }}
{{- end }}
{{- if and $recover.backup (ne $recover.from "backup") }}
{{- fail "recover.backup needs recover.from=backup" }}
{{- end }}
{{- $job := dict "root" . "name" "setup" "script" (include "kiwi.setupScript" .) "record" (include "kiwi.recordName" .) "resources" $recover.resources }}
{{- if eq $recover.from "backup" }}
{{- if not (or .Values.backup.enabled .Values.backup.existingClaim) }}
{{- fail "recover.from=backup needs backup.enabled or backup.existingClaim" }}
{{- end }}
{{- $job = set $job "backups" "read" }}
{{- end }}
{{- $pod := include "kiwi.jobPod" $job -}}
# This job founds or recovers the cluster, and adds its shards. It is no hook: `helm --wait` would first wait for the pods,
# which need it to become ready. A job cannot change, so each revision has its own.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
spec:
  ttlSecondsAfterFinished: 86400
  template:
    {{- $pod | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
---
# The job can add its record, but can neither read, change nor delete a Secret through the API.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "kiwi.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
