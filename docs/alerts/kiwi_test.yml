# Tests of kiwi.yml: promtool test rules docs/alerts/kiwi_test.yml
# Each part feeds samples, one every 15 seconds, and lists all alerts that fire at a time.
rule_files: [kiwi.yml]
evaluation_interval: 15s

tests:
  - name: A healthy cluster under load, after one failover
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x40'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="no-quorum", severity="unavailable"}', values: '0x20 1 0x19'}
      - {series: 'kiwi_raft_elections_total{job="kiwi", instance="a", node="1"}', values: '1x20 2x20'}
      - {series: 'kiwi_raft_log_sync_seconds_sum{job="kiwi", instance="a", node="1"}', values: '0+0.5x40'}
      - {series: 'kiwi_raft_log_sync_seconds_count{job="kiwi", instance="a", node="1"}', values: '0+100x40'}
      - {series: 'kiwi_breaker_opened_total{job="kiwi", instance="a", priority="low"}', values: '1x40'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m30s}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 9m}

  - name: A restart and a short loss of quorum raise nothing
    interval: 15s
    input_series:
      - &monitored {series: 'up{job="kiwi-idle", instance="z"}', values: '1x10000'}  # against KiwiNotMonitored
      - {series: 'up{job="kiwi", instance="a"}', values: '1x4 0 0 1x20'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="loading", severity="unavailable"}', values: '0x4 stale _ 1 0x19'}
      - {series: 'up{job="kiwi", instance="b"}', values: '1x27'}
      - {series: 'kiwi_condition{job="kiwi", instance="b", name="no-quorum", severity="unavailable"}', values: '0x5 1 0x20'}
      - {series: 'kiwi_condition{job="kiwi", instance="b", name="member-down", severity="degraded"}', values: '0x4 1 1 0x20'}
      - {series: 'kiwi_condition{job="kiwi", instance="b", name="settings-not-in-force", severity="warning"}', values: '1x20 0x6'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[7m])', eval_time: 6m}

  - name: A majority is down, a whole cluster is down, and a single node is down; other jobs are none of our business
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x14'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="no-quorum", severity="unavailable"}', values: '0x4 1x10'}
      - {series: 'up{job="kiwi", instance="b"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi", instance="c"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi-2", instance="d"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi-2", instance="e"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi-single", instance="f"}', values: '1x4 0x10'}
      - {series: 'up{job="node", instance="a"}', values: '0x14'}
      - {series: 'up{job="spares", instance="g"}', values: '1x14'}
      - {series: 'kiwi_condition{job="spares", instance="g", name="uninitialized", severity="unavailable"}', values: '1x14'}
    promql_expr_test:
      - &nothing_yet {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 1m}
      - expr: count by (alertname, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiClusterDown", severity="critical", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiClusterDown", severity="critical", job="kiwi-2"}', value: 1}
          - {labels: '{alertname="KiwiClusterDown", severity="critical", job="kiwi-single"}', value: 1}
          - {labels: '{alertname="KiwiNodeUnavailable", severity="warning", job="kiwi"}', value: 3}
          - {labels: '{alertname="KiwiNodeUnavailable", severity="warning", job="kiwi-2"}', value: 2}
          - {labels: '{alertname="KiwiNodeUnavailable", severity="warning", job="kiwi-single"}', value: 1}

  - name: One node crashes and goes from one condition to the next, one is down, and the third serves
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x4 0 0 1x8'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="loading", severity="unavailable"}', values: '0x4 stale _ 1 1 0x6'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="fenced", severity="unavailable"}', values: '0x4 stale _ 0 0 1x6'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="storage-failed", severity="unavailable"}', values: '0x4 stale _ 0 0 1x6'}
      - {series: 'up{job="kiwi", instance="b"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi", instance="c"}', values: '1x15'}
      - {series: 'kiwi_condition{job="kiwi", instance="c", name="loading", severity="unavailable"}', values: '0x15'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname="KiwiClusterDown"}[4m])', eval_time: 3m}
    alert_rule_test:
      - alertname: KiwiNodeUnavailable
        eval_time: 2m15s
        exp_alerts:
          - exp_labels: {severity: warning, job: kiwi, instance: a}
            exp_annotations:
              summary: "a of kiwi is unavailable: fenced storage-failed"
              description: &unavailable Clients of this node get errors, or wait. kiwi-ctl status shows the details and the remedy.
              runbook_url: docs/guides/conditions.md#fenced
          - exp_labels: {severity: warning, job: kiwi, instance: b}
            exp_annotations:
              summary: "b of kiwi is unavailable: it does not answer"
              description: *unavailable
              runbook_url: docs/guides/conditions.md#kiwinodeunavailable

  - name: A member is down and behind in turn, and two degraded conditions page
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="member-down", severity="degraded"}', values: '0x4 1 1 0 0 1 1 0 0 1 1 0 0'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="member-behind", severity="degraded"}', values: '0x4 0 0 1 1 0 0 1 1 0 0 1 1'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="disk-low", severity="degraded"}', values: '0x16'}
      - {series: 'kiwi_condition{job="kiwi", instance="b", name="key-source-failed", severity="degraded"}', values: '0x4 1x11'}
      - {series: 'kiwi_condition{job="kiwi", instance="b", name="migration-stuck", severity="degraded"}', values: '0x4 1x11'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, severity, instance, name) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="KiwiNodeDegraded", severity="warning", instance="a", name="member-down"}', value: 1}
          - {labels: '{alertname="KiwiNodeDegraded", severity="warning", instance="a", name="member-behind"}', value: 1}
          - {labels: '{alertname="KiwiNodeDegraded", severity="critical", instance="b", name="key-source-failed"}', value: 1}
          - {labels: '{alertname="KiwiNodeDegraded", severity="critical", instance="b", name="migration-stuck"}', value: 1}

  - name: The alerts for a degraded condition and for a warning link to the condition's runbook
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="disk-low", severity="degraded"}', values: '1x50'}
      - {series: 'kiwi_condition{job="kiwi", instance="a", name="certificate-expiring", severity="warning"}', values: '1x50'}
    alert_rule_test:
      - alertname: KiwiNodeDegraded
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kiwi, instance: a, name: disk-low}
            exp_annotations:
              summary: "a of kiwi is degraded: disk-low"
              description: One more fault would hurt, or a limit applies. kiwi-ctl status shows the details and the remedy.
              runbook_url: docs/guides/conditions.md#disk-low
      - alertname: KiwiNodeWarning
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kiwi, instance: a, name: certificate-expiring}
            exp_annotations:
              summary: "a of kiwi warns: certificate-expiring"
              description: The node serves, but its files need attention. kiwi-ctl status shows the details and the remedy.
              runbook_url: docs/guides/conditions.md#certificate-expiring

  - name: Two leaders in two generations, in a copy under another job, and in a second cluster
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_generation{job="kiwi", instance="a", cluster_id="7", shard="1"}', values: '2x14'}
      - {series: 'kiwi_raft_role{job="kiwi", instance="a", role="leader"}', values: '1x14'}
      - {series: 'kiwi_raft_generation{job="kiwi", instance="b", cluster_id="7", shard="1"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi", instance="b", role="leader"}', values: '0x4 1x10'}
      - {series: 'kiwi_raft_generation{job="kiwi-2", instance="c", cluster_id="7", shard="2"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi-2", instance="c", role="leader"}', values: '1x14'}
      - {series: 'kiwi_raft_generation{job="kiwi-copy", instance="d", cluster_id="7", shard="2"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi-copy", instance="d", role="leader"}', values: '0x4 1x10'}
      - {series: 'kiwi_raft_generation{job="kiwi-3", instance="e", cluster_id="7", shard="3"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi-3", instance="e", role="leader"}', values: '1x14'}
      - {series: 'kiwi_raft_generation{job="kiwi-3", instance="f", cluster_id="8", shard="1"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi-3", instance="f", role="leader"}', values: '0x4 1x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, severity, job, cluster_id, shard) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KiwiTwoLeaders", severity="critical", cluster_id="7", shard="1"}', value: 1}
          - {labels: '{alertname="KiwiTwoLeaders", severity="critical", cluster_id="7", shard="2"}', value: 1}
          - {labels: '{alertname="KiwiTwoLeaders", severity="critical", job="kiwi-3"}', value: 1}

  - name: A failover between two scrapes, and the leaders of two shards in one job, are no two leaders
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_generation{job="kiwi", instance="a", cluster_id="7", shard="1"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi", instance="a", role="leader"}', values: '1x5 0x9'}
      - {series: 'kiwi_raft_generation{job="kiwi", instance="b", cluster_id="7", shard="1"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi", instance="b", role="leader"}', values: '0x3 1x11'}
      - {series: 'kiwi_raft_generation{job="kiwi", instance="c", cluster_id="7", shard="2"}', values: '1x14'}
      - {series: 'kiwi_raft_role{job="kiwi", instance="c", role="leader"}', values: '1x14'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3m])', eval_time: 3m}

  - name: A cluster skips a poison record
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_skipped_poison_records{job="kiwi", instance="a", node="1"}', values: '2x29 3x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="KiwiPoisonRecordSkipped"}', value: 1}]

  - name: The data of one node diverge
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_divergence{job="kiwi", instance="a", node="1"}', values: '0x4 1x10'}
      - {series: 'kiwi_raft_divergence{job="kiwi", instance="b", node="2"}', values: '0x14'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 1m15s
        exp_samples: [{labels: '{alertname="KiwiDivergence", instance="a"}', value: 1}]

  - name: Elections follow each other
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_elections_total{job="kiwi", instance="a", node="1"}', values: '1x4 1+1x10'}
      - {series: 'kiwi_raft_elections_total{job="kiwi", instance="b", node="2"}', values: '0x4 0+1x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="KiwiRepeatedElections", job="kiwi"}', value: 1}]

  - name: A disk is slow
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_log_sync_seconds_sum{job="kiwi", instance="a", node="1"}', values: '0+0.1x4 1+10x10'}
      - {series: 'kiwi_raft_log_sync_seconds_count{job="kiwi", instance="a", node="1"}', values: '0+40x14'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiSlowSyncs", instance="a"}', value: 1}

  - name: A circuit breaker opens between two scrapes
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_breaker_opened_total{job="kiwi", instance="a", priority="normal"}', values: '0x4 1x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, priority) (ALERTS{alertstate="firing"})
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="KiwiBreakerOpen", priority="normal"}', value: 1}

  - name: A node finds damage
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_damage_found_total{job="kiwi", instance="a", node="1"}', values: '0x4 1x300'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KiwiDiskDamage", instance="a"}', value: 1}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 70m}

  - name: A store and its machine fill up, and an old -OOM does not count
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_memory_bytes{job="kiwi", instance="a", kind="resident"}', values: '80x4 180x20'}
      - {series: 'kiwi_memory_limit_bytes{job="kiwi", instance="a"}', values: '200x24'}
      - {series: 'kiwi_errors_total{job="kiwi", instance="a", code="OOM"}', values: '_x10 3x3 stale 3x9'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiOutOfMemory", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiMemoryPressure", job="kiwi"}', value: 1}
      - {expr: 'ALERTS{alertname="KiwiOutOfMemory"}', eval_time: 5m30s}  # The failed scrape was two minutes ago.

  - name: One archive has not been verified for days, one has, and one cluster has no archive
    interval: 1m
    input_series:
      - {series: 'kiwi_archive_verified_timestamp_seconds{job="kiwi-old", instance="a"}', values: '-300000x130'}
      - {series: 'kiwi_archive_restores_until_timestamp_seconds{job="kiwi-old", instance="a"}', values: '1x130'}
      - {series: 'kiwi_archive_verified_timestamp_seconds{job="kiwi-new", instance="b"}', values: '-60x130'}
      - {series: 'kiwi_archive_restores_until_timestamp_seconds{job="kiwi-new", instance="b"}', values: '1x130'}
      - {series: 'kiwi_archive_verified_timestamp_seconds{job="kiwi-none", instance="c"}', values: '-300000x130'}
      - {series: 'kiwi_archive_restores_until_timestamp_seconds{job="kiwi-none", instance="c"}', values: '0x130'}
    alert_rule_test:
      - {alertname: KiwiArchiveUnverified, eval_time: 1h}
      - alertname: KiwiArchiveUnverified
        eval_time: 2h5m
        exp_alerts:
          - exp_labels: {job: kiwi-old, severity: warning}
            exp_annotations:
              summary: No restore drill of kiwi-old has passed for three days
              description: The archiver prints why it skips its drills.
              runbook_url: docs/guides/conditions.md#kiwiarchiveunverified

  # The test's clock starts at 0, so -93600 is 26 hours earlier.
  - name: One cluster has an old backup, one has none, and one has a new backup from one of its nodes
    interval: 15s
    external_labels: {kiwi_docs: 'https://wiki.example/kiwi'}
    input_series:
      - *monitored
      - {series: 'kiwi_last_backup_timestamp_seconds{job="kiwi-old", instance="a"}', values: '-93300x60'}
      - {series: 'kiwi_last_backup_timestamp_seconds{job="kiwi-never", instance="b"}', values: '0x60'}
      - {series: 'kiwi_start_time_seconds{job="kiwi-never", instance="b"}', values: '-93600x60'}
      - {series: 'kiwi_last_backup_timestamp_seconds{job="kiwi-new", instance="c"}', values: '0x60'}
      - {series: 'kiwi_last_backup_timestamp_seconds{job="kiwi-new", instance="d"}', values: '-60x60'}
      - {series: 'kiwi_start_time_seconds{job="kiwi-new", instance="c"}', values: '-99000x60'}
    alert_rule_test:
      - {alertname: KiwiBackupTooOld, eval_time: 4m}
      - alertname: KiwiBackupTooOld
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: kiwi-never, severity: warning}
            exp_annotations:
              summary: kiwi-never has had no backup for 1d 2h 8m 0s
              description: Replication does not undo mistakes. Check the backup job or kiwi-ctl archive.
              runbook_url: https://wiki.example/kiwi/guides/conditions.md#kiwibackuptooold
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{job="kiwi-old"}', value: 1}, {labels: '{job="kiwi-never"}', value: 1}]

  - name: An audit log fails; another is only limited
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_audit_lost_lines_total{job="kiwi", instance="a", reason="overflow"}', values: '0x54'}
      - {series: 'kiwi_audit_write_errors_total{job="kiwi", instance="a"}', values: '0x4 1+1x50'}
      - {series: 'kiwi_audit_lost_lines_total{job="kiwi-busy", instance="b", reason="rate"}', values: '0+5x54'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="KiwiAuditLinesLost", job="kiwi"}', value: 1}

  - name: The migrations of one shard fail, and those of another mostly succeed
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_shard_migrations_total{job="kiwi-2", instance="b", sharded_cluster="7", shard="2", result="aborted"}', values: '0x8 1x8 2x8 3x14'}
      - {series: 'kiwi_shard_migrations_total{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", result="aborted"}', values: '0x8 1x32'}
      - {series: 'kiwi_shard_migrations_total{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", result="committed"}', values: '0+1x40'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="KiwiMigrationsFailing", job="kiwi-2"}', value: 1}

  - name: Users change all the time; one shard follows, one does not, and one belongs to another cluster
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_shard_shared_version{job="kiwi-1", instance="a", sharded_cluster="7", shard="1"}', values: '5+1x20'}
      - {series: 'kiwi_shard_shared_version{job="kiwi-2", instance="b", sharded_cluster="7", shard="2"}', values: '4+1x20'}
      - {series: 'kiwi_shard_shared_version{job="kiwi-3", instance="c", sharded_cluster="7", shard="3"}', values: '5x20'}
      - {series: 'kiwi_shard_shared_version{job="kiwi-other-1", instance="d", sharded_cluster="8", shard="1"}', values: '1x20'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="KiwiSharedStateBehind", job="kiwi-3"}', value: 1}

  - name: A user leaks connections, also on a node of 0.13, while a short peak raises nothing
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_clients{job="kiwi", instance="a"}', values: '400+50x8 800x4'}
      - {series: 'kiwi_clients_max{job="kiwi", instance="a"}', values: '1000x13'}
      - {series: 'kiwi_user_connections{job="kiwi", instance="a", user="shop"}', values: '100x13'}
      - {series: 'kiwi_user_connections{job="kiwi", instance="a", user="leaky"}', values: '300+50x8 700x4'}
      - {series: 'kiwi_clients{job="kiwi", instance="b"}', values: '400x7 8500x5'}
      - {series: 'kiwi_clients_max{job="kiwi", instance="b"}', values: '10000x13'}
      - {series: 'kiwi_clients{job="kiwi", instance="c"}', values: '100x10 900 900 100'}
      - {series: 'kiwi_clients_max{job="kiwi", instance="c"}', values: '1000x13'}
      - {series: 'kiwi_user_connections{job="kiwi", instance="c", user="peak"}', values: '100x10 900 900 100'}
    alert_rule_test:
      - {alertname: KiwiConnectionsRunningOut, eval_time: 1m45s}
      - alertname: KiwiConnectionsRunningOut
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: kiwi, instance: a}
            exp_annotations:
              summary: "a uses 80% of maxclients; the user leaky has 700 connections"
              description: &refuses At the limit, the node refuses new clients. kiwi-ctl top shows the connections of each user.
              runbook_url: docs/guides/conditions.md#kiwiconnectionsrunningout
          - exp_labels: {severity: warning, job: kiwi, instance: b}
            exp_annotations:
              summary: "b uses 85% of maxclients"
              description: *refuses
              runbook_url: docs/guides/conditions.md#kiwiconnectionsrunningout

  - name: One job scrapes two shards
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_shard_info{job="kiwi", instance="a", sharded_cluster="7", shard="1"}', values: '1x30'}
      - {series: 'kiwi_shard_info{job="kiwi", instance="b", sharded_cluster="7", shard="2"}', values: '1x30'}
      - {series: 'kiwi_shard_info{job="kiwi-3", instance="c", sharded_cluster="7", shard="3"}', values: '1x30'}
      - {series: 'kiwi_shard_info{job="kiwi-3", instance="d", sharded_cluster="7", shard="3"}', values: '1x30'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KiwiShardsInOneJob", job="kiwi"}', value: 1}

  - name: One cluster vanishes beside another, and one is down for a moment
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x4 stale'}
      - {series: 'up{job="kiwi", instance="b"}', values: '1x4 stale'}
      - {series: 'up{job="kiwi-moved", instance="c"}', values: '1x4 stale'}
      - {series: 'up{job="kiwi-moved", instance="d"}', values: '_x7 1x300'}
      - {series: 'up{job="other", instance="e"}', values: '1x4 stale'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2m}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 2m30s
        exp_samples: &vanished
          - {labels: '{alertname="KiwiClusterVanished", job="kiwi"}', value: 1}
      - {expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})', eval_time: 1h, exp_samples: *vanished}

  - name: Prometheus has never seen a node
    interval: 15s
    input_series:
      - {series: 'up{job="redis", instance="a"}', values: '1x40'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KiwiNotMonitored"}', value: 1}
