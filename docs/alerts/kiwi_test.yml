# Tests of kiwi.yml: promtool test rules docs/alerts/kiwi_test.yml
# Each part feeds samples, one every 15 seconds, and lists all alerts that fire at a time.
rule_files: [kiwi.yml]
evaluation_interval: 15s

tests:
  - name: A healthy cluster under load, after one failover
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x40'}
      - {series: 'kiwi_raft_leader{job="kiwi", instance="a", node="1"}', values: '1x20 0 2x19'}
      - {series: 'kiwi_raft_storage_ok{job="kiwi", instance="a", node="1"}', values: '1x40'}
      - {series: 'kiwi_raft_term{job="kiwi", instance="b", node="2"}', values: '1x20 2x20'}
      - {series: 'kiwi_raft_link_up{job="kiwi", instance="a", node="1", peer="2"}', values: '1x40'}
      - {series: 'kiwi_raft_link_breaker{job="kiwi", instance="a", node="1", peer="2"}', values: '0x40'}
      - {series: 'kiwi_raft_elections_total{job="kiwi", instance="a", node="1"}', values: '1x20 2x20'}
      - {series: 'kiwi_raft_peer_lag_seconds{job="kiwi", instance="a", node="1", peer="2"}', values: '0x20 12 0x19'}
      - {series: 'kiwi_disk_free_bytes{job="kiwi", instance="a", folder="data"}', values: '50x40'}
      - {series: 'kiwi_disk_size_bytes{job="kiwi", instance="a", folder="data"}', values: '100x40'}
      - {series: 'kiwi_raft_log_sync_seconds_sum{job="kiwi", instance="a", node="1"}', values: '0+0.5x40'}
      - {series: 'kiwi_raft_log_sync_seconds_count{job="kiwi", instance="a", node="1"}', values: '0+100x40'}
      - {series: 'kiwi_raft_log_sync_age_seconds{job="kiwi", instance="a", node="1"}', values: '0.01x40'}
      - {series: 'kiwi_raft_log_last_index{job="kiwi", instance="a", node="1"}', values: '5+1000x40'}
      - {series: 'kiwi_raft_commit_index{job="kiwi", instance="a", node="1"}', values: '0+1000x40'}
      - {series: 'kiwi_raft_proposals_waiting{job="kiwi", instance="a", node="1"}', values: '3x40'}
      - {series: 'kiwi_breaker_state{job="kiwi", instance="a", priority="low"}', values: '2x40'}  # half open until requests come
      - {series: 'kiwi_breaker_opened_total{job="kiwi", instance="a", priority="low"}', values: '1x40'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m30s}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 9m}

  - name: No node knows a leader
    interval: 15s
    input_series:
      - &monitored {series: 'up{job="kiwi-idle", instance="z"}', values: '1x10000'}  # against KiwiNotMonitored
      - {series: 'kiwi_raft_leader{job="kiwi", instance="a", node="1"}', values: '3x4 0x10'}
      - {series: 'kiwi_raft_leader{job="kiwi", instance="b", node="2"}', values: '3x4 0x10'}
      - {series: 'kiwi_raft_leader{job="kiwi-other", instance="c", node="1"}', values: '1x14'}
    promql_expr_test:
      - &nothing_yet {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 1m}
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KiwiNoLeader", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi", instance="b"}', value: 1}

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

  - name: One node stays out of service, another only briefly; all nodes of a shard wait; a spare is uninitialized
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_node_state{job="kiwi", instance="a", state="serving"}', values: '1x4 0x12'}
      - {series: 'kiwi_node_state{job="kiwi", instance="a", state="uninitialized"}', values: '0x4 1x4 0x7'}
      - {series: 'kiwi_node_state{job="kiwi", instance="a", state="fenced"}', values: '0x9 1x7'}
      - {series: 'kiwi_node_state{job="kiwi", instance="b", state="serving"}', values: '1x4 0x3 1x8'}
      - {series: 'kiwi_node_state{job="kiwi", instance="c", state="serving"}', values: '1x17'}
      - {series: 'kiwi_node_state{job="kiwi-2", instance="d", state="serving"}', values: '1x4 0x12'}
      - {series: 'kiwi_node_state{job="kiwi-2", instance="d", state="waiting"}', values: '0x4 1x12'}
      - {series: 'kiwi_node_state{job="spares", instance="e", state="serving"}', values: '0x17'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KiwiNoNodeServes", severity="critical", job="kiwi-2"}', value: 1}]
    alert_rule_test:
      - alertname: KiwiNodeOutOfService
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: kiwi, instance: a}
            exp_annotations:
              <<: &out_of_service
                description: The node refuses clients. Its /health explains why, and what to do.
                runbook_url: docs/guides/runbooks.md#kiwinodeoutofservice
              summary: a of kiwi is fenced
          - exp_labels: {severity: warning, job: kiwi-2, instance: d}
            exp_annotations: {<<: *out_of_service, summary: d of kiwi-2 is waiting}

  - name: All nodes are down, and Prometheus knows nothing else of them
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi", instance="b"}', values: '1x4 0x10'}
      - {series: 'kiwi_raft_leader{job="kiwi", instance="a", node="1"}', values: '1x4 stale'}
      - {series: 'kiwi_raft_leader{job="kiwi", instance="b", node="2"}', values: '1x4 stale'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KiwiNoLeader", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi", instance="b"}', value: 1}

  - name: One node is down, one cannot write its log; other jobs are none of our business
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi-orders", instance="a"}', values: '1x4 0x10'}
      - {series: 'up{job="kiwi-orders", instance="b"}', values: '1x14'}
      - {series: 'kiwi_raft_leader{job="kiwi-orders", instance="b", node="2"}', values: '3x14'}
      - {series: 'kiwi_raft_storage_ok{job="kiwi-orders", instance="b", node="2"}', values: '1x4 0x10'}
      - {series: 'up{job="node", instance="a"}', values: '0x14'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi-orders", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi-orders", instance="b"}', value: 1}

  - name: Two running nodes cannot reach each other; node 3 is down, which is no partition
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_term{job="kiwi", instance="a", node="1"}', values: '7x14'}
      - {series: 'kiwi_raft_term{job="kiwi", instance="b", node="2"}', values: '7x14'}
      - {series: 'kiwi_raft_link_up{job="kiwi", instance="a", node="1", peer="2"}', values: '1x4 0x10'}
      - {series: 'kiwi_raft_link_breaker{job="kiwi", instance="b", node="2", peer="1"}', values: '0x4 1 2 1x8'}
      - {series: 'kiwi_raft_link_up{job="kiwi", instance="a", node="1", peer="3"}', values: '1x4 0x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, node, peer) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KiwiPartition", node="1", peer="2"}', value: 1}
          - {labels: '{alertname="KiwiPartition", node="2", peer="1"}', value: 1}

  - name: A node is stuck, and then its cluster skips a poison record
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_stuck{job="kiwi", instance="a", node="1"}', values: '0x24 1x4 0x10'}
      - {series: 'kiwi_raft_skipped_poison_records{job="kiwi", instance="a", node="1"}', values: '2x29 3x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KiwiNodeStuck"}', value: 1}]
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

  - name: A follower lags
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_peer_lag_seconds{job="kiwi", instance="a", node="1", peer="2"}', values: '0x4 0+15x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, peer) (ALERTS{alertstate="firing"})
        eval_time: 2m30s
        exp_samples: [{labels: '{alertname="KiwiReplicationLag", peer="2"}', value: 1}]

  - name: A disk fills up
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_disk_free_bytes{job="kiwi", instance="a", folder="log"}', values: '20x4 9x10'}
      - {series: 'kiwi_disk_size_bytes{job="kiwi", instance="a", folder="log"}', values: '100x14'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance, folder) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KiwiDiskSpace", instance="a", folder="log"}', value: 1}]

  - name: One disk is slow, another one hangs
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_log_sync_seconds_sum{job="kiwi", instance="a", node="1"}', values: '0+0.1x4 1+10x10'}
      - {series: 'kiwi_raft_log_sync_seconds_count{job="kiwi", instance="a", node="1"}', values: '0+40x14'}
      - {series: 'kiwi_raft_log_sync_age_seconds{job="kiwi", instance="b", node="2"}', values: '0x4 2+15x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiSlowSyncs", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiSlowSyncs", instance="b"}', value: 1}

  - name: Writes wait and nothing is committed; an idle node is no stall
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_log_last_index{job="kiwi", instance="a", node="1"}', values: '0+10x4 45x10'}
      - {series: 'kiwi_raft_commit_index{job="kiwi", instance="a", node="1"}', values: '0+10x4 40x10'}
      - {series: 'kiwi_raft_log_last_index{job="kiwi", instance="b", node="2"}', values: '0+10x4 40x10'}
      - {series: 'kiwi_raft_commit_index{job="kiwi", instance="b", node="2"}', values: '0+10x4 40x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="KiwiWriteStall", instance="a"}', value: 1}]

  - name: A circuit breaker opens, also between two scrapes
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_breaker_state{job="kiwi", instance="a", priority="low"}', values: '0x4 1x10'}
      - {series: 'kiwi_breaker_state{job="kiwi", instance="a", priority="normal"}', values: '0x14'}
      - {series: 'kiwi_breaker_opened_total{job="kiwi", instance="a", priority="normal"}', values: '0x4 1x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, priority) (ALERTS{alertstate="firing"})
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="KiwiBreakerOpen", priority="low"}', value: 1}
          - {labels: '{alertname="KiwiBreakerOpen", priority="normal"}', value: 1}

  - name: One certificate nears its expiry, and a renewed one cannot be loaded
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_tls_certificate_expiry_time_seconds{job="kiwi", instance="a", certificate="server"}', values: '1209900x40'}
      - {series: 'kiwi_tls_certificate_expiry_time_seconds{job="kiwi", instance="b", certificate="server"}', values: '9000000x40'}
      - {series: 'kiwi_tls_reload_failed{job="kiwi", instance="b"}', values: '0x4 1x36'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KiwiCertificateExpiry", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiCertificateNotLoaded", instance="b"}', value: 1}

  - name: One node's users are loaded at once, and another's are not
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_acl_unapplied_users{job="kiwi", instance="a"}', values: '0x24 1x4 0x12'}
      - {series: 'kiwi_acl_unapplied_users{job="kiwi", instance="b"}', values: '0x4 2x36'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KiwiUsersNotApplied", instance="b"}', value: 1}

  - name: One key source fails for a moment, and another for good
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_encryption_key_source_failed{job="kiwi", instance="a"}', values: '0x24 1x4 0x12'}
      - {series: 'kiwi_encryption_key_source_failed{job="kiwi", instance="b"}', values: '0x4 1x36'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KiwiKeySourceFailed", instance="b"}', value: 1}

  - name: One node heals its damage, and another cannot
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_damage_found_total{job="kiwi", instance="a", node="1"}', values: '0x4 1x300'}
      - {series: 'kiwi_raft_repairing{job="kiwi", instance="a", node="1"}', values: '0x4 1 0x300'}
      - {series: 'kiwi_raft_repairing{job="kiwi", instance="b", node="2"}', values: '0x4 1x30 0x270'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KiwiDiskDamage", instance="a"}', value: 1}
          - {labels: '{alertname="KiwiNodeNotRepaired", instance="b"}', value: 1}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 70m}

  - name: A store and its machine fill up; a cache is always full, and an old -OOM does not count
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_memory_bytes{job="kiwi", instance="a", kind="keyspace"}', values: '50x4 95x20'}
      - {series: 'kiwi_maxmemory_bytes{job="kiwi", instance="a", eviction="no"}', values: '100x24'}
      - {series: 'kiwi_memory_bytes{job="kiwi", instance="a", kind="resident"}', values: '80x4 180x20'}
      - {series: 'kiwi_memory_limit_bytes{job="kiwi", instance="a"}', values: '200x24'}
      - {series: 'kiwi_errors_total{job="kiwi", instance="a", code="OOM"}', values: '_x10 3x3 stale 3x9'}
      - {series: 'kiwi_memory_bytes{job="kiwi-cache", instance="b", kind="keyspace"}', values: '100x24'}
      - {series: 'kiwi_maxmemory_bytes{job="kiwi-cache", instance="b", eviction="yes"}', values: '100x24'}
      - {series: 'kiwi_memory_bytes{job="kiwi-unlimited", instance="c", kind="keyspace"}', values: '100x24'}
      - {series: 'kiwi_maxmemory_bytes{job="kiwi-unlimited", instance="c", eviction="no"}', values: '0x24'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiMaxmemoryNearlyReached", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiOutOfMemory", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiMemoryPressure", job="kiwi"}', value: 1}
      - {expr: 'ALERTS{alertname="KiwiOutOfMemory"}', eval_time: 5m30s}  # The failed scrape was two minutes ago.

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
              runbook_url: https://wiki.example/kiwi/guides/runbooks.md#kiwibackuptooold
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{job="kiwi-old"}', value: 1}, {labels: '{job="kiwi-never"}', value: 1}]

  - name: A checkpoint, an audit log and an archiver fail; another archiver keeps up with many writes
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_raft_checkpoint_ok{job="kiwi", instance="a", node="1"}', values: '1x4 0x50'}
      - {series: 'kiwi_audit_lost_lines_total{job="kiwi", instance="a", reason="overflow"}', values: '0x54'}
      - {series: 'kiwi_audit_write_errors_total{job="kiwi", instance="a"}', values: '0x4 1+1x50'}
      - {series: 'kiwi_audit_lost_lines_total{job="kiwi-busy", instance="b", reason="rate"}', values: '0+5x54'}
      - {series: 'kiwi_raft_commit_index{job="kiwi", instance="a", node="1"}', values: '0+1x54'}
      - {series: 'kiwi_archive_lag_entries{job="kiwi", instance="a"}', values: '0+1x54'}
      - {series: 'kiwi_raft_commit_index{job="kiwi-busy", instance="b", node="1"}', values: '0+90000x54'}
      - {series: 'kiwi_archive_lag_entries{job="kiwi-busy", instance="b"}', values: '6000x54'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="KiwiCheckpointFailed", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiAuditLinesLost", job="kiwi"}', value: 1}
          - {labels: '{alertname="KiwiArchiveBehind", job="kiwi"}', value: 1}

  - name: Shard 3 is cut off, and sees the others as failed
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_shard_info{job="kiwi-1", instance="a", sharded_cluster="7", shard="1"}', values: '1x14'}
      - {series: 'kiwi_shard_info{job="kiwi-2", instance="b", sharded_cluster="7", shard="2"}', values: '1x14'}
      - {series: 'kiwi_shard_info{job="kiwi-3", instance="c", sharded_cluster="7", shard="3"}', values: '1x14'}
      - {series: 'kiwi_shard_failed{job="kiwi-1", instance="a", sharded_cluster="7", shard="1", failed="3"}', values: '_x4 1x10'}
      - {series: 'kiwi_shard_failed{job="kiwi-2", instance="b", sharded_cluster="7", shard="2", failed="3"}', values: '_x4 1x10'}
      - {series: 'kiwi_shard_failed{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", failed="1"}', values: '_x4 1x10'}
      - {series: 'kiwi_shard_failed{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", failed="2"}', values: '_x4 1x10'}
      - {series: 'kiwi_shard_directory_silence_seconds{job="kiwi-2", instance="b", sharded_cluster="7", shard="2"}', values: '1x14'}
      - {series: 'kiwi_shard_directory_silence_seconds{job="kiwi-2", instance="d", sharded_cluster="7", shard="2"}', values: '0+15x14'}
      - {series: 'kiwi_shard_directory_silence_seconds{job="kiwi-3", instance="c", sharded_cluster="7", shard="3"}', values: '1x3 5+15x10'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job, failed) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KiwiShardDown", failed="3"}', value: 1}
          - {labels: '{alertname="KiwiFirstShardUnreachable", job="kiwi-3"}', value: 1}

  - name: A migration stays committed, those of another shard fail, and a third shard copies for long
    interval: 15s
    input_series:
      - *monitored
      - {series: 'kiwi_shard_migrations_running{job="kiwi-1", instance="a", sharded_cluster="7", shard="1", phase="committed"}', values: '0x4 1x36'}
      - {series: 'kiwi_shard_migrations_running{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", phase="copying"}', values: '1x40'}
      - {series: 'kiwi_shard_migrations_total{job="kiwi-2", instance="b", sharded_cluster="7", shard="2", result="aborted"}', values: '0x8 1x8 2x8 3x14'}
      - {series: 'kiwi_shard_migrations_total{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", result="aborted"}', values: '0x8 1x32'}
      - {series: 'kiwi_shard_migrations_total{job="kiwi-3", instance="c", sharded_cluster="7", shard="3", result="committed"}', values: '0+1x40'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="KiwiMigrationStuck", job="kiwi-1"}', value: 1}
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

  - name: One member vanishes, and in another cluster one is only down
    interval: 15s
    input_series:
      - {series: 'up{job="kiwi", instance="a"}', values: '1x20'}
      - {series: 'up{job="kiwi", instance="c"}', values: '1x4 stale'}
      - {series: 'kiwi_raft_term{job="kiwi", instance="c", node="3"}', values: '1x4 stale'}
      - {series: 'kiwi_raft_link_up{job="kiwi", instance="a", node="1", peer="2"}', values: '1x20'}
      - {series: 'kiwi_raft_link_up{job="kiwi", instance="a", node="1", peer="3"}', values: '1x4 0x15'}
      - {series: 'up{job="kiwi-2", instance="e"}', values: '1x20'}
      - {series: 'kiwi_raft_leader{job="kiwi-2", instance="e", node="1"}', values: '1x20'}
      - {series: 'up{job="kiwi-2", instance="f"}', values: '1x4 0x15'}
      - {series: 'kiwi_raft_link_up{job="kiwi-2", instance="e", node="1", peer="3"}', values: '1x4 0x15'}
    promql_expr_test:
      - *nothing_yet
      - expr: count by (alertname, job, peer) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="KiwiMemberVanished", job="kiwi", peer="3"}', value: 1}
          - {labels: '{alertname="KiwiNodeCannotServe", job="kiwi-2"}', value: 1}
