# promtool test rules monitoring/alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  # Node a leads, node b is cut off after 10 minutes, and node c has ended. Nodes d and e have shorter logs: they
  # belong to another shard and to another cluster.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x30"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x30"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="d", cluster="shop", cluster_id="a1", shard="1"}', values: "1x30"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="e", cluster="cache", cluster_id="b2", shard="0"}', values: "1x30"}
      - {series: 'kv_raft_commit_index{job="kvserver", instance="d"}', values: "5x30"}
      - {series: 'kv_raft_applied_index{job="kvserver", instance="d"}', values: "5x30"}
      - {series: 'kv_raft_commit_index{job="kvserver", instance="e"}', values: "5x30"}
      - {series: 'kv_raft_applied_index{job="kvserver", instance="e"}', values: "5x30"}
      - {series: 'up{job="kvserver", instance="a"}', values: "1x30"}
      - {series: 'up{job="kvserver", instance="c"}', values: "0x30"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="a"}', values: "1x30"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="b"}', values: "1x10 0x20"}
      - {series: 'kv_raft_commit_index{job="kvserver", instance="a"}', values: "0+60000x30"}
      - {series: 'kv_raft_applied_index{job="kvserver", instance="a"}', values: "0+60000x30"}
      - {series: 'kv_raft_applied_index{job="kvserver", instance="b"}', values: "0+60000x10 600000x20"}
    alert_rule_test:
      - {eval_time: 9m, alertname: KvNodeCutOff}
      - {eval_time: 20m, alertname: KvNoLeader}
      - {eval_time: 9m, alertname: KvNodeBehind}
      - eval_time: 20m
        alertname: KvNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: c}
            exp_annotations:
              summary: Node c does not answer
              description: If most nodes are down, the cluster serves no requests. The log of the node says why it has exited.
      - eval_time: 20m
        alertname: KvNodeCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: b}
            exp_annotations:
              summary: Node b knows no leader
              description: It is not ready. Check its network and its name servers. `/readyz` says what it waits for.
      - eval_time: 20m
        alertname: KvNodeBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: b, cluster: shop, cluster_id: a1, shard: "0"}
            exp_annotations:
              summary: Node b is 600000 entries behind
              description: Its disk or network is too slow for the writes, or it is being filled. It must not be the last copy.

  # The leadership of shard 0 changes three times, and that of shard 1 five times.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x9"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x9"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="c", cluster="shop", cluster_id="a1", shard="1"}', values: "1x9"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="d", cluster="shop", cluster_id="a1", shard="1"}', values: "1x9"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1 0 1 0x6"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "0 1 0 1x6"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="c"}', values: "1 0 1 0 1 0x4"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="d"}', values: "0 1 0 1 0 1x4"}
    alert_rule_test:
      - {eval_time: 3m, alertname: KvLeaderChangesOften}
      - eval_time: 9m
        alertname: KvLeaderChangesOften
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, cluster: shop, cluster_id: a1, shard: "1"}
            exp_annotations:
              summary: The leader of shard 1 of shop has changed about 5 times in 15 minutes
              description: Each change delays requests. Look for busy machines, slow disks and lost packets, or raise election_ms.

  # Node a restarts during an outage of the bucket, and then knows no moment of the archive.
  - interval: 1m
    input_series:
      - {series: 'kv_archive_age_seconds{job="kvserver", instance="a"}', values: "120+60x4 stale Inf Inf Inf"}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvArchiveBehind
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: a}
            exp_annotations:
              summary: The archive of node a is 6m 0s behind
              description: Later moments cannot be restored. `kvctl status` shows the last error.
      - eval_time: 7m
        alertname: KvArchiveBehind
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: a}
            exp_annotations:
              summary: The archive of node a is an unknown time behind
              description: Later moments cannot be restored. `kvctl status` shows the last error.

  # The bucket is away from minute 70 to minute 80, which leaves a gap.
  - interval: 1m
    input_series:
      - {series: 'kv_archive_age_seconds{job="kvserver", instance="a"}', values: "2x70 60+60x9 2x80"}
      - {series: 'kv_archive_gaps{job="kvserver", instance="a"}', values: "0x80 1x80"}
    alert_rule_test:
      - {eval_time: 70m, alertname: KvArchiveBehind}
      - {eval_time: 75m, alertname: KvArchiveGap}
      - eval_time: 75m
        alertname: KvArchiveBehind
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: a}
            exp_annotations:
              summary: The archive of node a is 5m 0s behind
              description: Later moments cannot be restored. `kvctl status` shows the last error.
      - eval_time: 90m
        alertname: KvArchiveGap
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: a}
            exp_annotations:
              summary: The archive of node a has a new gap
              description: "`kvctl archive list` shows the moments that cannot be restored."
      - {eval_time: 90m, alertname: KvArchiveBehind}
      - {eval_time: 150m, alertname: KvArchiveGap}

  # Backups stop after the first hour, and one node fails 5 % of its requests. The backups of another cluster go on.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x240"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x240"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="d", cluster="shop", cluster_id="a1", shard="1"}', values: "1x240"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="e", cluster="cache", cluster_id="b2", shard="0"}', values: "1x240"}
      - {series: 'kv_backup_last_timestamp_seconds{job="kvserver", instance="e"}', values: "0+60x240"}
      - {series: 'kv_backup_interval_seconds{job="kvserver", instance="e"}', values: "86400x240"}
      - {series: 'kv_backup_last_timestamp_seconds{job="kvserver", instance="a"}', values: "0+60x60 3600x180"}
      - {series: 'kv_backup_last_timestamp_seconds{job="kvserver", instance="b"}', values: "0x240"}
      - {series: 'kv_backup_interval_seconds{job="kvserver", instance="a"}', values: "3600x240"}
      - {series: 'kv_requests_total{job="kvserver", instance="a", command="get"}', values: "0+6000x240"}
      - {series: 'kv_request_errors_total{job="kvserver", instance="a", kind="not_appended"}', values: "0x120 0+300x120"}
      - {series: 'kv_request_errors_total{job="kvserver", instance="a", kind="invalid"}', values: "0+6000x240"}
    alert_rule_test:
      - {eval_time: 2h, alertname: KvBackupMissing}
      - {eval_time: 2h, alertname: KvRequestsFail}
      - eval_time: 200m
        alertname: KvBackupMissing
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, cluster: shop, cluster_id: a1}
            exp_annotations: {summary: The newest backup of shop is 2h 20m 0s old}
      - eval_time: 200m
        alertname: KvRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: a}
            exp_annotations: {summary: Node a cannot answer more than 1 % of its requests}

  # The date of node a is wrong for a moment, that of node b stays a day ahead.
  - interval: 1m
    input_series:
      - {series: 'kv_clock_offset_seconds{job="kvserver", instance="a"}', values: "0x8 60 0"}
      - {series: 'kv_clock_offset_seconds{job="kvserver", instance="b"}', values: "0x4 -86400x5"}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvClockOffset
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: b}
            exp_annotations:
              summary: The clock of the cluster and the date of node b differ by 86400 s
              description: Keys expire by the dates of a majority. Correct the date of this node. If all nodes report it, finish the upgrade.

  # Node a was repaired between two scrapes, and node b finds no majority.
  - interval: 1m
    input_series:
      - {series: 'kv_state_differs{job="kvserver", instance="a"}', values: "0x5"}
      - {series: 'kv_state_kept_directories{job="kvserver", instance="a"}', values: "0 0 1x3"}
      - {series: 'kv_state_disputed{job="kvserver", instance="b"}', values: "0 0 1x3"}
    alert_rule_test:
      - {eval_time: 1m, alertname: KvStateDiffers}
      - eval_time: 3m
        alertname: KvStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: a}
            exp_annotations:
              summary: The state of node a has differed from the majority
              description: Clients may have read wrong data. `kvctl status` names the kept files. The alert ends when they are removed.
      - eval_time: 3m
        alertname: KvStateDisputed
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, instance: b}
            exp_annotations:
              summary: Node b finds different states, and none has a majority
              description: No node repairs itself. Start the missing voters, or replace the directory of the wrong node.

  # Node a nears its limit, node b has none, and the cache evicts. The disk of node b is slow.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x20"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="1"}', values: "1x20"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="c", cluster="cache", cluster_id="b2", shard="0"}', values: "1x20"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="d", cluster="cache", cluster_id="b2", shard="0"}', values: "1x20"}
      - {series: 'kv_memory_used_bytes{job="kvserver", instance="d"}', values: "99x20"}
      - {series: 'kv_max_memory_bytes{job="kvserver", instance="d"}', values: "100x20"}
      - {series: 'kv_memory_used_bytes{job="kvserver", instance="a"}', values: "95x20"}
      - {series: 'kv_max_memory_bytes{job="kvserver", instance="a"}', values: "100x20"}
      - {series: 'kv_memory_used_bytes{job="kvserver", instance="b"}', values: "95x20"}
      - {series: 'kv_max_memory_bytes{job="kvserver", instance="b"}', values: "0x20"}
      - {series: 'kv_memory_used_bytes{job="kvserver", instance="c"}', values: "99x20"}
      - {series: 'kv_max_memory_bytes{job="kvserver", instance="c"}', values: "100x20"}
      - {series: 'kv_evicted_keys_total{job="kvserver", instance="c"}', values: "0+10x20"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="b", le="0.2"}', values: "0x20"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="b", le="+Inf"}', values: "0+60x20"}
    alert_rule_test:
      - eval_time: 15m
        alertname: KvMemoryFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: a, cluster: shop, cluster_id: a1, shard: "0"}
            exp_annotations:
              summary: The data of node a takes 95% of max_memory
              description: At the limit, writes that add data are refused unless maxmemory-policy evicts keys.
      - eval_time: 15m
        alertname: KvFsyncSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: b}
            exp_annotations:
              summary: The p99 fsync time of node b is 200ms
              description: Every write waits for an fsync on a majority. Look for other users of the disk, or use a faster one.

  - interval: 1m
    input_series:
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="snapshot_save"}', values: "1x5"}
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="backup"}', values: "1x5"}
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="log"}', values: "0x5"}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvJobFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: a, job_name: snapshot_save}
            exp_annotations:
              summary: The job snapshot_save of node a keeps failing
              description: "`kvctl status` says why. If the job is about snapshots or the log, take a backup before the node stops."

  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x12"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x12"}
      - {series: 'kv_way_back_expected{job="kvserver", instance="a"}', values: "1x8 0x3"}
      - {series: 'kv_way_back_expected{job="kvserver", instance="b"}', values: "1x8 0x3"}
      - {series: 'kv_way_back_linked{job="kvserver", instance="a"}', values: "1x3 0x8"}
      - {series: 'kv_way_back_linked{job="kvserver", instance="b"}', values: "0x12"}
    alert_rule_test:
      - {eval_time: 3m, alertname: KvWayBackBroken, exp_alerts: []}
      - eval_time: 7m
        alertname: KvWayBackBroken
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, cluster: shop, cluster_id: a1}
            exp_annotations:
              summary: The old Redis server no longer follows shop
              description: It may take writes as a second master. Make it a replica again, or stop it and run `kvctl import --finish`.
      - {eval_time: 12m, alertname: KvWayBackBroken, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x5"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="1"}', values: "1x5"}
      - {series: 'kv_shard_breaches{job="kvserver", instance="a"}', values: "0 1 0 1 1 1"}
      - {series: 'kv_shard_breaches{job="kvserver", instance="b"}', values: "0x5"}
    alert_rule_test:
      - {eval_time: 2m, alertname: KvShardBreach, exp_alerts: []}
      - eval_time: 5m
        alertname: KvShardBreach
        exp_alerts:
          - exp_labels: {severity: critical, job: kvserver, cluster: shop, cluster_id: a1}
            exp_annotations:
              summary: Some slots of shop have no owner, or two shards claim them
              description: "`kvctl shard list` names the shard and the next step."

  # The cases from here on list all alerts that fire, so they also show that no other one is critical.
  # The leader a cannot replicate, and steps down. It stays behind, and node b serves.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x9"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x9"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1 1 0x7"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "0 0 1x7"}
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="replication"}', values: "0 1 0x7"}
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="links"}', values: "0 1x8"}
      - {series: 'kv_raft_peer_up{job="kvserver", instance="b", peer="0"}', values: "_ _ 0x7"}
    promql_expr_test:
      - eval_time: 2m
        expr: &firing count by (alertname, severity, instance) (ALERTS{alertstate="firing", alertname!="KvStoreGone"})
      - eval_time: 9m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvMemberDown", severity="warning", instance="b"}', value: 1}
          - {labels: '{alertname="KvJobFailing", severity="warning", instance="a"}', value: 1}

  # The leader a cannot replicate, and no node takes over. The follower b is stalled, too, and the leader c loads.
  - interval: 1m
    input_series:
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1x5"}
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="replication"}', values: "1x5"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "0x5"}
      - {series: 'kv_job_failing{job="kvserver", instance="b", job_name="log"}', values: "1x5"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="c"}', values: "1x5"}
      - {series: 'kv_raft_loading{job="kvserver", instance="c"}', values: "1x5"}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvLeaderStalled", severity="critical", instance="a"}', value: 1}
          - {labels: '{alertname="KvLeaderStalled", severity="critical", instance="c"}', value: 1}
          - {labels: '{alertname="KvJobFailing", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvJobFailing", severity="warning", instance="b"}', value: 1}

  # An fsync of the leader a takes 200 ms, and node b takes over.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x15"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x15"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1 0x14"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "0 1x14"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="a", le="0.16"}', values: "0x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="a", le="0.2"}', values: "0+300x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="a", le="+Inf"}', values: "0+300x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="b", le="0.002"}', values: "0+6000x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="b", le="+Inf"}', values: "0+6000x15"}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvFsyncSlow", severity="warning", instance="a"}', value: 1}

  # A slow name server delays a restart of both nodes in minute 2. After minute 5 node b finds no peer, and after minute 10 neither does.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x15"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x15"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="a"}', values: "1 1 0 1x7 0x4"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="b"}', values: "1 1 0 1 1 1 0x9"}
      - {series: 'kv_archive_age_seconds{job="kvserver", instance="a"}', values: "2x15"}
      - {series: 'kv_archive_age_seconds{job="kvserver", instance="b"}', values: "2x5 62+60x9"}
    promql_expr_test:
      - eval_time: 2m
        expr: *firing
      - eval_time: 3m
        expr: *firing
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvNodeCutOff", severity="warning", instance="b"}', value: 1}
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvNoLeader", severity="critical"}', value: 1}
          - {labels: '{alertname="KvNodeCutOff", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvNodeCutOff", severity="warning", instance="b"}', value: 1}

  # The witness c leads from minute 2 on.
  - interval: 1m
    input_series:
      - {series: 'kv_raft_is_witness{job="kvserver", instance="a"}', values: "0x4"}
      - {series: 'kv_raft_is_witness{job="kvserver", instance="c"}', values: "1x4"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1 1 0 0 0"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="c"}', values: "0 0 1 1 1"}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvWitnessLeads", severity="critical", instance="c"}', value: 1}

  # The nodes of a new cluster do not find each other.
  - interval: 1m
    input_series:
      - {series: 'kv_raft_has_leader{job="kvserver", instance="a"}', values: "0x3"}
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvNoLeader", severity="critical"}', value: 1}
          - {labels: '{alertname="KvNodeCutOff", severity="warning", instance="a"}', value: 1}

  # Node a ends after minute 2, and node b after minute 6.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x2 stale"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x6 stale"}
      - {series: 'up{job="kvserver", instance="a"}', values: "1x2 0x9"}
      - {series: 'up{job="kvserver", instance="b"}', values: "1x6 0x5"}
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvNodeDown", severity="warning", instance="a"}', value: 1}
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvShardDown", severity="critical"}', value: 1}
          - {labels: '{alertname="KvNodeDown", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvNodeDown", severity="warning", instance="b"}', value: 1}

  # All targets of the store `shop` vanish after minute 2, and those of `cache` after minute 10. Shard 1 of `cache` is removed earlier.
  # Most other tests have no series `up`, so they leave this alert out.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x2 stale"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="cache", cluster_id="b2", shard="0"}', values: "1x10 stale"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="c", cluster="cache", cluster_id="b2", shard="1"}', values: "1 stale"}
      - {series: 'up{job="kvserver", instance="a"}', values: "1x2 stale"}
      - {series: 'up{job="kvserver", instance="b"}', values: "1x10 stale"}
      - {series: 'up{job="kvserver", instance="c"}', values: "1 stale"}
    promql_expr_test:
      - eval_time: 4m
        expr: &critical count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
      - eval_time: 9m
        expr: *critical
        exp_samples:
          - {labels: '{alertname="KvStoreGone", cluster="shop"}', value: 1}
      - eval_time: 15m
        expr: *critical
        exp_samples:
          - {labels: '{alertname="KvStoreGone", cluster="shop"}', value: 1}
          - {labels: '{alertname="KvStoreGone", cluster="cache"}', value: 1}

  # No node has ever had an address.
  - interval: 1m
    promql_expr_test:
      - eval_time: 3m
        expr: *critical
        exp_samples:
          - {labels: '{alertname="KvStoreGone"}', value: 1}

  # The nodes have addresses, and none has ever answered.
  - interval: 1m
    input_series:
      - {series: 'up{job="kvserver", instance="a"}', values: "0x5"}
      - {series: 'up{job="kvserver", instance="b"}', values: "0x5"}
    promql_expr_test:
      - eval_time: 3m
        expr: *critical
        exp_samples:
          - {labels: '{alertname="KvStoreGone"}', value: 1}

  # A CA certificate expires in minute 5. Prometheus then rejects node b. Node c was removed before, and node d has a year left.
  - interval: 1m
    input_series:
      - {series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvserver", instance="a"}', values: "300x15"}
      - {series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvserver", instance="b"}', values: "300x4 stale"}
      - {series: 'up{job="kvserver", instance="b"}', values: "1x4 0x10"}
      - {series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvserver", instance="c"}', values: "300 stale"}
      - {series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvserver", instance="d"}', values: "31536000x15"}
    promql_expr_test:
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvCertificateExpires", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvCertificateExpires", severity="warning", instance="b"}', value: 1}
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvCertificateExpired", severity="critical", instance="a"}', value: 1}
          - {labels: '{alertname="KvCertificateExpired", severity="critical", instance="b"}', value: 1}
          - {labels: '{alertname="KvNodeDown", severity="warning", instance="b"}', value: 1}

  # The certificates lack the addresses of the nodes. The clients of node b use a name.
  - interval: 1m
    input_series:
      - {series: 'kv_tls_missing_addresses{job="kvserver", instance="a"}', values: "1x15"}
      - {series: 'kv_tls_handshakes_failed_total{job="kvserver", instance="a", door="resp"}', values: "0+9x15"}
      - {series: 'kv_tls_missing_addresses{job="kvserver", instance="b"}', values: "1x15"}
      - {series: 'kv_tls_handshakes_failed_total{job="kvserver", instance="b", door="resp"}', values: "0x15"}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvCertificateLacksAddress", severity="warning", instance="a"}', value: 1}

  # A new password reaches node a in minute 1, node b in minute 9, and node c only in minute 25.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x30"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x30"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="c", cluster="shop", cluster_id="a1", shard="0"}', values: "1x30"}
      - {series: 'kv_config_differing_nodes{job="kvserver", instance="a", key="password"}', values: "0 2x7 1x15 0x5"}
      - {series: 'kv_config_differing_nodes{job="kvserver", instance="b", key="password"}', values: "0 1x23 0x5"}
      - {series: 'kv_config_differing_nodes{job="kvserver", instance="c", key="password"}', values: "0 1x7 2x15 0x5"}
    promql_expr_test:
      - eval_time: 8m
        expr: *firing
      - eval_time: 16m
        expr: *firing
      - eval_time: 22m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvSettingsDiffer", severity="warning"}', value: 1}
      - eval_time: 26m
        expr: *firing

  # Node b listens on loopback, and the leader a does not reach it. A proxy brings the peers to node c.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x3"}
      - {series: 'kv_cluster_member_info{job="kvserver", instance="b", cluster="shop", cluster_id="a1", shard="0"}', values: "1x3"}
      - {series: 'kv_config_loopback_members{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_raft_peer_up{job="kvserver", instance="a", peer="1"}', values: "0x3"}
      - {series: 'kv_config_loopback_members{job="kvserver", instance="b"}', values: "1x3"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="b"}', values: "0x3"}
      - {series: 'kv_config_loopback_members{job="kvserver", instance="c"}', values: "1x3"}
      - {series: 'kv_raft_has_leader{job="kvserver", instance="c"}', values: "1x3"}
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvPeerPortOnLoopback", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvPeerPortOnLoopback", severity="warning", instance="b"}', value: 1}
          - {labels: '{alertname="KvMemberDown", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvNodeCutOff", severity="warning", instance="b"}', value: 1}

  # Disk and memory are full on the leader a and on the follower b, and a breach closes no slots.
  - interval: 1m
    input_series:
      - {series: 'kv_cluster_member_info{job="kvserver", instance="a", cluster="shop", cluster_id="a1", shard="0"}', values: "1x3"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_disk_full{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_memory_full{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "0x3"}
      - {series: 'kv_disk_full{job="kvserver", instance="b"}', values: "1x3"}
      - {series: 'kv_memory_full{job="kvserver", instance="b"}', values: "1x3"}
      - {series: 'kv_shard_breaches{job="kvserver", instance="a"}', values: "1x3"}
      - {series: 'kv_shard_slots_closed{job="kvserver", instance="a"}', values: "0x3"}
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvDiskFull", severity="critical", instance="a"}', value: 1}
          - {labels: '{alertname="KvDiskFull", severity="warning", instance="b"}', value: 1}
          - {labels: '{alertname="KvOutOfMemory", severity="critical", instance="a"}', value: 1}
          - {labels: '{alertname="KvShardBreach", severity="warning"}', value: 1}

  # The leader a delays writes for node 2 in every other minute until minute 8, and for node 1 only once.
  # The leader b delays them for its memory, and the follower c delays only its own apply.
  - interval: 1m
    input_series:
      - {series: 'kv_disk_throttling_member{job="kvserver", instance="a", member="1"}', values: "0 0 0 1 0x9"}
      - {series: 'kv_disk_throttling_member{job="kvserver", instance="a", member="2"}', values: "1 0 1 0 1 0 1 0 1 0x4"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="b"}', values: "1x12"}
      - {series: 'kv_memory_throttled_writes_total{job="kvserver", instance="b"}', values: "0+50x8 400x3"}
      - {series: 'kv_raft_is_leader{job="kvserver", instance="c"}', values: "0x12"}
      - {series: 'kv_memory_throttled_writes_total{job="kvserver", instance="c"}', values: "0+50x12"}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvWritesDelayed
        exp_alerts:
          - exp_labels: {severity: warning, job: kvserver, instance: a, member: "2"}
            exp_annotations:
              summary: The leader a delays writes for the disk of node 2
              description: The snapshots of that node are late, and its log would fill its disk. Give it a larger or faster disk.
          - exp_labels: {severity: warning, cause: memory, job: kvserver, instance: b}
            exp_annotations:
              summary: The leader b delays writes, because its memory grows too fast or is full
      - {eval_time: 12m, alertname: KvWritesDelayed}

  # The writes of the leader a wait for its links. Each fsync of node c takes 80 ms.
  - interval: 1m
    input_series:
      - {series: 'kv_job_failing{job="kvserver", instance="a", job_name="links"}', values: "1x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="c", le="0.064"}', values: "0x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="c", le="0.09"}', values: "0+300x15"}
      - {series: 'kv_wal_fsync_duration_seconds_bucket{job="kvserver", instance="c", le="+Inf"}', values: "0+300x15"}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvJobFailing", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvFsyncSlow", severity="warning", instance="c"}', value: 1}

  # Node a has used 6 % of its room for changes, but a day of its writes does not fit. A day of the writes of node b fits.
  # Node c writes as much as node a, without readers. Node d is idle, and has used 90 % of its room.
  - interval: 1m
    input_series:
      - {series: 'kv_wal_written_bytes_total{job="kvserver", instance="a"}', values: "0+2000x30"}
      - {series: 'kv_history_bytes{job="kvserver", instance="a"}', values: "0+2000x30"}
      - {series: 'kv_history_age_seconds{job="kvserver", instance="a"}', values: "60+60x30"}
      - {series: 'kv_history_limit_bytes{job="kvserver", instance="a"}', values: "1000000x30"}
      - {series: 'kv_history_retention_seconds{job="kvserver", instance="a"}', values: "86400x30"}
      - {series: 'kv_wal_written_bytes_total{job="kvserver", instance="b"}', values: "0+500x30"}
      - {series: 'kv_history_bytes{job="kvserver", instance="b"}', values: "720000x30"}
      - {series: 'kv_history_age_seconds{job="kvserver", instance="b"}', values: "86400x30"}
      - {series: 'kv_history_limit_bytes{job="kvserver", instance="b"}', values: "1000000x30"}
      - {series: 'kv_history_retention_seconds{job="kvserver", instance="b"}', values: "86400x30"}
      - {series: 'kv_wal_written_bytes_total{job="kvserver", instance="c"}', values: "0+2000x30"}
      - {series: 'kv_history_bytes{job="kvserver", instance="c"}', values: "0x30"}
      - {series: 'kv_history_age_seconds{job="kvserver", instance="c"}', values: "0x30"}
      - {series: 'kv_history_limit_bytes{job="kvserver", instance="c"}', values: "1000000x30"}
      - {series: 'kv_history_retention_seconds{job="kvserver", instance="c"}', values: "86400x30"}
      - {series: 'kv_wal_written_bytes_total{job="kvserver", instance="d"}', values: "0x30"}
      - {series: 'kv_history_bytes{job="kvserver", instance="d"}', values: "900000x30"}
      - {series: 'kv_history_age_seconds{job="kvserver", instance="d"}', values: "86400x30"}
      - {series: 'kv_history_limit_bytes{job="kvserver", instance="d"}', values: "1000000x30"}
      - {series: 'kv_history_retention_seconds{job="kvserver", instance="d"}', values: "86400x30"}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="KvChangesRetentionShort", severity="warning", instance="a"}', value: 1}
          - {labels: '{alertname="KvChangesRetentionShort", severity="warning", instance="d"}', value: 1}
