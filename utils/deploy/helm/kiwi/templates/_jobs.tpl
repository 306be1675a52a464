{{/* This is the kiwi-ctl command line that reaches the release. */}}
{{- define "kiwi.ctl" -}}
kiwi-ctl --node={{ include "kiwi.clientHost" . }}:6379 --password-file=/etc/kiwi/secrets/password
{{- if .Values.tls.existingSecret }} --tls --cacert=/etc/kiwi/tls/ca.crt
{{- if .Values.tls.authClients }} --cert=/etc/kiwi/tls/tls.crt --key=/etc/kiwi/tls/tls.key{{ end }}
{{- end }}
{{- end }}

{{/* These volumes hold the credentials of kiwi.ctl. */}}
{{- define "kiwi.ctlVolumes" -}}
- name: secrets
  secret:
    secretName: {{ include "kiwi.secretName" . }}
    defaultMode: 0440
    items:
      - {key: password, path: password}
{{- with .Values.tls.existingSecret }}
- name: tls
  secret:
    secretName: {{ . }}
    defaultMode: 0440
    {{- if not $.Values.tls.authClients }}
    items:
      - {key: ca.crt, path: ca.crt}
    {{- end }}
{{- end }}
{{- end }}

{{/* Renders a pod that runs a shell script in the folder of the backups. The argument has the fields root, name, script
and resources. */}}
{{- define "kiwi.jobPod" -}}
{{- $values := .root.Values -}}
metadata:
  labels:
    {{- include "kiwi.labels" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .name }}
spec:
  {{- include "kiwi.podBasics" .root | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: {{ .name }}
      {{- include "kiwi.containerBasics" .root | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          cd /backups
          {{- .script | nindent 10 }}
      resources:
        {{- toYaml .resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: backups, mountPath: /backups, readOnly: {{ ne .name "backup" }}}
        {{- include "kiwi.secretMounts" .root | nindent 8 }}
  volumes:
    - name: data
      emptyDir: {}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ $values.backup.existingClaim | default (printf "%s-backup" (include "kiwi.name" .root)) }}
    {{- include "kiwi.ctlVolumes" .root | nindent 4 }}
    {{- with $values.encryption.existingSecret }}
    - name: encryption
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
{{- end }}

{{/* The script prunes by count. By age, the first backup after a long outage would delete all others. A backup of
shards is a folder. */}}
{{- define "kiwi.backupScript" -}}
prefix={{ include "kiwi.name" . }}-backup
find . -maxdepth 1 -name "$prefix-*.partial" -mmin +60 -print {{ if .Values.shards }}-exec rm -r {} +{{ else }}-delete{{ end }}
{{ include "kiwi.ctl" . }} backup {{ if .Values.encryption.existingSecret }}--key-file=/etc/kiwi/encryption/keys {{ end -}}
"$prefix-$(date -u +%Y%m%d-%H%M%S).kiwi"
ls -t{{ if .Values.shards }}d{{ end }} "$prefix"-*.kiwi | tail -n +{{ add1 .Values.backup.keep }} | xargs -r rm -v{{ if .Values.shards }}r{{ end }}
{{- end }}

{{/* The script starts private servers from the backup, and imports their data. A new password overrides the one in a
file, but shards keep theirs. The files of shards may overlap, so all of them must run together and agree on the slots. */}}
{{- define "kiwi.restoreScript" -}}
ls -lt
backup={{ with .Values.backup.restoreFile }}{{ . }}{{ else }}$(ls -td {{ include "kiwi.name" . }}-backup-*.kiwi | head -n 1){{ end }}
echo "restoring ${backup:?there is no backup}"
serve() {
  kiwi-server --bind=127.0.0.1 --metrics.port=0 --daemonize=yes
  {{- if .Values.encryption.existingSecret }} --storage.encryption-key-file=/etc/kiwi/encryption/keys{{ end }} "$@"
}
if [ -d "$backup" ]; then
  password=$(cat /etc/kiwi/secrets/password)
  port=6379 nodes=
  for file in "$backup"/shard-*; do
    serve --restore-from="$file" --dir="/data/$port" --port="$port" --raft.port=$((port + 10000)) --cluster-enabled=yes
    nodes="$nodes 127.0.0.1:$port" port=$((port + 1))
  done
  REDISCLI_AUTH=$password kiwi-ctl shard reconnect $nodes
  REDISCLI_AUTH=$password kiwi-ctl shard balancer off
else
  password=$(cat /proc/sys/kernel/random/uuid)
  serve --restore-from="$backup" --dir=/data/kiwi --requirepass="$password"
fi
ctl() {
  {{ include "kiwi.ctl" . }} "$@"
}
{{- if .Values.shards }}
# Each shard needs its slots before the keys arrive. The balancer would take a partial import for uneven data.
trap 'ctl shard balancer on' EXIT
ctl shard balancer off
ctl rebalance
{{- end }}
export KIWI_IMPORT_AUTH="$password"
ctl import redis://127.0.0.1:6379
{{- end }}
