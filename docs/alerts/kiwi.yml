# Alerts for Prometheus. The names of the scrape jobs begin with "kiwi", one job for each cluster or shard, and the
# scrape interval is 15 seconds or less. docs/guides/monitor.md explains the setup. Each alert links to its runbook below
# the external label kiwi_docs, which is the address of Kiwi's docs folder.
groups:
  - name: kiwi
    rules:
      # Targets that leave service discovery, as pods without an address do, take their series with them, even `up`.
      # The other rules then stay silent.
      - alert: KiwiClusterVanished
        expr: group by (job) (last_over_time(up{job=~"kiwi.*"}[1d])) unless on (job) up{job=~"kiwi.*"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "All nodes of {{ $labels.job }} have vanished from service discovery"
          description: "The cluster is probably down. If you have removed it on purpose, silence this alert for a day."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwiclustervanished'

      # This rule takes over when the previous one has forgotten the last job, or has never seen one.
      - alert: KiwiNotMonitored
        expr: absent_over_time(up{job=~"kiwi.*"}[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets in a job whose name begins with kiwi"
          description: "No other alert can fire. The nodes are gone, or the scrape configuration is wrong."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinotmonitored'

      # The other members still know a node that has vanished. KiwiNodeCannotServe reports targets that are down.
      - alert: KiwiMemberVanished
        expr: >
          max by (job, peer) (kiwi_raft_link_up) == 0
          unless on (job, peer) label_replace(kiwi_raft_term, "peer", "$1", "node", "(.+)")
          unless on (job) up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.job }} is down, and missing from service discovery"
          description: "The cluster can tolerate one fewer failure. Look for a pod that cannot be scheduled."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwimembervanished'

      - alert: KiwiNoLeader
        expr: max by (job) (kiwi_raft_leader{job=~"kiwi.*"} or up{job=~"kiwi.*"} == 0) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader and accepts no writes"
          description: "Usually a majority of the nodes is down or cannot reach each other. Start the missing nodes."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinoleader'

      # The first part spans jobs and generations. The second finds another cluster among the nodes of a job. After a
      # failover, the old leader's last sample counts until the next scrape.
      - alert: KiwiTwoLeaders
        expr: >
          count by (cluster_id, shard) (kiwi_raft_generation and on (job, instance) kiwi_raft_role{role="leader"} == 1) > 1
          or count by (job) (
            count by (job, cluster_id) (kiwi_raft_generation and on (job, instance) kiwi_raft_role{role="leader"} == 1)) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ or $labels.job (printf "Shard %s of cluster %s" $labels.shard $labels.cluster_id) }} has {{ $value }} leaders'
          description: "Each leader may accept writes that the other never sees. Stop the nodes that follow the wrong leader."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwitwoleaders'

      - alert: KiwiNoNodeServes
        expr: max by (job) (kiwi_node_state{job=~"kiwi.*", state="serving"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "All running nodes of {{ $labels.job }} refuse clients"
          description: "Each is uninitialized, waiting, needs-recovery or fenced. Its /health says why, and what to do."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinonodeserves'

      # A node that goes from one of these states to the next keeps its alert.
      - alert: KiwiNodeOutOfService
        expr: max by (job, instance) (kiwi_node_state{job=~"kiwi.*", state="serving"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} of {{ $labels.job }} is
            {{ range printf "kiwi_node_state{job=%q, instance=%q} == 1" $labels.job $labels.instance | query }}{{ .Labels.state }}{{ end }}
          description: "The node refuses clients. Its /health explains why, and what to do."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinodeoutofservice'

      - alert: KiwiNodeCannotServe
        expr: >
          min by (job, instance) (up{job=~"kiwi.*"} == 0 or kiwi_raft_leader{job=~"kiwi.*"} == 0 or kiwi_raft_storage_ok == 0) == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot serve clients"
          description: "The node is down, has no leader, has diverged from the leader or cannot write its log. Check its /health."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinodecannotserve'

      - alert: KiwiNodeStuck
        expr: max by (job, instance) (kiwi_raft_stuck) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is stuck at a command that crashes or hangs it"
          description: "The node refuses clients. Its /health explains why the cluster does not skip this poison record automatically."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinodestuck'

      - alert: KiwiPoisonRecordSkipped
        expr: >
          count by (job) (kiwi_raft_skipped_poison_records > kiwi_raft_skipped_poison_records offset 5m or
          kiwi_raft_skipped_poison_records > kiwi_raft_skipped_poison_records offset 1h)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has skipped a poison record: a command that crashed or hung its nodes"
          description: "The cluster is serving again, and rejects further identical calls."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwipoisonrecordskipped'

      - alert: KiwiDivergence
        expr: max by (job, instance) (kiwi_raft_divergence) > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differ from those of other nodes of {{ $labels.job }}"
          description: "The node refuses clients, or all nodes refuse writes."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwidivergence'

      - alert: KiwiPartition
        expr: >
          (kiwi_raft_link_up == 0 or kiwi_raft_link_breaker > 0)
          and on (job, peer) label_replace(kiwi_raft_term, "peer", "$1", "node", "(.+)")
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} cannot reach node {{ $labels.peer }}"
          description: "Both nodes are running. Check the network between their raft ports."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwipartition'

      - alert: KiwiNodeNotRepaired
        expr: kiwi_raft_repairing == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has lost data, and is not repaired yet"
          description: "A repair needs a majority of intact members. The node's log and /health show what it is waiting for."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwinodenotrepaired'

      - alert: KiwiDiskDamage
        expr: kiwi_raft_damage_found_total > 0 unless kiwi_raft_damage_found_total == kiwi_raft_damage_found_total offset 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has found a damaged file"
          description: "The node repairs itself. Its log names the file. Check the disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwidiskdamage'

      - alert: KiwiRepeatedElections
        expr: sum by (job) (increase(kiwi_raft_elections_total[10m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} held {{ $value | humanize }} elections in 10 minutes"
          description: "Writes pause during each election. Look for an unstable network, overloaded machines or a slow disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwirepeatedelections'

      - alert: KiwiReplicationLag
        expr: max by (job, peer) (kiwi_raft_peer_lag_seconds) > 10
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.job }} lags {{ $value | humanizeDuration }} behind the leader"
          description: "The node is down, cut off or slow. Until it catches up, the cluster can tolerate one fewer failure."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwireplicationlag'

      - alert: KiwiDiskSpace
        expr: min by (job, instance, folder) (kiwi_disk_free_bytes / kiwi_disk_size_bytes) < 0.1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the {{ $labels.folder }} disk is free"
          description: "A node with a full disk refuses writes."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwidiskspace'

      - alert: KiwiSlowSyncs
        expr: >
          max by (job, instance) (
            rate(kiwi_raft_log_sync_seconds_sum[1m]) / rate(kiwi_raft_log_sync_seconds_count[1m]) > 0.1
            or kiwi_raft_log_sync_age_seconds > 1)
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a sync of the Raft log takes {{ $value | humanizeDuration }}"
          description: "Writes wait for these syncs."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwislowsyncs'

      - alert: KiwiWriteStall
        expr: >
          max by (job, instance) (
            (kiwi_raft_log_last_index > kiwi_raft_commit_index or kiwi_raft_proposals_waiting > 0)
            and changes(kiwi_raft_commit_index[1m]) == 0)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: writes are waiting and none was committed for a minute"
          description: "The disks of a majority hang, the log is full, or the node is cut off from the leader."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwiwritestall'

      - alert: KiwiUsersNotApplied
        expr: max by (job, instance) (kiwi_acl_unapplied_users) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The users or passwords in the configuration of {{ $labels.instance }} have not been applied"
          description: "A user or password that was removed from the files still works."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwiusersnotapplied'

      - alert: KiwiCertificateExpiry
        expr: min by (job, instance, certificate) (kiwi_tls_certificate_expiry_time_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.certificate }} certificate expires in {{ $value | humanizeDuration }}"
          description: "Once it expires, clients and nodes cannot connect."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwicertificateexpiry'

      - alert: KiwiCertificateNotLoaded
        expr: max by (job, instance) (kiwi_tls_reload_failed) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its certificate files"
          description: "The node still uses the old certificates, but would fail to restart. Its log has the reason."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwicertificatenotloaded'

      - alert: KiwiKeySourceFailed
        expr: max by (job, instance) (kiwi_encryption_key_source_failed) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} would fail to restart, because its key file or key command does not provide its keys"
          description: "Do not restart the node: it may hold the only copy of its master key."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwikeysourcefailed'

      - alert: KiwiBreakerOpen
        expr: >
          max by (job, instance, priority) (
            kiwi_breaker_state == 1 or increase(kiwi_breaker_opened_total[1m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests of priority {{ $labels.priority }}"
          description: "Its circuit breaker opened because too many requests failed or timed out. See kiwi_breaker_failures_total for the reason."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwibreakeropen'

      - alert: KiwiMaxmemoryNearlyReached
        expr: >
          max by (job) (
            kiwi_memory_bytes{kind="keyspace"} / ignoring (kind, eviction) (kiwi_maxmemory_bytes{eviction="no"} > 0)) > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.job }} take {{ $value | humanizePercentage }} of maxmemory"
          description: "At the limit, the cluster refuses writes that need memory."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwimaxmemorynearlyreached'

      # The series appears with the first error, which increase() would miss. A failed scrape must not look like that.
      - alert: KiwiOutOfMemory
        expr: >
          sum by (job) (
            kiwi_errors_total{code="OOM"}
            unless kiwi_errors_total{code="OOM"} == last_over_time(kiwi_errors_total{code="OOM"}[1h] offset 2m)) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes with -OOM"
          description: "The data have reached maxmemory, and no key may be evicted."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwioutofmemory'

      - alert: KiwiMemoryPressure
        expr: max by (job, instance) (kiwi_memory_bytes{kind="resident"} / ignoring (kind) kiwi_memory_limit_bytes) > 0.85
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory of its machine or container"
          description: "At the limit, the kernel kills the node. The other nodes hold the same data, and may be next."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwimemorypressure'

      - alert: KiwiCheckpointFailed
        expr: min by (job, instance) (kiwi_raft_checkpoint_ok) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write a checkpoint"
          description: "Its log grows until it reaches its limit. The node then accepts no writes."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwicheckpointfailed'

      # A cluster that was never backed up counts from the start of its oldest process.
      - alert: KiwiBackupTooOld
        expr: >
          time() - (max by (job) (kiwi_last_backup_timestamp_seconds != 0) or min by (job) (kiwi_start_time_seconds))
          > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had no backup for {{ $value | humanizeDuration }}"
          description: "Replication does not undo mistakes. Check the backup job or kiwi-ctl archive."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwibackuptooold'

      - alert: KiwiArchiveBehind
        expr: max by (job) (kiwi_archive_lag_entries > on (job, instance) delta(kiwi_raft_commit_index[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} lacks {{ $value | humanize }} entries, some older than five minutes"
          description: "A restore cannot reach these writes. Check kiwi-ctl archive and its disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwiarchivebehind'

      - alert: KiwiAuditLinesLost
        expr: >
          max by (job, instance) (
            increase(kiwi_audit_lost_lines_total{reason="overflow"}[5m]) > 0 or increase(kiwi_audit_write_errors_total[5m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: "Lines wait in memory, and are dropped when their queue is full. Check the file's disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwiauditlineslost'

      # Half of all nodes must agree, because a node that is cut off sees all other shards as failed.
      - alert: KiwiShardDown
        expr: >
          count by (sharded_cluster, failed) (kiwi_shard_failed)
          >= on (sharded_cluster) group_left () count by (sharded_cluster) (kiwi_shard_info) / 2
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes cannot reach a leader of shard {{ $labels.failed }}"
          description: "The shard has no leader, or is cut off from the other shards. Its slots may be down."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwisharddown'

      - alert: KiwiFirstShardUnreachable
        expr: min by (job, shard) (kiwi_shard_directory_silence_seconds{shard!="1"}) > 30
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} ({{ $labels.job }}) has not reached shard 1 for {{ $value | humanizeDuration }}"
          description: "It serves its slots, but users, functions, settings and the list of shards cannot change."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwifirstshardunreachable'

      - alert: KiwiMigrationStuck
        expr: max by (job, shard, phase) (kiwi_shard_migrations_running{phase=~"committed|ready"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A migration of shard {{ $labels.shard }} ({{ $labels.job }}) is stuck in phase {{ $labels.phase }}"
          description: "Its slots may be down until source and target have leaders that reach each other."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwimigrationstuck'

      - alert: KiwiMigrationsFailing
        expr: sum by (job, shard) (increase(kiwi_shard_migrations_total{result="aborted"}[30m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "Migrations from shard {{ $labels.shard }} ({{ $labels.job }}) fail repeatedly"
          description: "The slots stay where they are. CLUSTER GETSLOTMIGRATIONS on that shard shows why."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwimigrationsfailing'

      # The offset keeps frequent changes from looking like a lag.
      - alert: KiwiSharedStateBehind
        expr: >
          max by (sharded_cluster, job, shard) (kiwi_shard_shared_version)
          < on (sharded_cluster) group_left () max by (sharded_cluster) (kiwi_shard_shared_version{shard="1"} offset 1m)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} ({{ $labels.job }}) has not applied a change to users, functions or settings"
          description: "A revoked password may still work there. The log of the leader of shard 1 has the reason."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwisharedstatebehind'

      - alert: KiwiShardsInOneJob
        expr: count by (job) (count by (job, shard) (kiwi_shard_info)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.job }} scrapes {{ $value }} shards"
          description: "The other alerts and the dashboards assume that each job is a single Raft group. Give each shard its own job."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/runbooks.md#kiwishardsinonejob'
