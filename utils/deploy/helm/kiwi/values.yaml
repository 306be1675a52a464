# docs/guides/kubernetes.md explains these values.

# A parent chart may set `enabled` for its `condition`. This chart reads imageRegistry, imagePullSecrets and
# defaultStorageClass (or storageClass) from the global values.
global: {}

# The objects are named RELEASE-kiwi. These values replace "kiwi" or the whole name. A release cannot change them.
nameOverride: ""
fullnameOverride: ""
# Labels of all objects and pods.
commonLabels: {}

# 1 for a single node, or at least 3 for a cluster. A release cannot change between the two.
replicas: 3

# A terminating pod of a cluster keeps running while the quorum needs it, until 30 seconds before this time is up.
terminationGracePeriodSeconds: 3600

# The number of shards, each with `replicas` pods. Shards need clients in cluster mode. 0: no shards.
shards: 0

# Keeps the data only in memory, and needs no persistent volumes. The cache starts again without keys if it loses a
# majority of its pods at once (docs/guides/cache.md). A release cannot change this value.
cache: false

# Keeps only recently used values in memory, and the others on the pod's disk (docs/guides/capacity.md). maxmemory is then
# 2.5 times the memory limit. Turn it off only while the data fit into memory.
tiering: false

image:
  repository: kiwi
  # Empty: the chart's appVersion.
  tag: ""
  # Such as sha256:0123..., which replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Further options of the server, by their full names, such as {maxmemory-policy: allkeys-lru, timeout: 300}.
config: {}
# Further arguments of the server.
extraArgs: []
# Further variables and volumes of the servers, and of the pods that write or read backups, as in a pod's spec.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The pods get no API token for this account. The setup job has its own, NAME-setup, which also gets the annotations.
serviceAccount:
  create: true
  # Empty: the name of the other objects, or "default" without create.
  name: ""
  annotations: {}

# A Secret with the keys password, raft-secret and metrics-token; raft-secret needs 32 characters.
# Empty: the chart creates one with random values.
existingSecret: ""

users:
  # A Secret whose key users.acl holds an ACL file. After each change, run ACL LOAD on one pod.
  existingSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns TLS on for clients, between nodes and for metrics.
  existingSecret: ""
  # Clients must show a certificate.
  authClients: false

encryption:
  # A Secret whose key "keys" holds the master keys. It turns on the encryption of data and backups.
  existingSecret: ""

# A cache ignores these values.
persistence:
  # Empty: fits the memory limit at installation, and is at least 10Gi. Kubernetes refuses a change. So with a tool that
  # only renders the chart, such as Argo CD, set the present size here before you change the limit.
  size: ""
  # Empty: the default class.
  storageClass: ""

# Set it if the pods' primary addresses are IPv6.
ipv6: false
clusterDomain: cluster.local

service:
  type: ClusterIP
  # PreferClose sends clients to a ready pod in their own zone, if there is one. It needs Kubernetes 1.31.
  trafficDistribution: ""
  annotations: {}

networkPolicy:
  enabled: false
  # These peers, as in the "from" of a NetworkPolicy, may reach the client port. Empty: all.
  clients: []
  # These peers may reach the metrics port. Empty: none.
  monitors: []

# required: no two pods share a value of topologyKey. preferred: they may, as in a test cluster with one machine.
antiAffinity: required
topologyKey: kubernetes.io/hostname
topologySpreadConstraints: []
# Applies to the servers in addition to antiAffinity. Its nodeAffinity applies to all pods.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Annotations and labels of the servers' pods.
podAnnotations: {}
podLabels: {}

# The security contexts of all pods and of their containers. OpenShift assigns the user and the group itself, so set
# runAsUser, runAsGroup and fsGroup to null there.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# The memory limit sets maxmemory, unless config.maxmemory does: 2Gi holds 1190 MB of durable data. Kubernetes requests
# as much memory as the limit.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 2Gi

serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# The alerts and the dashboards cover all clusters that Prometheus scrapes, so enable them in one release only.
prometheusRule:
  enabled: false
  labels: {}
# ConfigMaps with the label grafana_dashboard, which Grafana's sidecar loads.
dashboards:
  enabled: false
  labels: {}
  annotations: {}

# Keeps the backups under URL/backup and the archive under URL/archive, instead of in claims. backup.size and
# archive.size then give the size of a temporary volume, which must hold one backup of all shards.
# Before you move a running archive to a bucket, stop the archiver and run RAFT.ARCHIVE FORGET on each shard.
s3:
  # Such as s3://bucket/prefix. Empty: no bucket.
  url: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or with an AWS credentials file in the key
  # "credentials". Only the file can change without a restart.
  existingSecret: ""
  # Instead of keys: a role that the pods assume with a web identity token. It must trust both service accounts.
  roleArn: ""
  region: ""
  # Empty: Amazon S3. For another STS than Amazon's, set AWS_ENDPOINT_URL_STS in extraEnv.
  endpoint: ""
  # The key in that Secret that holds the endpoint's CA. Empty: the public CAs.
  caKey: ""

backup:
  enabled: false
  schedule: "0 3 * * *"
  # After a successful backup, the job deletes all but this many. In a bucket, it deletes none.
  keep: 7
  timeoutSeconds: 21600
  size: 50Gi
  storageClass: ""
  # Empty: the chart creates a claim, and keeps it when the release is uninstalled.
  existingClaim: ""
  # To verify a backup, this job needs as much memory as the largest key.
  resources: {}

# Runs `kiwi-ctl archive`, which keeps backups and all later writes, so that any moment can be restored.
archive:
  enabled: false
  # Further arguments, such as --retain=14d.
  args: []
  size: 100Gi
  storageClass: ""
  # Empty: the chart creates a claim, and keeps it when the release is uninstalled.
  existingClaim: ""
  # Restore drills need 1.25 times the memory of a node's data, plus 128 MB, or the nodes report archive-failed.
  resources: {}

# Runs `kiwi-ctl recover` once, which may lose writes. The values may stay afterwards.
recover:
  # The generation to end, as `kiwi-ctl recover` or RAFT.STATUS shows it. 0: no recovery.
  generation: 0
  # The shard's number in `kiwi-ctl status`. 0: the whole cluster.
  shard: 0
  # survivors, backup, archive or empty.
  from: survivors
  # A file or folder among the backups or in the archive. Empty: the newest backup, or the archives of all shards.
  backup: ""
  # Further arguments, such as --from-node=2 or --until-index=5120:0.
  args: []
  resources: {}
