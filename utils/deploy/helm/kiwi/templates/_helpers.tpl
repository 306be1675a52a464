{{/* The name leaves room for the suffixes of pods and jobs. */}}
{{- define "kiwi.name" -}}
{{- $name := ternary .Release.Name (printf "%s-kiwi" .Release.Name) (contains "kiwi" .Release.Name) -}}
{{- if gt (len $name) 44 }}{{ fail "the release name is too long: use at most 39 characters" }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* Each pod of a shard has a host name below this domain. */}}
{{- define "kiwi.nodesDomain" -}}
{{ include "kiwi.shardName" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "kiwi.clientHost" -}}
{{ include "kiwi.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "kiwi.secretName" -}}
{{ .Values.existingSecret | default (include "kiwi.name" .) }}
{{- end }}

{{- define "kiwi.labels" -}}
app.kubernetes.io/name: kiwi
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A selector cannot change, so further shards need a component that the first one's selector does not match. */}}
{{- define "kiwi.serverLabels" -}}
{{ include "kiwi.labels" . }}
app.kubernetes.io/component: server{{ include "kiwi.shardSuffix" . }}
{{- end }}

{{/* With the default values, these fields of a pod satisfy the Pod Security Standard "restricted". */}}
{{- define "kiwi.podBasics" -}}
# The variables of a Service named kiwi would look like options of the server.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "kiwi.containerBasics" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- define "kiwi.secretMounts" -}}
- {name: secrets, mountPath: /etc/kiwi/secrets, readOnly: true}
{{- if .Values.tls.existingSecret }}
- {name: tls, mountPath: /etc/kiwi/tls, readOnly: true}
{{- end }}
{{- if .Values.encryption.existingSecret }}
- {name: encryption, mountPath: /etc/kiwi/encryption, readOnly: true}
{{- end }}
{{- end }}

{{/* The argument has the fields size and storageClass. */}}
{{- define "kiwi.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .size }}
{{- end }}

{{/* Renders the claim of the backups or of the archive, unless the values name a claim or a bucket. The argument is
(list root name). */}}
{{- define "kiwi.keptClaim" -}}
{{- $root := first . }}
{{- $values := get $root.Values (last .) }}
{{- if not (or $values.existingClaim $root.Values.s3.url) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "kiwi.name" $root }}-{{ last . }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "kiwi.labels" $root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "kiwi.claimSpec" $values | nindent 2 }}
{{- end }}
{{- end }}

{{/* Prints the maxmemory that fits the memory limit, or nothing without a limit or with config.maxmemory. A node needs
1.3 * maxmemory + 500 MB (docs/guides/tune.md). That leaves little or nothing of a small limit, which gets a quarter.
A cache derives its maxmemory itself. */}}
{{- define "kiwi.derivedMaxmemory" -}}
{{- $limit := get (.Values.resources.limits | default dict) "memory" }}
{{- if and $limit (not .Values.cache) (not (hasKey .Values.config "maxmemory")) }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 }}
{{- $unit := regexFind "(k|[KMGT]i|[MGT])$" (toString $limit) }}
{{- $megabytes := divf (mulf (trimSuffix $unit (toString $limit)) (get $units $unit)) 0x100000 }}
{{- if lt $megabytes 4.0 }}{{ fail (printf "cannot derive maxmemory from the memory limit %v: write it like 4Gi" $limit) }}{{ end }}
{{- maxf (divf (subf $megabytes 500) 1.3) (divf $megabytes 4) | int64 }}mb
{{- end }}
{{- end }}

{{/* The file must not depend on the number of nodes or shards, or scaling would restart the pods. */}}
{{- define "kiwi.conf" -}}
{{- $any := ternary "::" "0.0.0.0" .Values.ipv6 -}}
dir {{ ternary "/data" "/data/kiwi" .Values.cache }}
bind * -::*
requirepass-file /etc/kiwi/secrets/password
metrics.bind {{ $any }}
metrics.port 9722
metrics.token-file /etc/kiwi/secrets/metrics-token
raft.bind {{ $any }}
raft.port 16379
raft.secret-file /etc/kiwi/secrets/raft-secret
{{- /* A cache may come back empty by itself. With shards, the Deployment in create.yaml sees to that. */}}
raft.bootstrap {{ ternary "yes" "no" (and .Values.cache (not .Values.shards)) }}
{{- if .Values.cache }}
storage.backend memory
{{- end }}
{{- if gt (int .Values.replicas) 1 }}
raft.host-pattern {{ include "kiwi.shardName" . }}-*.{{ include "kiwi.nodesDomain" . }}
raft.size-file /etc/kiwi/size/replicas
{{- end }}
{{- if .Values.shards }}
cluster-enabled yes
{{- end }}
{{- if .Values.tls.existingSecret }}
port 0
tls-port 6379
tls-cert-file /etc/kiwi/tls/tls.crt
tls-key-file /etc/kiwi/tls/tls.key
tls-ca-cert-file /etc/kiwi/tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .Values.tls.authClients }}
tls-cluster yes
{{- /* All shards share one certificate, so the first shard's name marks all of their nodes. */}}
tls.node-names .{{ include "kiwi.nodesDomain" (omit . "Ordinal") }}
metrics.tls yes
{{- end }}
{{- if .Values.users.existingSecret }}
aclfile /etc/kiwi/users/users.acl
{{- end }}
{{- if .Values.encryption.existingSecret }}
storage.encryption-key-file /etc/kiwi/encryption/keys
{{- end }}
{{- with include "kiwi.derivedMaxmemory" . }}
maxmemory {{ . }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if kindIs "bool" $value }}
{{ $name }} {{ ternary "yes" "no" $value }}
{{- else if kindIs "string" $value }}
{{ $name }} {{ $value | default "\"\"" }}
{{- else }}
{{ $name }} {{ int64 $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses a change of replicas that the running cluster cannot follow. */}}
{{- define "kiwi.checkScaling" -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "kiwi.name" .) }}
{{- $old := int .data.replicas }}
{{- $new := int $.Values.replicas }}
{{- if ne (eq $old 1) (eq $new 1) }}
{{- fail (printf "cannot scale from %d to %d: a release cannot change between a single node and a cluster. Install a second release, and copy the data with kiwi-ctl import" $old $new) }}
{{- else if le (mul 2 $new) $old }}
{{- fail (printf "cannot scale from %d to %d in one step: the remaining nodes would be no majority. Scale to %d first" $old $new (add1 (div $old 2))) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses to turn a durable release into a cache, or the reverse. */}}
{{- define "kiwi.checkCache" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kiwi.name" .) }}
{{- if ne (empty .spec.volumeClaimTemplates) $.Values.cache }}
{{- fail "a release cannot change the value cache. Install a second release, and copy the data with kiwi-ctl import" }}
{{- end }}
{{- end }}
{{- end }}
