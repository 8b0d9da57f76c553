# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster that evicts keys gives no alerts
    interval: 1m
    input_series:
      - {series: 'up{job="hoard", instance="a:8379"}', values: '1x120'}
      - {series: 'hoard_cluster_ready{job="hoard", instance="a:8379"}', values: '1x120'}
      - {series: 'hoard_members{job="hoard", instance="a:8379"}', values: '3x120'}
      - {series: 'hoard_replicas{job="hoard", instance="a:8379"}', values: '3x120'}
      - {series: 'hoard_partitions_unavailable{job="hoard", instance="a:8379"}', values: '0x120'}
      - {series: 'hoard_errors_total{job="hoard", instance="a:8379", error="MOVED"}', values: '0+100x120'}
      - {series: 'hoard_errors_total{job="hoard", instance="a:8379", error="OOM"}', values: '5x120'}
      - {series: 'hoard_memory_used_bytes{job="hoard", instance="a:8379"}', values: '1000x120'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="a:8379"}', values: '1000x120'}
      - {series: 'hoard_eviction_enabled{job="hoard", instance="a:8379"}', values: '1x120'}
      - {series: 'hoard_partitions_recovered_total{job="hoard", instance="a:8379"}', values: '1x120'}
      - {series: 'hoard_uptime_seconds{job="hoard", instance="a:8379"}', values: '4000+60x120'}
      - {series: 'hoard_slow{job="hoard", instance="a:8379"}', values: '0x120'}
      - {series: 'hoard_queue_oldest_seconds{job="hoard", instance="a:8379", queue="likes"}', values: '2x120'}
      - {series: 'hoard_queue_dead_letters{job="hoard", instance="a:8379", queue="likes"}', values: '0x120'}
      - {series: 'up{job="node-exporter", instance="a:9100"}', values: '0x120'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 2h, exp_samples: []}

  # After 10 minutes, one of three nodes fails. Its partitions get new leaders, with some unknown outcomes.
  - name: a failed node does not page anyone
    interval: 1m
    input_series:
      - {series: 'up{job="hoard", instance="a:8379"}', values: '1x60'}
      - {series: 'up{job="hoard", instance="b:8379"}', values: '1x10 0x50'}
      - {series: 'hoard_cluster_ready{job="hoard", instance="a:8379"}', values: '1x10 0 1x49'}
      - {series: 'hoard_members{job="hoard", instance="a:8379"}', values: '3x10 2x50'}
      - {series: 'hoard_replicas{job="hoard", instance="a:8379"}', values: '3x60'}
      - {series: 'hoard_errors_total{job="hoard", instance="a:8379", error="INDOUBT"}', values: '0x10 40x50'}
    promql_expr_test:
      - expr: sum by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoardNodeDown", instance="b:8379", severity="warning"}', value: 1}
      - expr: sum by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoardNodeDown", instance="b:8379", severity="warning"}', value: 1}
          - {labels: '{alertname="HoardRedundancyReduced", instance="a:8379", severity="warning"}', value: 1}
    alert_rule_test:
      - eval_time: 20m
        alertname: HoardNodeDown
        exp_alerts:
          - exp_labels: {job: hoard, instance: 'b:8379', severity: warning}
            exp_annotations:
              summary: b:8379 does not answer
              description: >-
                The other nodes serve its keys. Start it again with the same settings (systemctl start hoard). If it was
                removed for good, remove it from the targets of Prometheus.

  - name: a fork pages, unless one side exits
    interval: 1m
    input_series:
      - {series: 'hoard_forks{job="hoard", instance="a:8379"}', values: '0x5 1x10'}
      - {series: 'hoard_forks{job="hoard", instance="b:8379"}', values: '0x9 1 0x5'}
    promql_expr_test:
      - expr: sum by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HoardTwoHistories", instance="a:8379", severity="critical"}', value: 1}

  - name: an incomplete cluster is reported
    interval: 1m
    input_series:
      - {series: 'hoard_cluster_ready{job="hoard", instance="a:8379"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 14m, exp_samples: []}
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{alertname="HoardRedundancyReduced"}', value: 1}]

  - name: if all nodes are down, there is one alert
    interval: 1m
    input_series:
      - {series: 'up{job="hoard", instance="a:8379"}', values: '1x10 0x20'}
      - {series: 'up{job="hoard", instance="b:8379"}', values: '1x10 0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="HoardDown", alertstate="firing", job="hoard", severity="critical"}', value: 1}

  - name: an outage of a partition is reported, an election is not
    interval: 15s
    input_series:
      - {series: 'hoard_partitions_unavailable{job="hoard", instance="a:8379"}', values: '0x20 2x20'}
      - {series: 'hoard_partitions_unavailable{job="hoard", instance="b:8379"}', values: '0x19 2 0x20'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m, exp_samples: []}
    alert_rule_test:
      - eval_time: 8m
        alertname: HoardKeysUnavailable
        exp_alerts:
          - exp_labels: {job: hoard, instance: 'a:8379', severity: critical}
            exp_annotations:
              summary: a:8379 cannot reach 2 partitions
              description: >-
                Reads and writes of their keys fail with CLUSTERDOWN. If only this node reports it, the node is cut off:
                check its network. Otherwise too many nodes are missing: start them again. To see which, run: hoard
                recover --http a:8379

  - name: rejected writes and clients, and repeated unknown outcomes
    interval: 1m
    input_series:
      - {series: 'hoard_errors_total{job="hoard", instance="a:8379", error="NOREPLICAS"}', values: '0x10 0+5x20'}
      - {series: 'hoard_errors_total{job="hoard", instance="b:8379", error="OOM"}', values: '0x10 0+5x20'}
      - {series: 'hoard_errors_total{job="hoard", instance="c:8379", error="INDOUBT"}', values: '0x10 0+5x20'}
      - {series: 'hoard_clients_rejected_total{job="hoard", instance="d:8379"}', values: '0x10 0+5x20'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 10m, exp_samples: []}
      - expr: sum by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="HoardTooFewReplicas", instance="a:8379", severity="critical"}', value: 1}
          - {labels: '{alertname="HoardMemoryFull", instance="b:8379", severity="critical"}', value: 1}
          - {labels: '{alertname="HoardClientsRejected", instance="d:8379", severity="critical"}', value: 1}
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing", severity="warning"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="HoardWritesInDoubt", instance="c:8379"}', value: 1}

  - name: memory is nearly full, a node is slow
    interval: 1m
    input_series:
      - {series: 'hoard_memory_used_bytes{job="hoard", instance="a:8379"}', values: '4080218931x20'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="a:8379"}', values: '4294967296x20'}
      - {series: 'hoard_eviction_enabled{job="hoard", instance="a:8379"}', values: '0x20'}
      # Without a limit.
      - {series: 'hoard_memory_used_bytes{job="hoard", instance="b:8379"}', values: '4080218931x20'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="b:8379"}', values: '0x20'}
      - {series: 'hoard_eviction_enabled{job="hoard", instance="b:8379"}', values: '0x20'}
      - {series: 'hoard_slow{job="hoard", instance="b:8379"}', values: '1x20'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="HoardMemoryNearlyFull", instance="a:8379"}', value: 1}
          - {labels: '{alertname="HoardNodeSlow", instance="b:8379"}', value: 1}
    alert_rule_test:
      - eval_time: 15m
        alertname: HoardMemoryNearlyFull
        exp_alerts:
          - exp_labels: {job: hoard, instance: 'a:8379', severity: warning}
            exp_annotations:
              summary: a:8379 uses more than 90 % of its memory
              description: >-
                At 100 %, writes fail, because the policy is noeviction. It has 3.8GiB of keys and values. Add a node,
                or raise maxmemory.

  - name: protected databases are reported before they fill a node
    interval: 1m
    input_series:
      - {series: 'hoard_memory_protected_bytes{job="hoard", instance="a:8379"}', values: '850x10'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="a:8379"}', values: '1000x10'}
      - {series: 'hoard_memory_protected_bytes{job="hoard", instance="b:8379"}', values: '750x10'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="b:8379"}', values: '1000x10'}
      - {series: 'hoard_memory_protected_bytes{job="hoard", instance="c:8379"}', values: '850x10'}
      - {series: 'hoard_memory_max_bytes{job="hoard", instance="c:8379"}', values: '0x10'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="HoardProtectedDataNearlyFull", instance="a:8379"}', value: 1}

  - name: recovered partitions are reported for an hour, also if the process has just started
    interval: 1m
    input_series:
      - {series: 'hoard_partitions_recovered_total{job="hoard", instance="a:8379"}', values: '0x10 3x100'}
      - {series: 'hoard_uptime_seconds{job="hoard", instance="a:8379"}', values: '90000+60x110'}
      - {series: 'hoard_partitions_recovered_total{job="hoard", instance="b:8379"}', values: '_x10 3x100'}
      - {series: 'hoard_uptime_seconds{job="hoard", instance="b:8379"}', values: '_x10 5+60x100'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="HoardWritesLost", instance="a:8379"}', value: 1}
          - {labels: '{alertname="HoardWritesLost", instance="b:8379"}', value: 1}
      - {expr: 'count(ALERTS)', eval_time: 100m, exp_samples: []}

  - name: a database does not accept writes
    interval: 1m
    input_series:
      - {series: 'hoard_queue_oldest_seconds{job="hoard", instance="a:8379", queue="likes"}', values: '0+60x20'}
      - {series: 'hoard_queue_oldest_seconds{job="hoard", instance="b:8379", queue="likes"}', values: '0x20'}
      - {series: 'hoard_queue_dead_letters{job="hoard", instance="a:8379", queue="likes"}', values: '2x20'}
      - {series: 'hoard_queue_dead_letters{job="hoard", instance="b:8379", queue="likes"}', values: '1x20'}
    promql_expr_test:
      - expr: sum by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="HoardDatabaseWritesDelayed", queue="likes"}', value: 1}
          - {labels: '{alertname="HoardDatabaseWritesRejected", queue="likes"}', value: 1}
    alert_rule_test:
      - eval_time: 15m
        alertname: HoardDatabaseWritesRejected
        exp_alerts:
          - exp_labels: {job: hoard, queue: likes, severity: warning}
            exp_annotations:
              summary: The database rejected 3 rows of queue likes
              description: >-
                They are kept, but not written until they are retried or deleted. For the errors, run: hoard queues
                dead-letters likes --http HOST:8379

  # a renews its certificate, with one failed reload. b gets a wrong key. That of c expires after 10 minutes.
  - name: certificates expire unless they are renewed
    interval: 1m
    input_series:
      - {series: 'hoard_tls_certificate_expiry_timestamp_seconds{job="hoard", instance="a"}', values: '90000x9 7776000x20'}
      - {series: 'hoard_tls_reload_failures_total{job="hoard", instance="a"}', values: '0x9 1x20'}
      - {series: 'hoard_tls_certificate_expiry_timestamp_seconds{job="hoard", instance="b"}', values: '90000x30'}
      - {series: 'hoard_tls_reload_failures_total{job="hoard", instance="b"}', values: '0+6x30'}
      - {series: 'hoard_tls_certificate_expiry_timestamp_seconds{job="hoard", instance="c"}', values: '600x9 stale'}
      - {series: 'up{job="hoard", instance="c"}', values: '1x9 0x20'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"HoardCertificate.*"})
        eval_time: 12m
        exp_samples: &certificate_alerts
          - {labels: '{alertname="HoardCertificateExpiresSoon", instance="b"}', value: 1}
          - {labels: '{alertname="HoardCertificateReloadFails", instance="b"}', value: 1}
          - {labels: '{alertname="HoardCertificateExpired", instance="c"}', value: 1}
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"HoardCertificate.*"})
        eval_time: 30m
        exp_samples: *certificate_alerts

  # a is healthy in the mode snapshot. b has every fault. c only forwards writes.
  - name: disks that are full, slow or faulty
    interval: 1m
    input_series:
      - {series: 'hoard_persistence_mode{job="hoard", instance="a", mode="everysec"}', values: '0x20'}
      - {series: 'hoard_disk_lag_seconds{job="hoard", instance="a"}', values: '50x20'}
      - {series: 'hoard_disk_free_bytes{job="hoard", instance="a"}', values: '50x20'}
      - {series: 'hoard_disk_size_bytes{job="hoard", instance="a"}', values: '100x20'}
      - {series: 'hoard_disk_errors_total{job="hoard", instance="a"}', values: '3+0x20'}
      - {series: 'hoard_disk_damaged_files{job="hoard", instance="a"}', values: '0 0x19'}
      - {series: 'hoard_disk_rejecting_partitions{job="hoard", instance="a"}', values: '0x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="a", le="0.25"}', values: '0+60x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="a", le="1"}', values: '0+60x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="a", le="+Inf"}', values: '0+60x20'}
      - {series: 'hoard_persistence_mode{job="hoard", instance="b", mode="everysec"}', values: '1x20'}
      - {series: 'hoard_disk_lag_seconds{job="hoard", instance="b"}', values: '50x20'}
      - {series: 'hoard_disk_free_bytes{job="hoard", instance="b"}', values: '10x20'}
      - {series: 'hoard_disk_size_bytes{job="hoard", instance="b"}', values: '100x20'}
      - {series: 'hoard_disk_errors_total{job="hoard", instance="b"}', values: '3+1x20'}
      - {series: 'hoard_disk_damaged_files{job="hoard", instance="b"}', values: '1 0x19'}
      - {series: 'hoard_disk_rejecting_partitions{job="hoard", instance="b"}', values: '1x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="b", le="0.25"}', values: '0+30x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="b", le="1"}', values: '0+60x20'}
      - {series: 'hoard_disk_sync_duration_seconds_bucket{job="hoard", instance="b", le="+Inf"}', values: '0+60x20'}
      - {series: 'hoard_dump_failed{job="hoard", instance="a"}', values: '1 0x19'}
      - {series: 'hoard_dump_failed{job="hoard", instance="b"}', values: '1x20'}
      - {series: 'hoard_errors_total{job="hoard", instance="c", error="MISCONF"}', values: '0+9x20'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoardDisksRejectWrites", instance="c"}', value: 1}
          - {labels: '{alertname="HoardDisksRejectWrites", instance="b"}', value: 1}
          - {labels: '{alertname="HoardDiskNearlyFull", instance="b"}', value: 1}
          - {labels: '{alertname="HoardDiskSlow", instance="b"}', value: 1}
          - {labels: '{alertname="HoardDiskBehind", instance="b"}', value: 1}
          - {labels: '{alertname="HoardDiskErrors", instance="b"}', value: 1}
          - {labels: '{alertname="HoardDumpFailed", instance="b"}', value: 1}
          - {labels: '{alertname="HoardFilesDamaged", instance="b"}', value: 1}

  # A backup is due at second 60. That of `busy` starts again whenever one has ended. `foreign` is no cluster.
  - name: backups that fail, have never worked, or do not start
    interval: 1m
    input_series:
      - {series: 'up{job="hoard/a/good"}', values: '1x180'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="good-backup"}', values: '60x180'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="good-backup"}', values: '0x30 1800x149'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="a", cronjob="good-backup"}', values: '86460x180'}
      - {series: 'up{job="hoard/a/busy"}', values: '1x180'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="busy-backup"}', values: '60+60x180'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="busy-backup"}', values: '0+60x180'}
      - {series: 'up{job="hoard/a/fails"}', values: '1x180'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="fails-backup"}', values: '60x180'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="fails-backup"}', values: '0x180'}
      - {series: 'up{job="hoard/a/never"}', values: '1x180'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="never-backup"}', values: '60x180'}
      - {series: 'up{job="hoard/a/blocked"}', values: '1x180'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="a", cronjob="blocked-backup"}', values: '60x180'}
      - {series: 'up{job="hoard/a/new"}', values: '1x180'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="a", cronjob="new-backup"}', values: '86460x180'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="foreign-backup"}', values: '60x180'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 1h, exp_samples: []}
      - expr: sum by (alertname, cronjob) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="HoardBackupMissing", cronjob="fails-backup"}', value: 1}
          - {labels: '{alertname="HoardBackupMissing", cronjob="never-backup"}', value: 1}
          - {labels: '{alertname="HoardBackupMissing", cronjob="blocked-backup"}', value: 1}

  - name: outboxes that lag, or lose their relay or their triggers
    interval: 1m
    input_series:
      - {series: 'scatterhoard_outbox_lag_seconds{outbox="good", instance="a"}', values: '0x8 90 0x11'}
      - {series: 'scatterhoard_outbox_lag_seconds{outbox="good", instance="cut-off"}', values: '0+60x20'}
      - {series: 'scatterhoard_outbox_lag_seconds{outbox="good", instance="replaced"}', values: '0x2 stale'}
      - {series: 'scatterhoard_outbox_installed{outbox="good"}', values: '1x20'}
      - {series: 'scatterhoard_outbox_lag_seconds{outbox="slow"}', values: '0x10 60+60x9'}
      - {series: 'scatterhoard_outbox_lag_seconds{outbox="dead"}', values: '0x10 stale'}
      - {series: 'scatterhoard_outbox_resets_omitted_total{outbox="good"}', values: '0x20'}
      - {series: 'scatterhoard_outbox_resets_omitted_total{outbox="migrated"}', values: '0x10 1x9'}
      - {series: 'scatterhoard_outbox_keys_total{outbox="good"}', values: '0+100x20'}
      - {series: 'scatterhoard_outbox_keys_found_total{outbox="good"}', values: '0+1x20'}
      - {series: 'scatterhoard_outbox_keys_total{outbox="misspelled"}', values: '0+100x20'}
      - {series: 'scatterhoard_outbox_keys_found_total{outbox="misspelled"}', values: '0x20'}
      - {series: 'scatterhoard_outbox_installed{outbox="rebuilt"}', values: '1x10 0x9'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 9m, exp_samples: []}
      - expr: sum by (alertname, outbox) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoardOutboxDelayed", outbox="slow"}', value: 1}
          - {labels: '{alertname="HoardOutboxKeysNotFound", outbox="misspelled"}', value: 1}
          - {labels: '{alertname="HoardOutboxResetNeeded", outbox="migrated"}', value: 1}
          - {labels: '{alertname="HoardOutboxRelayMissing", outbox="dead"}', value: 1}
          - {labels: '{alertname="HoardOutboxTriggersMissing", outbox="rebuilt"}', value: 1}
