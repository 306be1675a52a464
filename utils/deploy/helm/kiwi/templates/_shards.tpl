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

{{/* This shell function prints the host name of pod $2 of the shard with the ordinal $1, which is at least 2. */}}
{{- define "kiwi.podHostFunction" -}}
pod_host() {
  shard={{ include "kiwi.name" . }}-shard$1
  echo "$shard-$2.$shard-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"
}
{{- end }}

{{/* The script may run any number of times. It repeats each step, because pods may be starting or restarting. */}}
{{- define "kiwi.addShardsScript" -}}
{{ include "kiwi.podHostFunction" . }}
ctl() {
  for attempt in $(seq 20); do
    {{ include "kiwi.ctl" . }} "$@" && return
    sleep 5
  done
  return 1
}
{{- /* "shard add" founds the sharded cluster only after it has seen that the other shard belongs to none. "shard init"
cannot know that, and would let a first shard that has lost its disks serve all slots. */}}
{{- if eq (int .Values.shards) 1 }}
ctl shard init
{{- end }}
for ordinal in $(seq 2 {{ int .Values.shards }}); do
  ctl shard add --no-rebalance "$(pod_host "$ordinal" 0):6379"
done
{{- end }}

{{/* The script contacts no server unless the number of shards falls, so it lets an upgrade repair a broken release.
It names each pod of a shard, because some may not be members. */}}
{{- define "kiwi.removeShardsScript" -}}
{{ include "kiwi.podHostFunction" . }}
for ordinal in $(seq "${SHARDS_BEFORE:-0}" -1 {{ add1 .Values.shards }}); do
  for pod in $(seq 0 {{ sub .Values.replicas 1 }}); do
    {{ include "kiwi.ctl" . }} shard remove --at="$(pod_host "$ordinal" "$pod"):16379"
  done
done
{{- end }}

{{/* Renders a job that Helm runs and waits for. The argument has the fields root, name, events and script. */}}
{{- define "kiwi.shardHook" -}}
{{- $name := include "kiwi.name" .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "kiwi.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata:
      labels:
        {{- include "kiwi.labels" .root | nindent 8 }}
        app.kubernetes.io/component: {{ .name }}
    spec:
      {{- include "kiwi.podBasics" .root | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ .name }}
          {{- include "kiwi.containerBasics" .root | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              {{- .script | nindent 14 }}
          env:
            # Before an upgrade or a rollback, the ConfigMap still describes the running release.
            - name: SHARDS_BEFORE
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: shards, optional: true}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          volumeMounts:
            - {name: secrets, mountPath: /etc/kiwi/secrets, readOnly: true}
            {{- if .root.Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/kiwi/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- include "kiwi.ctlVolumes" .root | nindent 8 }}
{{- end }}
