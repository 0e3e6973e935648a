# Alerts for a cluster of Vltava. `critical`: clients are refused, or data has fewer copies than it may; look at once.
# `warning`: it will come to that, or something does not get its work done; look today.
#
# A threshold that depends on your work has a comment. vltava-alerts.test.yml has a test of each alert:
#   promtool test rules vltava-alerts.test.yml
groups:
  # Controllers all show the whole cluster. What the active one says counts.
  - name: vltava-cluster
    rules:
      - alert: VltavaNoActiveController
        expr: sum by (cluster) (vltava_controller_active) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Active controllers: {{ $value }} instead of 1"
          description: >-
            Without an active controller leaders go on serving, but none is replaced when it fails, and nothing can be
            created or changed. `vltava quorum describe` shows which controllers do not answer: start them. If all of
            them run, their logs say why they do not reach each other.

      - alert: VltavaPartitionsWithoutLeader
        expr: max by (cluster) (vltava_controller_leaderless_partitions * vltava_controller_active) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions without a leader, which nobody can write or read: {{ $value }}"
          description: >-
            All replicas that have every acknowledged record are down or damaged. `vltava cluster health` names the
            partitions, `vltava topics describe` their replicas: start these brokers. If none of them comes back, see
            "Damaged replicas" in docs/operating/troubleshooting.md before you give up records.

      - alert: VltavaPartitionsUnderReplicated
        expr: max by (cluster) (vltava_controller_under_replicated_partitions * vltava_controller_active) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partitions with replicas that are not in sync: {{ $value }}"
          description: >-
            One more loss can make them refuse writes. `vltava cluster health` says which broker is missing. If all of
            them run, one does not keep up: look for a slow or full disk, and at its log.

      - alert: VltavaBrokerFenced
        expr: >-
          max by (cluster) (
            (vltava_controller_brokers - vltava_controller_active_brokers) * vltava_controller_active
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Brokers that do not run, or do not reach the active controller: {{ $value }}"
          description: >-
            They lead no partition and count for no acknowledgement. `vltava brokers list` shows which: start them, or
            see why they do not reach the controllers. If a machine is lost, `vltava brokers decommission` gives its
            replicas to others.

      - alert: VltavaMovesStall
        expr: >-
          max by (cluster) (vltava_controller_reassigned_partitions * vltava_controller_active) > 0
          unless sum by (cluster) (increase(vltava_broker_moved_bytes_total[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Partitions that should have other replicas, while nothing is copied: {{ $value }}"
          description: >-
            They keep their old replicas until the new ones are in sync. `vltava topics reassign --list` says what each of
            them waits for: mostly a broker that does not run, or a full disk.

  - name: vltava-nodes
    rules:
      - alert: VltavaNodeDown
        expr: up{job=~"vltava.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not show its metrics"
          description: >-
            The node or its machine does not run: `systemctl status vltava` says why. If it runs, Prometheus is refused:
            its page /targets has the reason, such as a wrong password or certificate.

      - alert: VltavaLogDirectoryFailed
        expr: vltava_broker_failed_directories > 0
        labels: {severity: critical}
        annotations:
          summary: "Failed log directories on {{ $labels.instance }}: {{ $value }}"
          description: >-
            Its replicas are offline, and stay so until the node is restarted. `vltava cluster health` names the
            directory, the node's log the error. Replace the disk: see "Failed disks" in docs/operating/troubleshooting.md.

      - alert: VltavaDiskFull
        expr: increase(vltava_broker_refused_full_disk_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses records, as a disk is full"
          description: >-
            Producers try again until there is room. Shorten `retention.ms` or `retention.bytes`, delete records or
            topics, or enlarge the disk: see "Full disks" in docs/operating/troubleshooting.md.

      # Of a disk that is larger than 1 TB, less is still much.
      - alert: VltavaDiskLow
        expr: vltava_directory_free_bytes / vltava_directory_disk_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the disk of {{ $labels.directory }} left"
          description: >-
            Below `log.dir.free.bytes.min` the broker refuses records. `vltava topics list` shows the largest topics:
            shorten their `retention.ms` or `retention.bytes`, or enlarge the disk.

      # Six hours, and not less of a new node, so that neither a segment that retention deletes nor a first load is a trend.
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
            That is so if it goes on as in the last six hours. `vltava topics list` shows the largest topics. Look for
            one that grows more than usual, for a consumer group that holds back retention, and for other programs on
            that disk.

      - alert: VltavaDiskTooSlow
        expr: >-
          rate(vltava_journal_stalls_total[5m]) > 0
          or rate(vltava_broker_refused_full_queue_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disks of {{ $labels.instance }} do not keep up with what is written"
          description: >-
            Producers wait, and some are refused for a while. If a sync takes much longer than usual, the disk or
            another program on it is the cause. If not, there is more load than this broker can take: add brokers or
            disks.

      - alert: VltavaThreadsStall
        expr: increase(vltava_runtime_stalls_total[15m]) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} let its connections wait {{ $value | humanize }} times in 15 minutes"
          description: >-
            Each time a thread that serves connections was busy for more than 50 ms. Mostly the machine has too little
            processor time: look for other programs, and for time that the hypervisor takes.

      - alert: VltavaFewDescriptors
        expr: process_open_fds{job=~"vltava.*"} / process_max_fds{job=~"vltava.*"} > 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: >-
            Without one left, writes and connections are refused. Raise `LimitNOFILE` of the systemd unit
            (`systemctl edit vltava`) and restart the node.

      - alert: VltavaRetentionOnHold
        expr: vltava_broker_retention_on_hold == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} deletes no records by age"
          description: >-
            It does not know the time for certain, and its disks fill up meanwhile. Compare the clocks of the brokers'
            machines (`timedatectl`); the log says why under `retention by time is on hold`. See "Clocks" in
            docs/operations.md.

      # Nodes warn in their logs from the same day on.
      - alert: VltavaCertificateExpires
        expr: min by (cluster, instance) (vltava_certificate_expiry_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} holds for another {{ $value | humanizeDuration }}"
          description: >-
            From then on clients and other nodes refuse this one. `vltava security renew` makes new certificates: copy
            them over the old ones. Nodes take them up without a restart.

      - alert: VltavaCertificateExpiresNow
        expr: min by (cluster, instance) (vltava_certificate_expiry_seconds) - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} holds for another {{ $value | humanizeDuration }}"
          description: >-
            From then on clients and other nodes refuse this one. `vltava security renew` makes new certificates: copy
            them over the old ones. Nodes take them up without a restart.

      # A few are typing errors.
      - alert: VltavaLoginsRefused
        expr: increase(vltava_refused_logins_total[10m]) > 30
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused {{ $value | humanize }} logins in 10 minutes"
          description: >-
            A program has a wrong password, or somebody guesses. `journalctl -u vltava | grep 'login refused'` shows
            from which address and as which user.

  - name: vltava-data
    rules:
      - alert: VltavaReplicaDamaged
        expr: vltava_broker_damaged_replicas > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "Damaged replicas on {{ $labels.instance }} that are not repaired: {{ $value }}"
          description: >-
            They are copied anew from another replica that has everything, and there is none. Start the other brokers of
            these partitions, which `vltava cluster health` names: see "Damaged replicas" in
            docs/operating/troubleshooting.md.

      - alert: VltavaDamageLeft
        expr: increase(vltava_scrubber_left_total[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found damage in the only replica that is in sync"
          description: >-
            It goes on serving what is intact. Bring another replica back, and the next round of the scrubber repairs
            this one; or restore the file that the node's log names.

      - alert: VltavaReplicasContradict
        expr: increase(vltava_broker_replication_alarms_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found replicas that contradict each other"
          description: >-
            That never happens unless there is a bug, or a disk went back to an older state. Keep the node's directories
            and its log, and report it.

  - name: vltava-clients
    rules:
      # How late a group may be depends on its work. For one with a limit of its own, copy the rule with {group="..."}.
      - alert: VltavaGroupLags
        expr: max by (cluster, group, topic) (vltava_group_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
          description: >-
            Its members are too slow, or none runs: `vltava groups describe` shows them and the partitions that lag.
            Delete the group if nobody needs it any more.

      # Above `transaction.max.timeout.ms`, which is 15 minutes unless it was changed.
      - alert: VltavaTransactionHangs
        expr: max by (cluster) (vltava_transactions_oldest_seconds) > 960
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}"
          description: >-
            Readers of committed records wait for it. `vltava transactions list --open-for 15m` names it,
            `vltava transactions describe` the partitions in which it cannot end: these need a leader and enough in-sync
            replicas.
