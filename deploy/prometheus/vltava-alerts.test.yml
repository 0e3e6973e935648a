# What makes each alert of vltava-alerts.yml fire, and what does not yet:
#   promtool test rules vltava-alerts.test.yml
rule_files: [vltava-alerts.yml]
evaluation_interval: 1m

tests:
  - name: a cluster that is well has no alert
    interval: 1m
    input_series:
      - {series: 'up{job="vltava", instance="a"}', values: "1x120"}
      - {series: 'process_open_fds{job="vltava", instance="a"}', values: "100x120"}
      - {series: 'process_max_fds{job="vltava", instance="a"}', values: "1000x120"}
      - {series: 'vltava_controller_active{instance="a"}', values: "1x120"}
      - {series: 'vltava_controller_active{instance="b"}', values: "0x120"}
      - {series: 'vltava_controller_brokers{instance="a"}', values: "3x120"}
      - {series: 'vltava_controller_active_brokers{instance="a"}', values: "3x120"}
      - {series: 'vltava_controller_leaderless_partitions{instance="a"}', values: "0x120"}
      - {series: 'vltava_controller_under_replicated_partitions{instance="a"}', values: "0x120"}
      - {series: 'vltava_controller_reassigned_partitions{instance="a"}', values: "0x120"}
      - {series: 'vltava_broker_moved_bytes_total{instance="a"}', values: "7x120"}
      - {series: 'vltava_broker_isolated{instance="a"}', values: "0x120"}
      - {series: 'vltava_broker_failed_directories{instance="a"}', values: "0x120"}
      - {series: 'vltava_broker_damaged_replicas{instance="a"}', values: "0x120"}
      - {series: 'vltava_broker_retention_on_hold{instance="a"}', values: "0x120"}
      - {series: 'vltava_broker_refused_full_disk_total{instance="a"}', values: "7x120"}
      - {series: 'vltava_broker_refused_full_queue_total{instance="a"}', values: "7x120"}
      - {series: 'vltava_broker_replication_alarms_total{instance="a"}', values: "0x120"}
      - {series: 'vltava_journal_stalls_total{instance="a"}', values: "7x120"}
      - {series: 'vltava_runtime_stalls_total{instance="a"}', values: "0+0.1x120"}
      - {series: 'vltava_scrubber_left_total{instance="a"}', values: "0x120"}
      - {series: 'vltava_refused_logins_total{instance="a"}', values: "0+1x120"}
      - {series: 'vltava_certificate_expiry_seconds{instance="a", listener="GRPC"}', values: "71280000x120"}
      - {series: 'vltava_directory_free_bytes{instance="a", directory="/d"}', values: "500x120"}
      - {series: 'vltava_directory_disk_bytes{instance="a", directory="/d"}', values: "1000x120"}
      - {series: 'vltava_group_lag_seconds{instance="a", group="g", topic="t", partition="0"}', values: "5x120"}
      - {series: 'vltava_transactions_oldest_seconds{instance="a"}', values: "50x120"}
    promql_expr_test:
      - {eval_time: 2h, expr: ALERTS}

  - name: a node that is gone, and was the active controller until another one took over
    interval: 1m
    input_series:
      - {series: 'up{job="vltava", instance="a"}', values: "1x10 0x20"}
      - {series: 'vltava_controller_active{instance="a"}', values: "1x10 stale"}
      - {series: 'vltava_controller_active{instance="b"}', values: "0x10 1x20"}
    promql_expr_test:
      - {eval_time: 12m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 20m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaNodeDown", alertstate="firing", instance="a", job="vltava", severity="warning"}', value: 1}

  - name: a quorum is lost, and two clusters are two matters
    interval: 1m
    input_series:
      - {series: 'vltava_controller_active{cluster="one", instance="a"}', values: "1x5 0x20"}
      - {series: 'vltava_controller_active{cluster="two", instance="b"}', values: "1x25"}
    promql_expr_test:
      - {eval_time: 6m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaNoActiveController", alertstate="firing", cluster="one", severity="critical"}', value: 1}

  - name: replicas that move, and then do not any more
    interval: 1m
    input_series:
      - {series: 'vltava_controller_active{instance="a"}', values: "1x180"}
      - {series: 'vltava_controller_reassigned_partitions{instance="a"}', values: "0x10 5x170"}
      - {series: 'vltava_broker_moved_bytes_total{instance="a"}', values: "0x180"}
      - {series: 'vltava_broker_moved_bytes_total{instance="b"}', values: "0x10 0+9x80 720x90"}
    promql_expr_test:
      - {eval_time: 90m, expr: ALERTS}
      - {eval_time: 140m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 160m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaMovesStall", alertstate="firing", severity="warning"}', value: 1}

  - name: partitions and brokers count as the active controller sees them
    interval: 1m
    input_series:
      - {series: 'vltava_controller_active{instance="a"}', values: "1x60"}
      - {series: 'vltava_controller_active{instance="b"}', values: "0x60"}
      - {series: 'vltava_controller_leaderless_partitions{instance="a"}', values: "0x30 2x30"}
      - {series: 'vltava_controller_leaderless_partitions{instance="b"}', values: "9x60"}
      - {series: 'vltava_controller_under_replicated_partitions{instance="a"}', values: "0x30 4x30"}
      - {series: 'vltava_controller_under_replicated_partitions{instance="b"}', values: "9x60"}
      - {series: 'vltava_controller_brokers{instance="a"}', values: "3x60"}
      - {series: 'vltava_controller_active_brokers{instance="a"}', values: "3x30 2x30"}
      - {series: 'vltava_controller_brokers{instance="b"}', values: "3x60"}
      - {series: 'vltava_controller_active_brokers{instance="b"}', values: "0x60"}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS}
      - eval_time: 33m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaPartitionsWithoutLeader", alertstate="firing", severity="critical"}', value: 1}
      - eval_time: 45m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaPartitionsWithoutLeader", alertstate="firing", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaPartitionsUnderReplicated", alertstate="firing", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaBrokerFenced", alertstate="firing", severity="warning"}', value: 1}

  - name: partitions that stay in too few racks
    interval: 1m
    input_series:
      - {series: 'vltava_controller_active{instance="a"}', values: "1x60"}
      - {series: 'vltava_controller_under_spread_partitions{instance="a"}', values: "0x10 4x50"}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 45m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaPartitionsUnderSpread", alertstate="firing", severity="warning"}', value: 1}

  - name: a broker that is isolated briefly, and then for longer
    interval: 1m
    input_series:
      - {series: 'vltava_broker_isolated{instance="a"}', values: "0 1 0 1 1 1 0"}
    promql_expr_test:
      - {eval_time: 1m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 5m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaBrokerIsolated", alertstate="firing", instance="a", severity="critical"}', value: 1}
      - {eval_time: 6m, expr: 'ALERTS{alertstate="firing"}'}

  - name: a schema registry that fails briefly on one broker, and for longer on another
    interval: 1m
    input_series:
      - {series: 'vltava_schema_registry_stale_seconds{instance="a"}', values: "0+60x20"}
      - {series: 'vltava_schema_registry_requests_total{instance="a", operation="register", status="503"}', values: "0+1x20"}
      - {series: 'vltava_schema_validation_rejected_batches_total{instance="a", reason="invalid"}', values: "0+1x20"}
      - {series: 'vltava_schema_registry_stale_seconds{instance="b"}', values: "0 3 0x18"}
      - {series: 'vltava_schema_registry_requests_total{instance="b", operation="register", status="503"}', values: "0 5x19"}
      - {series: 'vltava_schema_registry_requests_total{instance="b", operation="register", status="409"}', values: "0+1x20"}
    promql_expr_test:
      - {eval_time: 1m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 15m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaSchemaRegistryUnavailable", alertstate="firing", instance="a", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaSchemaRegistryErrors", alertstate="firing", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaSchemaValidationRejects", alertstate="firing", instance="a", reason="invalid", severity="warning"}', value: 1}

  - name: a disk that fails
    interval: 1m
    input_series:
      - {series: 'vltava_broker_failed_directories{instance="a"}', values: "0x5 1x5"}
    promql_expr_test:
      - eval_time: 7m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaLogDirectoryFailed", alertstate="firing", instance="a", severity="critical"}', value: 1}

  - name: a disk that fills up, and then is low
    interval: 5m
    input_series:
      # 2% an hour.
      - {series: 'vltava_directory_free_bytes{instance="a", directory="/d"}', values: "6000-17x330"}
      - {series: 'vltava_directory_disk_bytes{instance="a", directory="/d"}', values: "10000x330"}
    promql_expr_test:
      - {eval_time: 9h, expr: ALERTS}
      - eval_time: 16h
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaDiskFillsUp", alertstate="firing", directory="/d", instance="a", severity="warning"}', value: 1}
      - eval_time: 27h
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaDiskFillsUp", alertstate="firing", directory="/d", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaDiskLow", alertstate="firing", directory="/d", instance="a", severity="warning"}', value: 1}

  - name: a disk that is full refuses records
    interval: 1m
    input_series:
      - {series: 'vltava_broker_refused_full_disk_total{instance="a"}', values: "0x5 90x20"}
    promql_expr_test:
      - eval_time: 7m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaDiskFull", alertstate="firing", instance="a", severity="critical"}', value: 1}
      - {eval_time: 15m, expr: ALERTS}

  - name: a disk that does not keep up, by either sign, and not for a moment only
    interval: 1m
    input_series:
      - {series: 'vltava_journal_stalls_total{instance="a"}', values: "0+2x60"}
      - {series: 'vltava_broker_refused_full_queue_total{instance="b"}', values: "0+2x60"}
      - {series: 'vltava_journal_stalls_total{instance="c"}', values: "0x30 50x30"}
    promql_expr_test:
      - {eval_time: 10m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 50m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaDiskTooSlow", alertstate="firing", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaDiskTooSlow", alertstate="firing", instance="b", severity="warning"}', value: 1}

  - name: compaction that falls behind on one broker, and keeps up on another
    interval: 1m
    input_series:
      - {series: 'vltava_compaction_delay_seconds{instance="a"}', values: "0+60x60"}
      - {series: 'vltava_compaction_delay_seconds{instance="b"}', values: "0+60x29 0+60x29"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 50m
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaCompactionBehind", alertstate="firing", instance="a", severity="warning"}', value: 1}

  - name: a machine with too little processor time, and one with too few descriptors
    interval: 1m
    input_series:
      - {series: 'vltava_runtime_stalls_total{instance="a"}', values: "0+5x60"}
      - {series: 'process_open_fds{job="vltava", instance="b"}', values: "800x60"}
      - {series: 'process_max_fds{job="vltava", instance="b"}', values: "1000x60"}
      - {series: 'process_open_fds{job="other", instance="b"}', values: "1000x60"}
      - {series: 'process_max_fds{job="other", instance="b"}', values: "1000x60"}
    promql_expr_test:
      - eval_time: 50m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaThreadsStall", alertstate="firing", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaFewDescriptors", alertstate="firing", instance="b", job="vltava", severity="warning"}', value: 1}

  - name: an uncertain time matters when it lasts
    interval: 1m
    input_series:
      - {series: 'vltava_broker_retention_on_hold{instance="a"}', values: "1x90"}
    promql_expr_test:
      - {eval_time: 50m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 70m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaRetentionOnHold", alertstate="firing", instance="a", severity="warning"}', value: 1}

  # The tests begin with the year 1970. These certificates end an hour after the 14th and the 2nd day.
  - name: a certificate that expires
    interval: 1m
    input_series:
      - {series: 'vltava_certificate_expiry_seconds{instance="a", listener="GRPC"}', values: "1213200x120"}
      - {series: 'vltava_certificate_expiry_seconds{instance="a", listener="HTTP"}', values: "1213200x120"}
      - {series: 'vltava_certificate_expiry_seconds{instance="b", listener="GRPC"}', values: "176400x120"}
    promql_expr_test:
      - eval_time: 50m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaCertificateExpires", alertstate="firing", instance="b", severity="warning"}', value: 1}
      - eval_time: 70m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaCertificateExpires", alertstate="firing", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaCertificateExpires", alertstate="firing", instance="b", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaCertificateExpiresNow", alertstate="firing", instance="b", severity="critical"}', value: 1}

  - name: passwords that are guessed
    interval: 1m
    input_series:
      - {series: 'vltava_refused_logins_total{instance="a"}', values: "0+10x30"}
    promql_expr_test:
      - eval_time: 15m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaLoginsRefused", alertstate="firing", instance="a", severity="warning"}', value: 1}

  - name: damage that stays, and replicas that contradict each other
    interval: 1m
    input_series:
      - {series: 'vltava_broker_damaged_replicas{instance="a"}', values: "1x30 0x60"}
      - {series: 'vltava_broker_damaged_replicas{instance="b"}', values: "1x90"}
      - {series: 'vltava_scrubber_left_total{instance="c"}', values: "0x30 1x60"}
      - {series: 'vltava_broker_replication_alarms_total{instance="d"}', values: "0x60 1x30"}
    promql_expr_test:
      - eval_time: 80m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaReplicaDamaged", alertstate="firing", instance="b", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaDamageLeft", alertstate="firing", instance="c", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaReplicasContradict", alertstate="firing", instance="d", severity="critical"}', value: 1}

  - name: a group that falls behind in one partition, and a transaction that does not end
    interval: 1m
    input_series:
      - {series: 'vltava_group_lag_seconds{instance="a", group="billing", topic="orders", partition="0"}', values: "0x60"}
      - {series: 'vltava_group_lag_seconds{instance="a", group="billing", topic="orders", partition="1"}', values: "0+60x60"}
      - {series: 'vltava_transactions_oldest_seconds{instance="b"}', values: "0+60x60"}
    promql_expr_test:
      - {eval_time: 12m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 30m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaGroupLags", alertstate="firing", group="billing", severity="warning", topic="orders"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaTransactionHangs", alertstate="firing", severity="warning"}', value: 1}

  - name: permanent job failures alert, even in a new series, but retries do not
    interval: 1m
    input_series:
      - {series: 'vltava_share_group_records_total{group="old", event="delivery-limit"}', values: "0x20 1x40"}
      - {series: 'vltava_share_group_records_total{group="new", event="rejected"}', values: "_x20 1x40"}
      - {series: 'vltava_share_group_records_total{group="retries", event="released"}', values: "0+5x60"}
      - {series: 'vltava_share_group_records{group="blocked", state="given-up"}', values: "0x15 3x20 0x25"}
      - {series: 'vltava_share_group_records{group="retries", state="delayed"}', values: "9x60"}
    promql_expr_test:
      - {eval_time: 18m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 30m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaJobsFailing", alertstate="firing", severity="warning", group="old"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaJobsFailing", alertstate="firing", severity="warning", group="new"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaDeadLettersBlocked", alertstate="firing", severity="warning", group="blocked"}', value: 1}
      - {eval_time: 50m, expr: ALERTS}

  - name: old or expiring dead letters alert until they are handled
    interval: 1m
    input_series:
      - {series: 'vltava_dead_letters_open{group="old"}', values: "3x20 0x10"}
      - {series: 'vltava_dead_letters_oldest_seconds{group="old"}', values: "86000+60x20 0x10"}
      - {series: 'vltava_dead_letters_open{group="recent"}', values: "5x30"}
      - {series: 'vltava_dead_letters_oldest_seconds{group="recent"}', values: "0+60x30"}
      - {series: 'vltava_dead_letters_expiring{group="recent"}', values: "0x10 1x10 0x10"}
    promql_expr_test:
      - {eval_time: 5m, expr: ALERTS}
      - eval_time: 15m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaDeadLettersUnhandled", alertstate="firing", severity="warning", group="old"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaDeadLettersExpiring", alertstate="firing", severity="warning", group="recent"}', value: 1}
      - {eval_time: 28m, expr: ALERTS}

  - name: scheduled records are late or rejected
    interval: 1m
    input_series:
      - {series: 'vltava_schedule_overdue_seconds{topic="late"}', values: "0+60x20"}
      - {series: 'vltava_schedule_overdue_seconds{topic="busy"}', values: "2x20"}
      - {series: 'vltava_schedule_refused_records{topic="large"}', values: "0 2x20"}
    promql_expr_test:
      - {eval_time: 4m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 15m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaScheduledDeliveryLate", alertstate="firing", severity="warning", topic="late"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaScheduledRecordsRefused", alertstate="firing", severity="warning", topic="large"}', value: 1}

  - name: the store fails, while rare errors and a partly filled segment are normal
    interval: 1m
    input_series:
      - {series: 'vltava_remote_requests_total{kind="put"}', values: "0+10x60"}
      - {series: 'vltava_remote_request_errors_total{kind="put"}', values: "0+10x60"}
      - {series: 'vltava_remote_requests_total{kind="get"}', values: "0+100x60"}
      - {series: 'vltava_remote_request_errors_total{kind="get"}', values: "0+1x60"}
      - {series: 'vltava_remote_unsaved_bytes{topic="stuck"}', values: "4000000000x60"}
      - {series: 'vltava_remote_unsaved_bytes{topic="quiet"}', values: "1000000000x60"}
      - {series: 'vltava_remote_unsaved_age_seconds{topic="stuck"}', values: "700000x60"}
      - {series: 'vltava_remote_unsaved_age_seconds{topic="quiet"}', values: "600000x60"}
      - {series: 'vltava_remote_catalog_age_seconds{cluster="main"}', values: "0+60x60"}
    promql_expr_test:
      - {eval_time: 8m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 45m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaRemoteStoreErrors", alertstate="firing", severity="warning", kind="put"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaRemoteUploadsBehind", alertstate="firing", severity="warning", topic="stuck"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaRemoteRecordsUnsaved", alertstate="firing", severity="warning", topic="stuck"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaRemoteCatalogStale", alertstate="firing", severity="warning", cluster="main"}', value: 1}

  - name: a rejected store alerts unless it recovers quickly
    interval: 1m
    input_series:
      - {series: 'vltava_remote_store_rejected{instance="a"}', values: "1x10"}
      - {series: 'vltava_remote_store_rejected{instance="b"}', values: "0x7 1 0"}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaRemoteStoreRejected", alertstate="firing", instance="a", severity="critical"}', value: 1}

  - name: mirrors alert on lasting problems and lag, and at once on late writes
    interval: 1m
    input_series:
      - {series: 'vltava_mirror_problems{mirror="down", kind="stalled"}', values: "1x20"}
      - {series: 'vltava_mirror_problems{mirror="brief", kind="stalled"}', values: "0x18 1 1"}
      - {series: 'vltava_mirror_problems{mirror="promoted", kind="late-writes"}', values: "0x19 1"}
      - {series: 'vltava_mirror_lag_seconds{mirror="slow"}', values: "400x20"}
      - {series: 'vltava_mirror_lag_seconds{mirror="brief"}', values: "2x20"}
    promql_expr_test:
      - eval_time: 20m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaMirrorProblem", alertstate="firing", severity="warning", mirror="down", kind="stalled"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaMirrorLag", alertstate="firing", severity="warning", mirror="slow"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaMirrorLateWrites", alertstate="firing", severity="critical", mirror="promoted"}', value: 1}

  - name: a backup is overdue although its exporter has disappeared
    interval: 1h
    input_series:
      - {series: 'vltava_backup_last_success_timestamp_seconds{cluster="missed"}', values: "0x3 stale"}
      - {series: 'vltava_backup_last_success_timestamp_seconds{cluster="daily"}', values: "0x23 86400x6"}
    promql_expr_test:
      - {eval_time: 25h, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 27h
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaBackupOverdue", alertstate="firing", severity="warning", cluster="missed"}', value: 1}

  - name: a blocked repair alerts across a controller failover, and advice or a delay does not
    interval: 1m
    input_series:
      - {series: 'vltava_healing_repairs{instance="a", kind="lost-broker", state="needs-approval"}', values: "1x6 stale"}
      - {series: 'vltava_healing_repairs{instance="b", kind="lost-broker", state="needs-approval"}', values: "_x7 1x13"}
      - {series: 'vltava_healing_repairs{instance="b", kind="lost-broker", state="delayed"}', values: "1x20"}
      - {series: 'vltava_healing_repairs{instance="b", kind="rack-spread", state="advised"}', values: "1x20"}
      - {series: 'vltava_healing_repairs{instance="b", kind="full-disk", state="no-capacity"}', values: "0x20"}
    promql_expr_test:
      - {eval_time: 9m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 12m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaHealingBlocked", alertstate="firing", severity="warning", kind="lost-broker", state="needs-approval"}', value: 1}

  - name: a running repair alerts only when its remaining bytes stop falling
    interval: 1m
    input_series:
      - {series: 'vltava_healing_repairs{kind="full-disk", state="running"}', values: "1x180"}
      - {series: 'vltava_healing_remaining_bytes{kind="full-disk"}', values: "1000-10x90 100x90"}
    promql_expr_test:
      - {eval_time: 110m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 170m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaHealingStalled", alertstate="firing", severity="warning", kind="full-disk"}', value: 1}

  - name: a repair that never starts alerts, unless it is one that yields to others
    interval: 1m
    input_series:
      - {series: 'vltava_healing_repairs{kind="full-disk", state="preparing"}', values: "1x60"}
      - {series: 'vltava_healing_repairs{kind="rack-spread", state="preparing"}', values: "1x60"}
    promql_expr_test:
      - eval_time: 50m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaHealingStalled", alertstate="firing", severity="warning", kind="full-disk"}', value: 1}

  - name: omitted lag and a limit that is four fifths full alert
    interval: 1m
    input_series:
      - {series: 'vltava_group_lag_left_out{instance="a"}', values: "0x10 50x30"}
      - {series: 'vltava_limit_used_entries{instance="a", limit="transactional-ids"}', values: "79x10 80x30"}
      - {series: 'vltava_limit_max_entries{instance="a", limit="transactional-ids"}', values: "100x40"}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS}
      - eval_time: 30m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaGroupLagOmitted", alertstate="firing", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="VltavaLimitNearlyReached", alertstate="firing", instance="a", limit="transactional-ids", severity="warning"}', value: 1}

  - name: series that Prometheus may not see alert
    interval: 1m
    input_series:
      - {series: 'vltava_hidden_series{instance="a"}', values: "0x10 4x30"}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS}
      - eval_time: 30m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="VltavaSeriesHidden", alertstate="firing", severity="warning"}', value: 1}
