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

{{/* These fields of a pod satisfy the Pod Security Standard "restricted". */}}
{{- define "kiwi.podBasics" -}}
# The variables of a Service named kiwi would look like options of the server.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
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
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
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

{{/* The file must not depend on the number of nodes or shards, or scaling would restart the pods. */}}
{{- define "kiwi.conf" -}}
{{- $any := ternary "::" "0.0.0.0" .Values.ipv6 -}}
dir /data/kiwi
bind * -::*
requirepass-file /etc/kiwi/secrets/password
metrics.bind {{ $any }}
metrics.port 9722
metrics.token-file /etc/kiwi/secrets/metrics-token
raft.bind {{ $any }}
raft.port 16379
raft.secret-file /etc/kiwi/secrets/raft-secret
raft.bootstrap no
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
