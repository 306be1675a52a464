{{/* A shard's objects are rendered with the field Ordinal, which counts from 1. It need not equal the number that Kiwi
gives the shard. Without that field, the helpers describe the first shard, or a release without shards. */}}

{{/* Renders the named template as a document for each shard, or once without shards. The argument is (list root name). */}}
{{- define "kiwi.forEachShard" -}}
{{- $root := first . }}
{{- range until (int (max 1 $root.Values.shards)) }}
---
{{ include (last $) (set (pick $root "Values" "Release" "Chart") "Ordinal" (add1 .)) }}
{{- end }}
{{- end }}

{{/* The first shard has no suffix, so that a release without shards can become it. */}}
{{- define "kiwi.shardSuffix" -}}
{{ if gt (int (get . "Ordinal")) 1 }}-shard{{ .Ordinal }}{{ end }}
{{- end }}

{{- define "kiwi.shardName" -}}
{{ include "kiwi.name" . }}{{ include "kiwi.shardSuffix" . }}
{{- end }}

{{/* Refuses a value of shards that the configuration or the running release contradicts. */}}
{{- define "kiwi.checkShards" -}}
{{- $name := include "kiwi.name" . }}
{{- if not .Values.shards }}
  {{- if dig "data" "shards" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
    {{- fail "a release cannot give up its shards: set shards=1 to keep only the first one" }}
  {{- end }}
{{- else if not (has (dig "cluster-enabled" true .Values.config) (list true "yes")) }}
  {{- fail "shards need cluster mode: remove config.cluster-enabled" }}
{{- else }}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
    {{- if not (regexMatch "cluster-enabled\\W+yes" (toJson .spec.template)) }}
      {{- fail "shards need cluster mode: upgrade with config.cluster-enabled=true first, and switch your clients to cluster mode" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* This shell function prints the raft addresses of the pods of the shard with the ordinal $1. */}}
{{- define "kiwi.podsFunction" -}}
pods() {
  shard={{ include "kiwi.name" . }}
  [ "$1" = 1 ] || shard=$shard-shard$1
  seq -f "$shard-%g.$shard-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:16379" 0 {{ sub .Values.replicas 1 }}
}
{{- end }}

{{/* The script contacts no server unless the number of shards falls, so it lets an upgrade repair a broken release.
It names each pod of a shard, because some may not be members. */}}
{{- define "kiwi.removeShardsScript" -}}
{{ include "kiwi.podsFunction" . }}
for ordinal in $(seq "${SHARDS_BEFORE:-0}" -1 {{ add1 .Values.shards }}); do
  for pod in $(pods "$ordinal"); do
    kiwi-ctl shard remove --yes --at="$pod"
  done
done
{{- end }}
