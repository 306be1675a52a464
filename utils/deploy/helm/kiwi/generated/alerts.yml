# Alerts for Prometheus. The names of the scrape jobs begin with "kiwi", one job for each cluster or shard, and the
# scrape interval is 15 seconds or less. docs/guides/operate.md explains the setup. Each alert links to its runbook below
# the external label kiwi_docs, which is the address of Kiwi's docs folder.
groups:
  - name: kiwi
    rules:
      # --- Conditions (docs/guides/conditions.md) ---

      # The alert has no label for the condition, so a node that goes from one to the next, or crashes in between,
      # keeps its alert. The other nodes still serve; KiwiClusterDown pages if none does.
      - alert: KiwiNodeUnavailable
        expr: >
          group by (job, instance) (kiwi_condition{job=~"kiwi.*", severity="unavailable"} == 1 or up{job=~"kiwi.*"} == 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} of {{ $labels.job }} is unavailable:
            {{- range printf "kiwi_condition{job=%q, instance=%q, severity='unavailable'} == 1" $labels.job $labels.instance
            | query | sortByLabel "name" }} {{ .Labels.name }}{{ else }} it does not answer{{ end }}
          description: "Clients of this node get errors, or wait. kiwi-ctl status shows the details and the remedy."
          runbook_url: >-
            {{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#
            {{- with printf "kiwi_condition{job=%q, instance=%q, severity='unavailable'} == 1" $labels.job $labels.instance
            | query | sortByLabel "name" }}{{ (first .).Labels.name }}{{ else }}kiwinodeunavailable{{ end }}

      # Each condition has its own alert, so that a known one neither hides a new one nor silences it. The window keeps
      # the alert of a condition that comes and goes, so the rule fires for one that lasts or recurs for over a minute.
      # Two conditions page: a restart would lose the node's data, or some slots are not served.
      - alert: KiwiNodeDegraded
        expr: max by (job, instance, name) (max_over_time(kiwi_condition{severity="degraded"}[1m])) == 1
        for: 2m
        labels:
          severity: '{{ if eq $labels.name "key-source-failed" "migration-stuck" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is degraded: {{ $labels.name }}"
          description: "One more fault would hurt, or a limit applies. kiwi-ctl status shows the details and the remedy."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#{{ $labels.name }}'

      # The delay leaves time for a rolling restart, during which the files of the nodes differ.
      - alert: KiwiNodeWarning
        expr: max by (job, instance, name) (kiwi_condition{severity="warning"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} warns: {{ $labels.name }}"
          description: "The node serves, but its files need attention. kiwi-ctl status shows the details and the remedy."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#{{ $labels.name }}'

      # --- Faults that no single node can see ---

      - alert: KiwiClusterDown
        expr: >
          group by (job) (up{job=~"kiwi.*"})
          unless on (job) (up == 1 unless on (job, instance) kiwi_condition{severity="unavailable"} == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "All nodes of {{ $labels.job }} are down or unavailable"
          description: "Writes fail or wait on every node. Usually a majority is down, or cannot reach each other."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwiclusterdown'

      # Targets that leave service discovery, as pods without an address do, take their series with them, even `up`.
      # The other rules then stay silent.
      - alert: KiwiClusterVanished
        expr: group by (job) (last_over_time(up{job=~"kiwi.*"}[1d])) unless on (job) up{job=~"kiwi.*"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "All nodes of {{ $labels.job }} have vanished from service discovery"
          description: "The cluster is probably down. If you have removed it on purpose, silence this alert for a day."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwiclustervanished'

      # This rule takes over when the previous one has forgotten the last job, or has never seen one.
      - alert: KiwiNotMonitored
        expr: absent_over_time(up{job=~"kiwi.*"}[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets in a job whose name begins with kiwi"
          description: "No other alert can fire. The nodes are gone, or the scrape configuration is wrong."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwinotmonitored'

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
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwitwoleaders'

      # --- Events and trends ---

      - alert: KiwiPoisonRecordSkipped
        expr: >
          count by (job) (kiwi_raft_skipped_poison_records > kiwi_raft_skipped_poison_records offset 5m or
          kiwi_raft_skipped_poison_records > kiwi_raft_skipped_poison_records offset 1h)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has skipped a poison record: a command that crashed or hung its nodes"
          description: "The cluster is serving again, and rejects further identical calls."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwipoisonrecordskipped'

      # This rule has no delay, because an automatic repair soon ends the node's condition, but not its cause.
      - alert: KiwiDivergence
        expr: max by (job, instance) (kiwi_raft_divergence) > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differ from those of other nodes of {{ $labels.job }}"
          description: "The node refuses clients, or all nodes refuse writes."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwidivergence'

      - alert: KiwiDiskDamage
        expr: kiwi_raft_damage_found_total > 0 unless kiwi_raft_damage_found_total == kiwi_raft_damage_found_total offset 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has found a damaged file"
          description: "The node repairs itself. Its log names the file. Check the disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwidiskdamage'

      - alert: KiwiRepeatedElections
        expr: sum by (job) (increase(kiwi_raft_elections_total[10m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} held {{ $value | humanize }} elections in 10 minutes"
          description: "Writes pause during each election. Look for an unstable network, overloaded machines or a slow disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwirepeatedelections'

      - alert: KiwiSlowSyncs
        expr: >
          max by (job, instance) (
            rate(kiwi_raft_log_sync_seconds_sum[1m]) / rate(kiwi_raft_log_sync_seconds_count[1m])) > 0.1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a sync of the Raft log takes {{ $value | humanizeDuration }}"
          description: "Writes wait for these syncs."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwislowsyncs'

      # A breaker may open and close between two scrapes, which then miss the condition overloaded.
      - alert: KiwiBreakerOpen
        expr: max by (job, instance, priority) (increase(kiwi_breaker_opened_total[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused requests of priority {{ $labels.priority }}"
          description: "Its circuit breaker opened because too many requests failed or timed out. See kiwi_breaker_failures_total for the reason."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwibreakeropen'

      # The condition maxmemory begins at 90 % of the limit, and this rule pages once writes fail. The series appears
      # with the first error, which increase() would miss. A failed scrape must not look like that.
      - alert: KiwiOutOfMemory
        expr: >
          sum by (job) (
            kiwi_errors_total{code="OOM"}
            unless kiwi_errors_total{code="OOM"} == last_over_time(kiwi_errors_total{code="OOM"}[1h] offset 2m)) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes with -OOM"
          description: "The data have reached maxmemory, and no key may be evicted."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwioutofmemory'

      - alert: KiwiMemoryPressure
        expr: max by (job, instance) (kiwi_memory_bytes{kind="resident"} / ignoring (kind) kiwi_memory_limit_bytes) > 0.85
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory of its machine or container"
          description: "At the limit, the kernel kills the node. The other nodes hold the same data, and may be next."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwimemorypressure'

      # The administrators' reserve is part of maxclients, so other users are refused somewhat before 100 %.
      - alert: KiwiConnectionsRunningOut
        expr: max by (job, instance) (kiwi_clients / kiwi_clients_max) > 0.75
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxclients
            {{- with printf "topk(1, kiwi_user_connections{job=%q, instance=%q} > 0)" $labels.job $labels.instance | query }};
            the user {{ (first .).Labels.user }} has {{ first . | value }} connections{{ end }}
          description: "At the limit, the node refuses new clients. kiwi-ctl top shows the connections of each user."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwiconnectionsrunningout'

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
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwibackuptooold'

      - alert: KiwiArchiveUnverified
        expr: >
          time() - max by (job) (kiwi_archive_verified_timestamp_seconds) > 3 * 86400
          and max by (job) (kiwi_archive_restores_until_timestamp_seconds) != 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "No restore drill of {{ $labels.job }} has passed for three days"
          description: "The archiver prints why it skips its drills."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwiarchiveunverified'

      - alert: KiwiAuditLinesLost
        expr: >
          max by (job, instance) (
            increase(kiwi_audit_lost_lines_total{reason="overflow"}[5m]) > 0 or increase(kiwi_audit_write_errors_total[5m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: "Lines wait in memory, and are dropped when their queue is full. Check the file's disk."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwiauditlineslost'

      - alert: KiwiMigrationsFailing
        expr: sum by (job, shard) (increase(kiwi_shard_migrations_total{result="aborted"}[30m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "Migrations from shard {{ $labels.shard }} ({{ $labels.job }}) fail repeatedly"
          description: "The slots stay where they are. CLUSTER GETSLOTMIGRATIONS on that shard shows why."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwimigrationsfailing'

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
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwisharedstatebehind'

      - alert: KiwiShardsInOneJob
        expr: count by (job) (count by (job, shard) (kiwi_shard_info)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.job }} scrapes {{ $value }} shards"
          description: "The other alerts and the dashboards assume that each job is a single Raft group. Give each shard its own job."
          runbook_url: '{{ or $externalLabels.kiwi_docs "docs" }}/guides/conditions.md#kiwishardsinonejob'
