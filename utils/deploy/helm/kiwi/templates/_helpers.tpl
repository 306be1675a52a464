{{/* After `helm upgrade --reuse-values`, the values lack all that the previous chart did not have. So the templates read
newer values as in (.Values.dashboards).enabled, which tolerates a missing parent. */}}

{{/* In a dependency with an alias, the chart's name is that alias. */}}
{{- define "kiwi.appName" -}}
{{ .Values.nameOverride | default (.Chart.Name | lower | replace "_" "-") }}
{{- end }}

{{/* The name leaves room for the suffixes of pods and jobs. */}}
{{- define "kiwi.name" -}}
{{- $app := include "kiwi.appName" . -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $app) (contains $app .Release.Name)) -}}
{{- if gt (len $name) 44 }}{{ fail (printf "the name %s is too long: set fullnameOverride to at most 44 characters" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* Prints nothing under a tool that only renders the chart. With a cluster, even an empty list has a kind. */}}
{{- define "kiwi.seesCluster" -}}
{{ if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}yes{{ end }}
{{- end }}

{{/* Refuses to rename a running release, which would replace its cluster with an empty one. The label helm.sh/chart
tells several aliases in one release apart. */}}
{{- define "kiwi.checkName" -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $selector := .spec.selector.matchLabels | default dict }}
{{- $app := get $selector "app.kubernetes.io/name" }}
{{- $chart := dig "labels" "helm.sh/chart" "" .metadata }}
{{- $ours := regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) $chart }}
{{- if and $ours (eq (get $selector "app.kubernetes.io/instance") $.Release.Name) (eq (get $selector "app.kubernetes.io/component") "server") }}
{{- if or (ne .metadata.name (include "kiwi.name" $)) (ne $app (include "kiwi.appName" $)) }}
{{- fail (printf "a release cannot change its names: set nameOverride=%s and fullnameOverride=%s" $app .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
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

{{- define "kiwi.serviceAccountName" -}}
{{ (.Values.serviceAccount).name | default (ternary "default" (include "kiwi.name" .) (not (.Values.serviceAccount).create)) }}
{{- end }}

{{- define "kiwi.selectorLabels" -}}
app.kubernetes.io/name: {{ include "kiwi.appName" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Prints the labels of an object. The argument is (list root furtherLabels). */}}
{{- define "kiwi.labelsWith" -}}
{{- $root := first . -}}
{{- $chart := print $root.Chart.Name "-" $root.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." -}}
{{- $standard := dict "helm.sh/chart" $chart "app.kubernetes.io/managed-by" $root.Release.Service "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{ merge dict (last . | default dict) (include "kiwi.selectorLabels" $root | fromYaml) ($root.Values.commonLabels | default dict) $standard | toYaml }}
{{- end }}

{{- define "kiwi.labels" -}}
{{ include "kiwi.labelsWith" (list . dict) }}
{{- end }}

{{/* A selector cannot change, so further shards need a component that the first one's selector does not match. */}}
{{- define "kiwi.serverLabels" -}}
{{ include "kiwi.selectorLabels" . }}
app.kubernetes.io/component: server{{ include "kiwi.shardSuffix" . }}
{{- end }}

{{/* With the default values, these fields of a pod satisfy the Pod Security Standard "restricted". */}}
{{- define "kiwi.podBasics" -}}
# The variables of a Service named kiwi would look like options of the server.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with concat ((.Values.global).imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
imagePullSecrets:
  {{- $secrets := list }}
  {{- range . }}{{ $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) }}{{ end }}
  {{- uniq $secrets | toYaml | nindent 2 }}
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

{{/* Prints the value affinity, with one more term that keeps the pods of a shard apart. */}}
{{- define "kiwi.serverAffinity" -}}
{{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" (include "kiwi.serverLabels" . | fromYaml)) }}
{{- if eq .Values.antiAffinity "preferred" }}{{ $term = dict "weight" 100 "podAffinityTerm" $term }}{{ end }}
{{- $key := print .Values.antiAffinity "DuringSchedulingIgnoredDuringExecution" }}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- set $affinity "podAntiAffinity" (set $anti $key (prepend (get $anti $key | default list) $term)) | toYaml }}
{{- end }}

{{/* The first part of a repository is a registry if it looks like a host. */}}
{{- define "kiwi.image" -}}
{{- $repository := .Values.image.repository }}
{{- with (.Values.global).imageRegistry }}
{{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") }}
{{- end }}
{{- $repository }}{{ with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/* Prints the variables with which kiwi-ctl needs no flags. The argument has the fields root and host. The fields
certificate and keys say whether the pod has the TLS key and the master keys. */}}
{{- define "kiwi.ctlEnv" -}}
- {name: KIWI_CTL_NODE, value: "{{ .host }}:6379"}
- {name: KIWI_CTL_PASSWORD_FILE, value: /etc/kiwi/secrets/password}
{{- if .root.Values.tls.existingSecret }}
- {name: KIWI_CTL_TLS, value: "true"}
- {name: KIWI_CTL_CACERT, value: /etc/kiwi/tls/ca.crt}
{{- if .certificate }}
- {name: KIWI_CTL_CERT, value: /etc/kiwi/tls/tls.crt}
- {name: KIWI_CTL_KEY, value: /etc/kiwi/tls/tls.key}
{{- end }}
{{- end }}
{{- if .keys }}
- {name: KIWI_KEY_FILE, value: /etc/kiwi/encryption/keys}
{{- end }}
{{- end }}

{{- define "kiwi.containerBasics" -}}
image: {{ include "kiwi.image" . | quote }}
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

{{/* The argument is (list root values existing): values has the fields size and storageClass, and existing is the
spec that the API server already has, if any. That spec is immutable, so it goes before the defaults. */}}
{{- define "kiwi.claimSpec" -}}
{{- $root := first . }}
{{- $values := index . 1 }}
{{- $existing := last . }}
{{- $class := or ($root.Values.global).defaultStorageClass ($root.Values.global).storageClass }}
{{- if and $class $existing }}{{ $class = $existing.storageClassName }}{{ end -}}
accessModes: [ReadWriteOnce]
{{- with or $values.storageClass $class }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ or $values.size ((($existing).resources).requests).storage (include "kiwi.fittingVolume" $root) }}
{{- end }}

{{/* Prints the spec of the claims of a shard's servers. */}}
{{- define "kiwi.dataClaimSpec" -}}
{{- $claims := dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kiwi.shardName" .)) }}
{{- include "kiwi.claimSpec" (list . .Values.persistence (first $claims).spec) }}
{{- end }}

{{/* Renders the claim of the backups or of the archive, unless the values name a claim or a bucket. The argument is
(list root name). */}}
{{- define "kiwi.keptClaim" -}}
{{- $root := first . }}
{{- $values := get $root.Values (last .) }}
{{- if not (or $values.existingClaim $root.Values.s3.url) }}
{{- $name := print (include "kiwi.name" $root) "-" (last .) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "kiwi.labels" $root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "kiwi.claimSpec" (list $root $values (lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace $name).spec) | nindent 2 }}
{{- end }}
{{- end }}

{{/* Prints the memory limit in megabytes, or nothing without a limit. */}}
{{- define "kiwi.limitMegabytes" -}}
{{- with $limit := get (.Values.resources.limits | default dict) "memory" }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 }}
{{- $unit := regexFind "(k|[KMGT]i|[MGT])$" (toString $limit) }}
{{- $megabytes := divf (mulf (trimSuffix $unit (toString $limit)) (get $units $unit)) 0x100000 }}
{{- if lt $megabytes 4.0 }}{{ fail (printf "cannot derive maxmemory from the memory limit %v: write it like 4Gi" $limit) }}{{ end }}
{{- $megabytes }}
{{- end }}
{{- end }}

{{/* A node that tiers keeps data in half of its memory (docs/guides/capacity.md). */}}
{{- define "kiwi.tierMegabytes" -}}
{{ divf (include "kiwi.limitMegabytes" . | required "tiering needs resources.limits.memory") 2 | int64 }}
{{- end }}

{{/* Prints how many megabytes of durable data fit the memory limit, or nothing without a limit. Without tiering, a node
needs 1.3 * maxmemory + 500 MB (docs/guides/capacity.md). That leaves little or nothing of a small limit, which gets a quarter. */}}
{{- define "kiwi.fittingMegabytes" -}}
{{- if .Values.tiering }}
{{- mul 5 (include "kiwi.tierMegabytes" .) }}
{{- else }}
{{- with include "kiwi.limitMegabytes" . }}{{ maxf (divf (subf . 500) 1.3) (divf . 4) | int64 }}{{ end }}
{{- end }}
{{- end }}

{{/* A cache derives its maxmemory itself. */}}
{{- define "kiwi.derivedMaxmemory" -}}
{{- if not (or .Values.cache (hasKey .Values.config "maxmemory")) }}
{{- with include "kiwi.fittingMegabytes" . }}{{ . }}mb{{ end }}
{{- end }}
{{- end }}

{{/* A node needs 7 * maxmemory + 1 GB of disk (docs/guides/capacity.md), and 2 * maxmemory more for its cold values. */}}
{{- define "kiwi.fittingVolume" -}}
{{ divf (mul (ternary 7 9 (not .Values.tiering)) (include "kiwi.fittingMegabytes" .)) 1024 | ceil | add1 | max 10 }}Gi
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
{{- if and .Values.tiering (not (hasKey .Values.config "storage.tier-memory")) }}
storage.tier-memory {{ include "kiwi.tierMegabytes" . }}mb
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
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kiwi.name" .) }}
{{- $old := int .spec.replicas }}
{{- $new := int $.Values.replicas }}
{{- if ne (contains "raft.host-pattern" (toJson .spec.template)) (gt $new 1) }}
{{- fail (printf "cannot scale from %d to %d: a release cannot change between a single node and a cluster. Install a second release, and copy the data with kiwi-ctl import" $old $new) }}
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
