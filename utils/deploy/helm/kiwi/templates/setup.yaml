{{- $name := printf "%s-setup" (include "kiwi.name" .) -}}
{{- $recover := .Values.recover -}}
{{- if and (not $recover.generation) (or $recover.shard $recover.backup $recover.args (ne $recover.from "survivors")) }}
{{- fail "set recover.generation to the generation that the recovery is to end" }}
{{- end }}
{{- $fromClaim := has $recover.from (list "backup" "archive") }}
{{- if and $recover.backup (not $fromClaim) }}
{{- fail "recover.backup needs recover.from=backup or archive" }}
{{- end }}
{{- $job := dict "root" . "name" "setup" "script" (include "kiwi.setupScript" .) "record" (include "kiwi.recordName" .) "resources" $recover.resources }}
{{- if $fromClaim }}
{{- $source := get .Values $recover.from }}
{{- if not (or $source.enabled $source.existingClaim .Values.s3.url) }}
{{- fail (printf "recover.from=%[1]s needs %[1]s.enabled, %[1]s.existingClaim or s3.url" $recover.from) }}
{{- end }}
{{- if and .Values.s3.url (eq $recover.from "backup") (not $recover.backup) }}
{{- fail "with s3.url, set recover.backup to the name of the backup" }}
{{- end }}
{{- $job = set $job "claim" $recover.from }}
{{- end }}
{{- $pod := include "kiwi.jobPod" $job -}}
{{- if or $recover.generation (not .Values.cache) -}}
# This job bootstraps or recovers the cluster, and adds its shards.
# It is not a hook: `helm --wait` would first wait for the pods,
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
  {{- with (.Values.serviceAccount).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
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
{{- end }}
