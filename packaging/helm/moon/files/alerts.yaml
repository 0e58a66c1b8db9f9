# Alert rules for Prometheus. They expect that the nodes are scraped as the job `kvserver`; see docs/operate/monitoring.md.
# A job may have several clusters, each with several shards. Rules that compare nodes get both from kv_cluster_member_info.
# As in the verdict, critical means that requests fail, or that data is at risk; see docs/reference/health.md.
groups:
  - name: kvserver
    rules:
      - alert: KvNodeDown
        expr: up{job="kvserver"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
          description: "If most nodes are down, the cluster serves no requests. The log of the node says why it has exited."

      - alert: KvShardDown
        expr: max by (job, cluster, cluster_id, shard) (last_over_time(kv_cluster_member_info[1d]) * on (job, instance) group_left () up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of shard {{ $labels.shard }} of {{ $labels.cluster }} answers"

      - alert: KvStoreGone
        # A pod that cannot start has no address, so it has no `up`. Beside other stores of the job, a store is missed for a day.
        # The last line is for nodes that have not answered for a day, which KvShardDown does not know.
        expr: |
          max by (job, cluster) (last_over_time(kv_cluster_member_info[1d]))
            unless max by (job, cluster) (last_over_time(kv_cluster_member_info[1d]) and on (job, instance) up)
            or on (job) absent(up{job="kvserver"})
            or (max by (job) (up{job="kvserver"}) == 0 unless on (job) last_over_time(kv_cluster_member_info[1d]))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no node of {{ if $labels.cluster }}{{ $labels.cluster }}{{ else }}the store{{ end }}"
          description: "On Kubernetes, `kubectl describe pod` says why no pod starts. If you have deleted the store, silence this alert."

      - alert: KvNoLeader
        # Nodes that have not formed or opened their cluster name none.
        expr: |
          max by (job, cluster, cluster_id, shard) (kv_raft_has_leader * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info) == 0
            or (max by (job) (kv_raft_has_leader) == 0 unless on (job) kv_cluster_member_info)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ if $labels.cluster }}shard {{ $labels.shard }} of {{ $labels.cluster }}{{ else }}the cluster{{ end }} knows a leader"
          description: "Requests fail. Most nodes must run and reach each other. `kvctl status` shows all of them."

      - alert: KvNodeCutOff
        expr: kv_raft_has_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} knows no leader"
          description: "It is not ready. Check its network and its name servers. `/readyz` says what it waits for."

      - alert: KvLeaderStalled
        expr: |
          kv_raft_is_leader == 1 and on (job, instance)
            (kv_job_failing{job_name=~"executor|log|replication|apply|replies"} == 1 or kv_raft_loading == 1)
            unless on (job, instance) kv_raft_is_witness == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The leader {{ $labels.instance }} is stalled or loading, and no other node takes over"

      - alert: KvWitnessLeads
        expr: kv_raft_is_leader == 1 and on (job, instance) kv_raft_is_witness == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The witness {{ $labels.instance }} leads, and no data node takes over"
          description: "Requests fail. Start a data node, or wait until it has caught up. `kvctl status` shows its progress."

      - alert: KvMemberDown
        expr: kv_raft_peer_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.peer }} does not answer the leader"
          description: "Start it, repair its network, or replace it. `kvctl status` shows all members."

      - alert: KvNodeBehind
        expr: |
          max by (job, cluster_id, shard) (kv_raft_commit_index * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info)
            - on (job, cluster_id, shard) group_right ()
          (kv_raft_applied_index * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info) > 50000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is {{ $value }} entries behind"
          description: "Its disk or network is too slow for the writes, or it is being filled. It must not be the last copy."

      - alert: KvLeaderChangesOften
        expr: |
          sum by (job, cluster, cluster_id, shard) (
            changes(kv_raft_is_leader[15m]) * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info
          ) / 2 > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader of shard {{ $labels.shard }} of {{ $labels.cluster }} has changed about {{ $value }} times in 15 minutes"
          description: "Each change delays requests. Look for busy machines, slow disks and lost packets, or raise election_ms."

      - alert: KvStateDiffers
        expr: kv_state_differs == 1 or kv_state_kept_directories > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of node {{ $labels.instance }} has differed from the majority"
          description: "Clients may have read wrong data. `kvctl status` names the kept files. The alert ends when they are removed."

      - alert: KvStateDisputed
        expr: kv_state_disputed == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} finds different states, and none has a majority"
          description: "No node repairs itself. Start the missing voters, or replace the directory of the wrong node."

      - alert: KvClockOffset
        expr: abs(kv_clock_offset_seconds) > 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of the cluster and the date of node {{ $labels.instance }} differ by {{ $value }} s"
          description: "Keys expire by the dates of a majority. Correct the date of this node. If all nodes report it, finish the upgrade."

      - alert: KvDiskFull
        expr: kv_disk_full == 1 unless on (job, instance) kv_raft_is_leader == 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of node {{ $labels.instance }} is full"
          description: "As the leader it refuses writes that add data. Delete keys or free space."

      - alert: KvDiskFull
        expr: kv_disk_full == 1 and on (job, instance) kv_raft_is_leader == 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of the follower {{ $labels.instance }} is full"

      - alert: KvDiskFillsUp
        expr: predict_linear(kv_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of node {{ $labels.instance }} is full within a day if it goes on like this"

      # The first condition predicts from the writes of the last hour. The second one finds a history that earlier writes have nearly filled.
      # The age is 0 in a cluster without readers.
      - alert: KvChangesRetentionShort
        expr: >
          (rate(kv_wal_written_bytes_total[1h]) * kv_history_retention_seconds > kv_history_limit_bytes
          or kv_history_bytes > 0.8 * kv_history_limit_bytes)
          and kv_history_age_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is running out of room for the retention of CHANGES"
          description: "A reader that stays away may get HISTORYGONE. Enlarge the disk, raise changes_disk_percent, or lower changes_retention."

      - alert: KvOutOfMemory
        expr: kv_memory_full == 1 and on (job, instance) kv_raft_is_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The leader {{ $labels.instance }} answers OOM to writes that add data"
          description: "Raise max_memory, or delete keys."

      - alert: KvMemoryFillsUp
        # Only the leader of a shard evicts.
        expr: |
          (kv_memory_used_bytes / (kv_max_memory_bytes > 0) > 0.9) * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info
            unless on (job, cluster_id, shard)
          (increase(kv_evicted_keys_total[1d]) > 0) * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data of node {{ $labels.instance }} takes {{ $value | humanizePercentage }} of max_memory"
          description: "At the limit, writes that add data are refused unless maxmemory-policy evicts keys."

      - alert: KvFsyncSlow
        # The verdict has only the limit on the median.
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(kv_wal_fsync_duration_seconds_bucket[5m]))) > 0.1 or (
            histogram_quantile(0.99, sum by (job, instance, le) (rate(kv_wal_fsync_duration_seconds_bucket[5m])))
              and histogram_quantile(0.5, sum by (job, instance, le) (rate(kv_wal_fsync_duration_seconds_bucket[5m]))) > 0.025
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync time of node {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Every write waits for an fsync on a majority. Look for other users of the disk, or use a faster one."

      - alert: KvWritesDelayed
        # The delays come and go with the snapshots.
        expr: max_over_time(kv_disk_throttling_member[2m]) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} delays writes for the disk of node {{ $labels.member }}"
          description: "The snapshots of that node are late, and its log would fill its disk. Give it a larger or faster disk."

      - alert: KvWritesDelayed
        expr: rate(kv_memory_throttled_writes_total[2m]) > 0 and on (job, instance) kv_raft_is_leader == 1
        for: 3m
        labels: {severity: warning, cause: memory}
        annotations:
          summary: "The leader {{ $labels.instance }} delays writes, because its memory grows too fast or is full"

      - alert: KvRequestsFail
        expr: |
          sum by (job, instance) (rate(kv_request_errors_total{kind=~"not_appended|outcome_unknown"}[5m]))
            > 0.01 * sum by (job, instance) (rate(kv_requests_total[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} cannot answer more than 1 % of its requests"

      - alert: KvRequestsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(kv_request_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of node {{ $labels.instance }} is {{ $value | humanizeDuration }}"

      - alert: KvConnectionsRefused
        expr: increase(kv_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} refuses clients, because there are too many"
          description: "max_connections, or the limit of open files, is too low."

      - alert: KvWrongPasswords
        expr: increase(kv_wrong_passwords_total[10m]) > 100
        labels: {severity: warning}
        annotations:
          summary: "Clients of node {{ $labels.instance }} have given {{ $value }} wrong passwords in 10 minutes"

      - alert: KvCertificateExpires
        expr: (kv_tls_certificate_expiry_timestamp_seconds - time() > 0) < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "A certificate of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "`kvctl health` names the file, which may be that of a CA. Renew it: the node reloads it within a minute."

      - alert: KvCertificateExpired
        # Prometheus rejects an expired certificate, too, and then has only the last value.
        expr: |
          kv_tls_certificate_expiry_timestamp_seconds <= time()
            or on (job, instance) (last_over_time(kv_tls_certificate_expiry_timestamp_seconds[1d]) <= time() and on (job, instance) up == 0)
        labels: {severity: critical}
        annotations:
          summary: "A certificate of node {{ $labels.instance }} has expired"
          description: "`kvserver check` on that machine names the file, which may be that of a CA."

      - alert: KvCertificateLacksAddress
        # Clients that connect by a name need no address.
        expr: kv_tls_missing_addresses > 0 and on (job, instance) rate(kv_tls_handshakes_failed_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "TLS handshakes with node {{ $labels.instance }} fail, and its certificate lacks its address"

      - alert: KvSettingsDiffer
        # Each step of a rolling change alters the counts.
        expr: |
          max by (job, cluster, cluster_id, key) (kv_config_differing_nodes * on (job, instance) group_left (cluster, cluster_id) kv_cluster_member_info) > 0
            unless on (job, cluster_id, key)
          (changes(kv_config_differing_nodes[5m]) > 0) * on (job, instance) group_left (cluster, cluster_id) kv_cluster_member_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The setting {{ $labels.key }} differs among the nodes of {{ $labels.cluster }}"
          description: "The next failover may change how the store behaves. `kvctl health` names the node."

      - alert: KvPeerPortOnLoopback
        # A proxy may bring the peers to such a port.
        expr: kv_config_loopback_members > 0 and on (job, instance) (kv_raft_peer_up == 0 or kv_raft_has_leader == 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} reports a peer port on loopback, which other machines do not reach"
          description: "`kvctl health` names the node. Set its nodeNlisten."

      - alert: KvCertificateReloadFails
        expr: kv_tls_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot use its changed TLS files"
          description: "It keeps the old certificate, but may not start again. Its log and `kvserver check` say why."

      - alert: KvJobFailing
        # Backups and certificates have alerts of their own.
        expr: kv_job_failing{job_name!~"backup|certificates"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.job_name }} of node {{ $labels.instance }} keeps failing"
          description: "`kvctl status` says why. If the job is about snapshots or the log, take a backup before the node stops."

      - alert: KvWayBackBroken
        # The old server may follow any node. The delay bridges a full copy after a restart.
        expr: |
          max by (job, cluster, cluster_id) (
            (kv_way_back_linked and kv_way_back_expected == 1) * on (job, instance) group_left (cluster, cluster_id) kv_cluster_member_info
          ) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The old Redis server no longer follows {{ $labels.cluster }}"
          description: "It may take writes as a second master. Make it a replica again, or stop it and run `kvctl import --finish`."

      - alert: KvShardBreach
        expr: |
          max by (job, cluster, cluster_id) (
            (kv_shard_breaches unless kv_shard_slots_closed == 0) * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some slots of {{ $labels.cluster }} have no owner, or two shards claim them"
          description: "`kvctl shard list` names the shard and the next step."

      - alert: KvShardBreach
        expr: |
          max by (job, cluster, cluster_id) (
            (kv_shard_breaches and kv_shard_slots_closed == 0) * on (job, instance) group_left (cluster, cluster_id, shard) kv_cluster_member_info
          ) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The shards of {{ $labels.cluster }} need attention, but no slots are closed"
          description: "`kvctl shard list` names the shard and the next step."

      - alert: KvArchiveBehind
        # The last value bridges a restart of the node. A node that is cut off does not know that the archive goes on.
        expr: |
          last_over_time(kv_archive_age_seconds[2m]) > 60 unless on (job, instance) (
            kv_cluster_member_info and on (job, cluster_id, shard) (kv_cluster_member_info and on (job, instance) kv_archive_age_seconds <= 60)
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The archive of node {{ $labels.instance }} is {{ if gt $value 1e15 }}an unknown time{{ else }}{{ $value | humanizeDuration }}{{ end }} behind"
          description: "Later moments cannot be restored. `kvctl status` shows the last error."

      - alert: KvArchiveGap
        expr: kv_archive_gaps > kv_archive_gaps offset 1h
        labels: {severity: warning}
        annotations:
          summary: "The archive of node {{ $labels.instance }} has a new gap"
          description: "`kvctl archive list` shows the moments that cannot be restored."

      - alert: KvBackupFailed
        expr: kv_backup_failed == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot write backups"
          description: "`/status` of the node says why. Another node writes them if it can."

      - alert: KvBackupMissing
        # Shard 0 writes the backups of all shards.
        expr: |
          time() - max by (job, cluster, cluster_id) (kv_backup_last_timestamp_seconds * on (job, instance) group_left (cluster, cluster_id) kv_cluster_member_info)
            > 2 * max by (job, cluster, cluster_id) (kv_backup_interval_seconds * on (job, instance) group_left (cluster, cluster_id) kv_cluster_member_info)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The newest backup of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
