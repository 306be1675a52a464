{{/* Prints the folder or the URL that holds the backups or the archive. The argument is (list root name). */}}
{{- define "kiwi.location" -}}
{{ with (first .).Values.s3.url }}{{ trimSuffix "/" . }}/{{ last $ }}{{ else }}/backups{{ end }}
{{- end }}

{{/* Prints the variables with which kiwi-ctl reaches the bucket. The argument is the value s3. */}}
{{- define "kiwi.bucketEnv" -}}
{{- if .existingSecret }}
- {name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/kiwi/s3/credentials}
{{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- name: {{ . }}
  valueFrom:
    secretKeyRef: {name: {{ $.existingSecret | quote }}, key: {{ . }}, optional: true}
{{- end }}
{{- else if .caKey }}
{{- fail "s3.caKey needs s3.existingSecret" }}
{{- end }}
{{- with .roleArn }}
- {name: AWS_ROLE_ARN, value: {{ quote . }}}
- {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /etc/kiwi/s3-identity/token}
{{- end }}
{{- with .region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .endpoint }}
- {name: AWS_ENDPOINT_URL_S3, value: {{ quote . }}}
{{- end }}
{{- with .caKey }}
- {name: AWS_CA_BUNDLE, value: /etc/kiwi/s3/{{ . }}}
{{- end }}
{{- end }}

{{/* Renders a pod that runs a shell script. The argument has the fields root, name and script, and may have:
  resources, env  those of the container;
  asNode          the pod gets the credentials of a node;
  claim           "backup" or "archive": the pod gets that claim in /backups, and the master keys. With a bucket,
                  it gets the credentials instead, and a temporary volume of the claim's size. It also gets extraEnv
                  and the extra volumes;
  hook            the pod runs before an upgrade, when the chart's service account may not exist yet;
  record          the name of a Secret that may not exist yet. The pod gets it, the credentials of a node, and the
                  service account that may create it. It cannot write to the claim.
Only a pod with a record gets an emptyDir, because kubectl drain refuses to evict such pods. */}}
{{- define "kiwi.jobPod" -}}
{{- $values := .root.Values -}}
{{- $release := include "kiwi.name" .root -}}
{{- $asNode := or .asNode .record -}}
{{- $bucket := and .claim $values.s3.url -}}
{{- $keys := and .claim $values.encryption.existingSecret -}}
{{- $certificate := or $values.tls.authClients $asNode -}}
{{- if and $bucket (not (or $values.s3.existingSecret $values.s3.roleArn ($values.serviceAccount).annotations ($values.serviceAccount).name $values.extraEnv)) }}
{{- fail "s3.url needs credentials: set s3.existingSecret or s3.roleArn" }}
{{- end -}}
metadata:
  labels:
    {{- merge (include "kiwi.selectorLabels" .root | fromYaml) ($values.commonLabels | default dict) | toYaml | nindent 4 }}
    app.kubernetes.io/component: {{ .name }}
spec:
  automountServiceAccountToken: {{ not (empty .record) }}
  {{- if .record }}
  serviceAccountName: {{ $release }}-setup
  {{- else if not (and .hook ($values.serviceAccount).create) }}
  serviceAccountName: {{ include "kiwi.serviceAccountName" .root }}
  {{- end }}
  {{- include "kiwi.podBasics" .root | nindent 2 }}
  restartPolicy: {{ ternary "Always" "Never" (has .name (list "archive" "create")) }}
  {{- $affinity := pick ($values.affinity | default dict) "nodeAffinity" }}
  {{- if and .record (eq (toString .claim) "archive") $values.archive.enabled (not $bucket) }}
  {{- /* The claim can be mounted on one machine only. */}}
  {{- $archiver := set (include "kiwi.selectorLabels" .root | fromYaml) "app.kubernetes.io/component" "archive" }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $archiver) }}
  {{- $affinity = set $affinity "podAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
  {{- end }}
  {{- with $affinity }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: {{ .name }}
      {{- include "kiwi.containerBasics" .root | nindent 6 }}
      command:
        - bash
        - -ec
        - |
          {{- .script | nindent 10 }}
      env:
        {{- include "kiwi.ctlEnv" (dict "root" .root "host" (include "kiwi.clientHost" .root) "certificate" $certificate "keys" $keys) | nindent 8 }}
        {{- if $asNode }}
        - {name: KIWI_RAFT_SECRET_FILE, value: /etc/kiwi/secrets/raft-secret}
        {{- end }}
        {{- if $bucket }}
        {{- include "kiwi.bucketEnv" $values.s3 | trim | nindent 8 }}
        {{- end }}
        {{- with concat (.env | default list) (and .claim $values.extraEnv | default list) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      resources:
        {{- .resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) | toYaml | nindent 8 }}
      volumeMounts:
        - {name: secrets, mountPath: /etc/kiwi/secrets, readOnly: true}
        {{- if $values.tls.existingSecret }}
        - {name: tls, mountPath: /etc/kiwi/tls, readOnly: true}
        {{- end }}
        {{- if or .record $bucket }}
        - {name: scratch, mountPath: /tmp}
        {{- end }}
        {{- if .record }}
        - {name: record, mountPath: /etc/kiwi/record, readOnly: true}
        {{- end }}
        {{- if $bucket }}
        {{- if $values.s3.existingSecret }}
        - {name: s3, mountPath: /etc/kiwi/s3, readOnly: true}
        {{- end }}
        {{- if $values.s3.roleArn }}
        - {name: s3-identity, mountPath: /etc/kiwi/s3-identity, readOnly: true}
        {{- end }}
        {{- else if .claim }}
        - {name: backups, mountPath: /backups, readOnly: {{ not (empty .record) }}}
        {{- end }}
        {{- if $keys }}
        - {name: encryption, mountPath: /etc/kiwi/encryption, readOnly: true}
        {{- end }}
        {{- with and .claim $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- with and .claim $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    - name: secrets
      secret:
        secretName: {{ include "kiwi.secretName" .root }}
        defaultMode: 0440
        items:
          - {key: password, path: password}
          {{- if $asNode }}
          - {key: raft-secret, path: raft-secret}
          {{- end }}
    {{- if $values.tls.existingSecret }}
    - name: tls
      secret:
        secretName: {{ $values.tls.existingSecret }}
        defaultMode: 0440
        {{- if not $certificate }}
        items:
          - {key: ca.crt, path: ca.crt}
        {{- end }}
    {{- end }}
    {{- with .record }}
    - name: scratch
      emptyDir: {}
    - name: record
      secret: {secretName: {{ . }}, defaultMode: 0440, optional: true}
    {{- end }}
    {{- if $bucket }}
    {{- with $values.s3.existingSecret }}
    - name: s3
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
    {{- if $values.s3.roleArn }}
    # The API server accepts no token with this audience.
    - name: s3-identity
      projected:
        sources:
          - serviceAccountToken: {audience: sts.amazonaws.com, path: token}
    {{- end }}
    {{- if not .record }}
    - name: scratch
      ephemeral:
        volumeClaimTemplate:
          spec:
            {{- include "kiwi.claimSpec" (list .root (get $values .claim) dict) | nindent 12 }}
    {{- end }}
    {{- else if .claim }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ (get $values .claim).existingClaim | default (printf "%s-%s" $release .claim) }}
    {{- end }}
    {{- with $keys }}
    - name: encryption
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
{{- end }}

{{/* The script prunes by count. By age, the first backup after a long outage would delete all others. A backup of
shards is a folder. In a bucket, a lifecycle rule does the pruning. */}}
{{- define "kiwi.backupScript" -}}
prefix={{ include "kiwi.location" (list . "backup") }}/{{ include "kiwi.name" . }}-backup
{{- if not .Values.s3.url }}
find /backups -maxdepth 1 -path "$prefix-*.partial" -mmin +60 -print -exec rm -r {} +
{{- end }}
kiwi-ctl backup "$prefix-$(date -u +%Y%m%d-%H%M%S).kiwi"
{{- if not .Values.s3.url }}
ls -td "$prefix"-*.kiwi | tail -n +{{ add1 .Values.backup.keep }} | xargs -r rm -vr
{{- end }}
{{- end }}

{{/* One archiver follows all shards. The script names at most three pods of the first shard, so that scaling does not
change it. */}}
{{- define "kiwi.archiveScript" -}}
{{- if .Values.s3.url -}}
# The volume outlives a killed container, and may hold its unfinished backup.
rm -rf /tmp/kiwi-*
{{ end -}}
exec kiwi-ctl
{{- range until (min 3 .Values.replicas | int) }} --node={{ include "kiwi.shardName" $ }}-{{ . }}.{{ include "kiwi.nodesDomain" $ }}:6379{{ end }} \
  archive{{ range .Values.archive.args }} {{ squote . }}{{ end }} {{ include "kiwi.location" (list . "archive") }}
{{- end }}

{{/* Names the Secret by which the setup job knows that the bootstrap, or the recovery, has happened. The name must stay
the same across upgrades: without the Secret, the job could bootstrap a second cluster. */}}
{{- define "kiwi.recordName" -}}
{{ include "kiwi.name" . }}-
{{- with .Values.recover }}
{{- if .generation }}recovery-{{ list .generation .shard .from .backup .args | toJson | sha256sum | trunc 8 }}{{ else }}founding{{ end }}
{{- end }}
{{- end }}

{{/* The script may run any number of times. The API server creates a Secret only once, so of two runs that both miss
the record, one fails before it has delivered its own. A release that is to be recovered is not new, so it is never bootstrapped. */}}
{{- define "kiwi.setupScript" -}}
{{- $labels := set (merge (include "kiwi.selectorLabels" . | fromYaml) (.Values.commonLabels | default dict)) "app.kubernetes.io/component" "record" -}}
{{ include "kiwi.podsFunction" . }}
keep() {
  account=/var/run/secrets/kubernetes.io/serviceaccount
  printf '{"metadata": %s, "immutable": true, "data": {"record": "%s"}}' \
    '{{ dict "name" (include "kiwi.recordName" .) "labels" $labels | toJson }}' "$(base64 -w 0 "$1")" >/tmp/secret
  echo "Authorization: Bearer $(cat $account/token)" |
    curl -fsS --noproxy '*' --max-time 60 --cacert $account/ca.crt -H @- -H 'Content-Type: application/json' \
      -d @/tmp/secret -o /dev/null https://kubernetes.default.svc/api/v1/namespaces/{{ .Release.Namespace }}/secrets
}
record=/etc/kiwi/record/record
if [ ! -e $record ]; then
  record=/tmp/record
  {{- if .Values.recover.generation }}
  {{- include "kiwi.recoverScript" . | nindent 2 }}
  {{- else }}
  kiwi-ctl --timeout=600 create --record=$record --record-only $(pods 1)
  {{- end }}
  keep $record
fi
{{- if .Values.recover.generation }}
echo "This recovery has happened, and is not repeated:"
cat $record
{{- else }}
kiwi-ctl --timeout=600 create --record=$record $(pods 1)
{{- end }}
{{- if gt (int .Values.shards) 1 }}
answer() { for pod; do timeout 2 bash -c "</dev/tcp/${pod%:*}/6379" 2>/dev/null || return; done; }
# Pods may be starting or restarting. Nodes can find each other before DNS has their names, but redirected clients cannot.
# So wait for the names, though not forever: a pod of an older shard may be down.
for ordinal in $(seq 2 {{ int .Values.shards }}); do
  for attempt in $(seq 100); do
    if [ "$attempt" -gt 40 ] || answer $(pods "$ordinal"); then
      kiwi-ctl shard add --no-rebalance $(pods "$ordinal") && continue 2
    fi
    sleep 3
  done
  exit 1
done
{{- end }}
{{- end }}

{{/* Nobody reads the plan before it is carried out. So the script waits for all pods: one that only restarts is not lost. */}}
{{- define "kiwi.recoverScript" -}}
{{- $recover := .Values.recover -}}
for pod in $(for ordinal in $(seq {{ max 1 .Values.shards }}); do pods "$ordinal"; done); do
  until timeout 5 bash -c "</dev/tcp/${pod%:*}/6379" 2>/dev/null; do
    echo "waiting for ${pod%:*}; if its machine or volume is lost, delete its claim and the pod"
    sleep 3
  done
done
{{- if eq $recover.from "backup" }}
backup={{ with $recover.backup }}{{ include "kiwi.location" (list $ "backup") }}/{{ . }}{{ else }}$(ls -td /backups/{{ include "kiwi.name" . }}-backup-*.kiwi | head -n 1){{ end }}
{{- end }}
kiwi-ctl --timeout=600 recover --yes --generation={{ int $recover.generation }}
{{- with $recover.shard }} --shard={{ int . }}{{ end }}
{{- if eq $recover.from "backup" }} --from="${backup:?there is no backup}"{{ end }}
{{- if eq $recover.from "archive" }} --from={{ include "kiwi.location" (list . "archive") }}{{ with $recover.backup }}/{{ . }}{{ end }}
{{- end }}
{{- if eq $recover.from "empty" }} --empty{{ end }}
{{- range $recover.args }} {{ squote . }}{{ end }} $(pods 1) >$record || { cat $record; exit 1; }
{{- end }}

{{/* The script rests while a pod of the first shard is ready, so it does not bring back a shard that is being removed. */}}
{{- define "kiwi.createScript" -}}
{{ include "kiwi.podsFunction" . }}
trap exit TERM
while true; do
  until kiwi-ctl create --shards={{ int .Values.shards }} $(for ordinal in $(seq {{ int .Values.shards }}); do pods "$ordinal"; done); do
    sleep 3
  done
  while sleep 3 && timeout 5 bash -c "</dev/tcp/{{ include "kiwi.clientHost" . }}/6379" 2>/dev/null; do :; done
done
{{- end }}
