# Alert rules for Vltava; see docs/operating/alerts.md. `critical` means that clients are failing or data is at risk, and
# needs immediate attention. `warning` needs attention within a day.
#
# Thresholds that depend on your workload have a comment. To test the rules:
#   promtool test rules vltava-alerts.test.yml
groups:
  # Every controller reports the whole cluster, but only the active one's values are current.
  - name: vltava-cluster
    rules:
      - alert: VltavaNoActiveController
        expr: sum by (cluster) (vltava_controller_active) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Active controllers: {{ $value }} instead of 1"
          description: >-
            Existing leaders keep serving, but failover and metadata changes are impossible. Start the controllers that
            `vltava quorum describe` shows as unreachable. If all are running, check their logs.

      - alert: VltavaPartitionsWithoutLeader
        expr: max by (cluster) (vltava_controller_leaderless_partitions * vltava_controller_active) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Offline partitions: {{ $value }}"
          description: >-
            Every replica with all acknowledged records is down or corrupted. Start the brokers shown by `vltava topics
            describe --only-problems`. If they are lost, read "Damaged replicas" in docs/operating/troubleshooting.md
            before you accept data loss.

      - alert: VltavaPartitionsUnderReplicated
        expr: max by (cluster) (vltava_controller_under_replicated_partitions * vltava_controller_active) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Under-replicated partitions: {{ $value }}"
          description: >-
            Another failure can block writes. `vltava cluster health` shows which broker is missing. If all are running,
            look for a slow or full disk and check the logs.

      - alert: VltavaPartitionsUnderSpread
        expr: max by (cluster) (vltava_controller_under_spread_partitions * vltava_controller_active) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Partitions with too many replicas in one rack: {{ $value }}"
          description: >-
            The loss of one rack can block writes. `vltava cluster health` names the partitions, and `vltava rebalance`
            spreads them.

      - alert: VltavaBrokerFenced
        expr: >-
          max by (cluster) (
            (vltava_controller_brokers - vltava_controller_active_brokers) * vltava_controller_active
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Brokers that are down or cannot reach the active controller: {{ $value }}"
          description: >-
            Find them with `vltava brokers list`, then start them or restore their network. If a machine is lost,
            `vltava brokers decommission` moves its replicas to other brokers.

      - alert: VltavaHealingBlocked
        expr: max by (cluster, kind, state) (vltava_healing_repairs{state!~"running|delayed|preparing|advised"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} repair needs an operator: {{ $labels.state }}"
          description: >-
            `vltava healing status` shows the cause and the remedy. See docs/operating/self-healing.md.

      - alert: VltavaHealingStalled
        expr: >-
          max by (cluster, kind) (vltava_healing_repairs{state="running"}
          or vltava_healing_repairs{state="preparing", kind!~"rack-spread|empty-broker"}) > 0
          unless min by (cluster, kind) (delta(vltava_healing_remaining_bytes[30m])) < 0
        for: 45m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} repair is not catching up"
          description: >-
            It may wait for a lagging replica, or be throttled below the producers' throughput. See
            `vltava healing status` and docs/operating/self-healing.md.

      - alert: VltavaMovesStall
        expr: >-
          max by (cluster) (vltava_controller_reassigned_partitions * vltava_controller_active) > 0
          unless sum by (cluster) (increase(vltava_broker_moved_bytes_total[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Partitions whose reassignment is stalled: {{ $value }}"
          description: >-
            They keep their old replicas in the meantime. `vltava topics reassign --list` shows the cause, which is
            usually a stopped broker or a full disk.

  - name: vltava-nodes
    rules:
      - alert: VltavaNodeDown
        expr: up{job=~"vltava.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: >-
            Check `systemctl status vltava`. If the node is running, Prometheus's /targets page shows the error, such as
            a wrong password or certificate.

      - alert: VltavaBrokerIsolated
        expr: vltava_broker_isolated > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is cut off from the cluster and sends its clients away"
          description: >-
            Check its network to the controllers and the other brokers, and whether those are running. It resumes by
            itself when it reaches them. See docs/operating/network-failures.md.

      - alert: VltavaSchemaRegistryUnavailable
        expr: vltava_schema_registry_stale_seconds > 60
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read the schema registry's topic"
          description: >-
            It serves and accepts only the schemas that it already knows. `vltava cluster health` shows the cause.

      - alert: VltavaSchemaRegistryErrors
        expr: sum without (operation, status) (rate(vltava_schema_registry_requests_total{status=~"5.."}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Schema registry requests keep failing on {{ $labels.instance }}"
          description: >-
            The responses name the cause. Check that `vltava topics describe _schemas` shows enough in-sync replicas.

      - alert: VltavaSchemaValidationRejects
        expr: rate(vltava_schema_validation_rejected_batches_total{reason="invalid"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting records without a valid schema id"
          description: >-
            Look for INVALID_RECORD in the producers' logs, and check their serializer and `schema.registry.url`.

      - alert: VltavaLogDirectoryFailed
        expr: vltava_broker_failed_directories > 0
        labels: {severity: critical}
        annotations:
          summary: "Failed log directories on {{ $labels.instance }}: {{ $value }}"
          description: >-
            Their replicas stay offline until the node restarts. `vltava cluster health` names the directory, and the
            log has the error. See "Failed disks" in docs/operating/troubleshooting.md.

      - alert: VltavaDiskFull
        expr: increase(vltava_broker_refused_full_disk_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects writes because a disk is full"
          description: >-
            Producers retry until there is space. Lower `retention.ms` or `retention.bytes`, delete data, or enlarge the
            disk. See "Full disks" in docs/operating/troubleshooting.md.

      # Consider a lower fraction for disks over 1 TB.
      - alert: VltavaDiskLow
        expr: vltava_directory_free_bytes / vltava_directory_disk_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} free on {{ $labels.directory }}"
          description: >-
            The broker rejects writes below `log.dir.free.bytes.min`. Find the largest topics with `vltava topics list`
            and lower their retention, or enlarge the disk.

      # Require six hours of history, so that an initial load or a deleted segment is not mistaken for a trend.
      - alert: VltavaDiskFillsUp
        expr: >-
          predict_linear(vltava_directory_free_bytes[6h], 24 * 3600) < 0
          and vltava_directory_free_bytes / vltava_directory_disk_bytes < 0.4
          and vltava_directory_free_bytes offset 6h
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.directory }} on {{ $labels.instance }} will be full within a day"
          description: >-
            This extrapolates the last six hours. Look for unusual growth in `vltava topics list`, a group that blocks
            retention, failing tiered storage uploads, or other programs on that disk.

      - alert: VltavaCompactionBehind
        expr: vltava_compaction_delay_seconds > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.instance }} is behind by {{ $value | humanizeDuration }}"
          description: >-
            Compacted topics grow until it catches up. `vltava cluster health` names the topic and the remedy.

      - alert: VltavaDiskTooSlow
        expr: >-
          rate(vltava_journal_stalls_total[5m]) > 0
          or rate(vltava_broker_refused_full_queue_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disks of {{ $labels.instance }} cannot keep up with writes"
          description: >-
            Produce requests are delayed or rejected. If fsync latency is unusually high, check the disk and other
            programs that use it. Otherwise add brokers or disks.

      - alert: VltavaThreadsStall
        expr: increase(vltava_runtime_stalls_total[15m]) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Network threads on {{ $labels.instance }} stalled {{ $value | humanize }} times in 15 minutes"
          description: >-
            A stall is one task that blocks a thread for more than 50 ms. The usual cause is a CPU shortage, so check
            for other programs and CPU steal.

      - alert: VltavaFewDescriptors
        expr: process_open_fds{job=~"vltava.*"} / process_max_fds{job=~"vltava.*"} > 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: >-
            Writes and connections fail when none are left. Raise `LimitNOFILE` with `systemctl edit vltava` and restart
            the node.

      - alert: VltavaRetentionOnHold
        expr: vltava_broker_retention_on_hold == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Time-based retention is paused on {{ $labels.instance }}"
          description: >-
            The broker does not trust its clock, so its disks are filling up. Compare the clocks with `timedatectl`, and
            search the log for `retention by time is on hold`. See "Clocks" in docs/concepts/retention.md.

      # Nodes start logging a warning at the same time.
      - alert: VltavaCertificateExpires
        expr: min by (cluster, instance) (vltava_certificate_expiry_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Clients and other nodes will then reject this node. Run `vltava security renew` and copy the new files over
            the old ones. Nodes reload them without a restart.

      - alert: VltavaCertificateExpiresNow
        expr: min by (cluster, instance) (vltava_certificate_expiry_seconds) - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Clients and other nodes will then reject this node. Run `vltava security renew` and copy the new files over
            the old ones. Nodes reload them without a restart.

      # Tolerate occasional typing errors.
      - alert: VltavaLoginsRefused
        expr: increase(vltava_refused_logins_total[10m]) > 30
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had {{ $value | humanize }} authentication failures in 10 minutes"
          description: >-
            An application has a wrong password, or someone is guessing passwords. `journalctl -u vltava | grep 'login
            refused'` shows the addresses and users.

  - name: vltava-data
    rules:
      - alert: VltavaReplicaDamaged
        expr: vltava_broker_damaged_replicas > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "Corrupted replicas on {{ $labels.instance }} that have not been repaired: {{ $value }}"
          description: >-
            No complete replica is available to rebuild them from. Start the other brokers of the partitions that
            `vltava cluster health` lists. See "Damaged replicas" in docs/operating/troubleshooting.md.

      - alert: VltavaDamageLeft
        expr: increase(vltava_scrubber_left_total[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found corruption in the only in-sync replica"
          description: >-
            The intact data is still served. Bring another replica back so that the next scrubber pass can repair it, or
            restore the file named in the log.

      - alert: VltavaReplicasContradict
        expr: increase(vltava_broker_replication_alarms_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found inconsistent replicas"
          description: >-
            This indicates a bug or a disk that was rolled back. Preserve the node's data and log, and report it.

  - name: vltava-clients
    rules:
      # To give a group its own threshold, copy this rule and add {group="..."}.
      - alert: VltavaGroupLags
        expr: max by (cluster, group, topic) (vltava_group_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind on {{ $labels.topic }}"
          description: >-
            Its consumers are too slow or not running. `vltava groups describe` shows the members and the lagging
            partitions. Delete the group if it is no longer needed.

      - alert: VltavaGroupLagOmitted
        expr: vltava_group_lag_left_out > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} omits {{ $value }} series of consumer lag"
          description: >-
            VltavaGroupLags cannot fire for them. Groups without members are omitted first. Delete the groups that have
            ended, or lower offsets.retention.minutes. See docs/reference/limits.md.

      - alert: VltavaLimitNearlyReached
        expr: vltava_limit_used_entries / vltava_limit_max_entries >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The limit {{ $labels.limit }} is {{ $value | humanizePercentage }} full on {{ $labels.instance }}"
          description: >-
            New entries are refused or omitted when it is full. `vltava cluster health` prints the remedy. See
            docs/reference/limits.md.

      # Above `transaction.max.timeout.ms`, which is 15 minutes unless it was changed.
      - alert: VltavaTransactionHangs
        expr: max by (cluster) (vltava_transactions_oldest_seconds) > 960
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}"
          description: >-
            It blocks read_committed consumers. Find it with `vltava transactions list --open-for 15m`. `vltava
            transactions describe` shows the partitions that need a leader or more in-sync replicas.

  - name: vltava-queues
    rules:
      # Raise the threshold if some failures are normal. The second term catches failures before the first scrape of a series.
      - alert: VltavaJobsFailing
        expr: >-
          sum by (cluster, group, topic) (
            increase(vltava_share_group_records_total{event=~"rejected|delivery-limit|expired"}[15m]) > 0
            or (vltava_share_group_records_total{event=~"rejected|delivery-limit|expired"}
              unless last_over_time(vltava_share_group_records_total[1h] offset 15m))
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Jobs of group {{ $labels.group }} from {{ $labels.topic }} have failed permanently"
          description: >-
            Records were rejected, expired or ran out of attempts. Inspect them with `vltava dead-letters list`, fix the
            cause, and redrive them before retention deletes them. A group without a dead-letter topic skips them.

      - alert: VltavaDeadLettersBlocked
        expr: sum by (cluster, group, topic) (vltava_share_group_records{state="given-up"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} cannot write {{ $value }} dead letters"
          description: >-
            The partition stops when they fill `share.partition.max.record.locks`. `vltava cluster health` shows the
            cause. See "Queues and dead letters" in docs/operating/troubleshooting.md.

      - alert: VltavaDeadLettersUnhandled
        expr: >-
          sum by (cluster, group, topic) (vltava_dead_letters_open) > 0
          and max by (cluster, group, topic) (vltava_dead_letters_oldest_seconds) > 86400
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has {{ $value }} open dead letters, and the oldest is over a day old"
          description: >-
            Inspect them with `vltava dead-letters list`, and then redrive or discard them.

      - alert: VltavaDeadLettersExpiring
        expr: max by (cluster, group, topic) (vltava_dead_letters_expiring) > 0
        labels: {severity: warning}
        annotations:
          summary: "Open dead letters of group {{ $labels.group }} can soon be deleted from {{ $labels.topic }}"
          description: >-
            Redrive or discard them, or extend the topic's retention. `vltava cluster health` names the config that
            deletes them.

      - alert: VltavaScheduledDeliveryLate
        expr: max by (cluster, topic) (vltava_schedule_overdue_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled records in {{ $labels.topic }} are {{ $value | humanizeDuration }} overdue"
          description: >-
            `vltava topics describe` shows what blocks them. See "Scheduled delivery" in
            docs/operating/troubleshooting.md.

      - alert: VltavaScheduledRecordsRefused
        expr: sum by (cluster, topic) (vltava_schedule_refused_records) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The target of {{ $labels.topic }} rejects {{ $value }} scheduled records"
          description: >-
            They are too large, or lack a key for a compacted target. They are retried when you change the target's
            configs or `deliver.to`.

  - name: vltava-remote-storage
    rules:
      - alert: VltavaRemoteStoreRejected
        expr: vltava_remote_store_rejected == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot confirm that the remote store belongs to this cluster"
          description: >-
            Uploads have stopped and old records are unreadable. The store may be unmounted, rolled back or misconfigured.
            Run `vltava store check`, and see docs/operating/store-recovery.md.

      - alert: VltavaRemoteStoreErrors
        expr: rate(vltava_remote_request_errors_total[5m]) / rate(vltava_remote_requests_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of {{ $labels.kind }} requests to the store fail"
          description: >-
            Records accumulate on local disks, and old records may be unreadable. `vltava cluster health` shows the
            error. See "Tiered storage" in docs/operating/troubleshooting.md.

      # Three segments of the default size. Exclude topics that delay or disable uploads on purpose.
      - alert: VltavaRemoteUploadsBehind
        expr: max by (cluster, topic) (vltava_remote_unsaved_bytes) > 3 * 1024 ^ 3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A partition of {{ $labels.topic }} has {{ $value | humanize1024 }}B awaiting upload"
          description: >-
            Check `vltava cluster health`, the bandwidth to the store, and
            `remote.log.manager.copy.max.bytes.per.second`.

      # A healthy topic can wait for `segment.ms` or `local.retention.ms`, seven days by default. Lower this to match yours.
      - alert: VltavaRemoteRecordsUnsaved
        expr: max by (cluster, topic) (vltava_remote_unsaved_age_seconds) > 8 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Records in {{ $labels.topic }} have been awaiting upload for {{ $value | humanizeDuration }}"
          description: >-
            A restore from the store would lack them. See "Tiered storage" in docs/operating/troubleshooting.md.

      # Keep this well above `remote.log.catalog.interval.ms`.
      - alert: VltavaRemoteCatalogStale
        expr: max by (cluster) (vltava_remote_catalog_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The catalog in the remote store is {{ $value | humanizeDuration }} out of date"
          description: >-
            A restore from the store would use old topics, ACLs and group offsets. `vltava cluster health` shows the
            error.

      - alert: VltavaMirrorProblem
        expr: max by (cluster, mirror, kind) (vltava_mirror_problems{kind!="late-writes"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has a problem: {{ $labels.kind }}"
          description: >-
            `vltava mirror status` shows the cause. See "Health" in docs/reference/mirror-commands.md.

      # Set this to your recovery point objective.
      - alert: VltavaMirrorLag
        expr: max by (cluster, mirror) (vltava_mirror_lag_seconds) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind"
          description: >-
            A failover would lose these records. `vltava mirror status` shows the topics and open transactions.

      - alert: VltavaMirrorLateWrites
        expr: max by (cluster, mirror) (vltava_mirror_problems{kind="late-writes"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has records beyond the cutover"
          description: >-
            They are not in this cluster. Stop the source's producers. `vltava mirror status` shows the offsets.

      - alert: VltavaSeriesHidden
        expr: max by (cluster) (vltava_hidden_series) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus may not describe all topics and groups"
          description: >-
            Their series are left out, so their alerts cannot fire. Allow its user `describe` on all topics and groups.

      # For daily backups. Your backup job exports this metric: see "Alert on backups" in docs/operating/alerts.md.
      - alert: VltavaBackupOverdue
        expr: time() - max by (cluster) (last_over_time(vltava_backup_last_success_timestamp_seconds[7d])) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last successful backup is {{ $value | humanizeDuration }} old"
          description: >-
            Check the log of the backup job and `vltava backup list`. See "Backups" in
            docs/operating/troubleshooting.md.
