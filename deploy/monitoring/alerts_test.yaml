# Tests of alerts.yaml, for `promtool test rules`. They look only at which alerts fire, not at their texts.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  # Every alert fires when its reason lasts. Times are since the start: what is wrong begins after 10 minutes or earlier.
  - name: everything is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x10 0x300'}
      - {series: 'tidewire_ready{job="tidewire", instance="b"}', values: '1x10 0x300'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="b"}', values: '1x10 0x300'}
      - {series: 'tidewire_partitions_not_serving{job="tidewire", instance="b"}', values: '0x10 3x300'}
      - {series: 'tidewire_peers{job="tidewire", instance="b", state="down"}', values: '0x10 1x300'}
      - {series: 'tidewire_partitions_at_risk{job="tidewire", instance="b"}', values: '0x10 7x300'}
      - {series: 'tidewire_raft_follower_lag_entries{job="tidewire", instance="b"}', values: '0x10 20000x300'}
      - {series: 'tidewire_clock_distrusted{job="tidewire", instance="b"}', values: '0x10 1x300'}
      - {series: 'tidewire_certificate_expiry_timestamp_seconds{job="tidewire", instance="b", certificate="node"}', values: '2000000x300'} # after 23 days
      - {series: 'tidewire_backup_last_success_timestamp_seconds{job="node"}', values: '-130000x300'} # 36 hours before the start
      - {series: 'tidewire_panics_total{job="tidewire", instance="b"}', values: '0+1x300'}
      - {series: 'tidewire_disk_full{job="tidewire", instance="b"}', values: '0x10 1x300'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="b"}', values: '100000-10x300'} # fills slowly
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="c"}', values: '100000-300x300'} # full after 5.5 hours
      - {series: 'tidewire_disk_floor_bytes{job="tidewire", instance="b"}', values: '10000x300'}
      - {series: 'tidewire_disk_floor_bytes{job="tidewire", instance="c"}', values: '1000x300'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="b"}', values: '2000000x300'}
      - {series: 'tidewire_forecast_disk_full_seconds{job="tidewire", instance="b"}', values: '700000x10 80000-60x300'}
      - {series: 'tidewire_forecast_consumer_loss_seconds{job="tidewire", instance="b", stream="orders", consumer="billing"}', values: '700000x10 80000-60x300'}
      - {series: 'tidewire_write_failed{job="tidewire", instance="b"}', values: '0x10 1x300'}
      - {series: 'tidewire_storage_write_age_seconds{job="tidewire", instance="b"}', values: '0x10 10+60x300'}
      - {series: 'tidewire_fsync_seconds_bucket{job="tidewire", instance="b", le="0.1"}', values: '0+90x300'}
      - {series: 'tidewire_fsync_seconds_bucket{job="tidewire", instance="b", le="0.2"}', values: '0+100x300'}
      - {series: 'tidewire_fsync_seconds_bucket{job="tidewire", instance="b", le="+Inf"}', values: '0+100x300'}
      - {series: 'tidewire_damaged_ranges_total{job="tidewire", instance="b", by="reader"}', values: '0+1x300'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="b", code="OVERLOADED"}', values: '0+120x300'}
      - {series: 'tidewire_publish_ack_seconds_bucket{job="tidewire", instance="b", stage="total", le="0.2"}', values: '0+90x300'}
      - {series: 'tidewire_publish_ack_seconds_bucket{job="tidewire", instance="b", stage="total", le="0.4"}', values: '0+100x300'}
      - {series: 'tidewire_publish_ack_seconds_bucket{job="tidewire", instance="b", stage="total", le="+Inf"}', values: '0+100x300'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="b", budget="publish"}', values: '0x10 95x300'}
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="b", budget="publish"}', values: '100x300'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="b", stream="orders"}', values: '0+5x300'}
      - {series: 'tidewire_consumer_left_records{job="tidewire", instance="b", stream="orders", consumer="billing"}', values: '0+500x300'}
      - {series: 'tidewire_consumer_stalled_seconds{job="tidewire", instance="b"}', values: '0x10 0+60x300'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="TidewireBackupOld"}', value: 1}
          - {labels: '{alertname="TidewireCertificateExpires"}', value: 1}
          - {labels: '{alertname="TidewireClockDistrusted"}', value: 1}
          - {labels: '{alertname="TidewireConsumerFallsBehind"}', value: 1}
          - {labels: '{alertname="TidewireConsumerLosesRecords"}', value: 1}
          - {labels: '{alertname="TidewireConsumerStalled"}', value: 1}
          - {labels: '{alertname="TidewireConsumerWillLoseRecords"}', value: 1}
          - {labels: '{alertname="TidewireDamage"}', value: 1}
          - {labels: '{alertname="TidewireDiskFillsUp"}', value: 1}
          - {labels: '{alertname="TidewireDiskFull"}', value: 1}
          - {labels: '{alertname="TidewireDiskFullTomorrow"}', value: 1}
          - {labels: '{alertname="TidewireDiskHangs"}', value: 1}
          - {labels: '{alertname="TidewireDiskLow"}', value: 1}
          - {labels: '{alertname="TidewireDown"}', value: 1}
          - {labels: '{alertname="TidewireFollowerBehind"}', value: 1}
          - {labels: '{alertname="TidewireMajorityAtRisk"}', value: 1}
          - {labels: '{alertname="TidewireMemoryBudgetFull"}', value: 1}
          - {labels: '{alertname="TidewireNoLeader"}', value: 1}
          - {labels: '{alertname="TidewireNodeLost"}', value: 1}
          - {labels: '{alertname="TidewireNotReady"}', value: 1}
          - {labels: '{alertname="TidewirePanics"}', value: 1}
          - {labels: '{alertname="TidewirePartitionsNotServing"}', value: 1}
          - {labels: '{alertname="TidewirePublishesRefused"}', value: 1}
          - {labels: '{alertname="TidewireSlowAcks"}', value: 1}
          - {labels: '{alertname="TidewireSlowFsync"}', value: 1}
          - {labels: '{alertname="TidewireWriteFailed"}', value: 1}

  # Nothing fires while the nodes of a cluster are restarted one after the other, or while a value is near its limit.
  - name: a rolling restart of busy nodes
    interval: 30s
    input_series:
      # Each node is away for 2 minutes, and needs another 2 until it is ready and its replicas have caught up.
      - {series: 'up{job="tidewire", instance="a"}', values: '1x20 0x4 1x400'}
      - {series: 'up{job="tidewire", instance="b"}', values: '1x40 0x4 1x400'}
      - {series: 'up{job="tidewire", instance="c"}', values: '1x60 0x4 1x400'}
      - {series: 'tidewire_ready{job="tidewire", instance="a"}', values: '1x20 _x4 0x4 1x400'}
      - {series: 'tidewire_ready{job="tidewire", instance="b"}', values: '1x40 _x4 0x4 1x400'}
      - {series: 'tidewire_ready{job="tidewire", instance="c"}', values: '1x60 _x4 0x4 1x400'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="a"}', values: '1x20 _x4 0 1x400'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="b"}', values: '1x20 0 1x400'}
      - {series: 'tidewire_partitions_not_serving{job="tidewire", instance="a"}', values: '0x20 _x4 9x2 0x400'}
      - {series: 'tidewire_partitions_not_serving{job="tidewire", instance="b"}', values: '0x20 5 0x400'}
      - {series: 'tidewire_peers{job="tidewire", instance="a", state="down"}', values: '0x20 _x4 0x16 1x4 0x16 1x4 0x400'}
      - {series: 'tidewire_partitions_at_risk{job="tidewire", instance="a"}', values: '0x40 9x8 0x12 9x8 0x400'}
      - {series: 'tidewire_raft_follower_lag_entries{job="tidewire", instance="a"}', values: '0x40 500000x8 0x12 500000x8 0x400'}
      - {series: 'tidewire_build_info{job="tidewire", instance="a", version="1.0.0"}', values: '1x20 _x400'} # this is an upgrade
      - {series: 'tidewire_build_info{job="tidewire", instance="a", version="1.1.0"}', values: '_x24 1x400'}
      - {series: 'tidewire_build_info{job="tidewire", instance="b", version="1.0.0"}', values: '1x400'}
      - {series: 'tidewire_clock_distrusted{job="tidewire", instance="a"}', values: '0x20 _x4 1x2 0x400'}
      - {series: 'tidewire_certificate_expiry_timestamp_seconds{job="tidewire", instance="a", certificate="node"}', values: '2700000x400'} # after 31 days
      - {series: 'tidewire_backup_last_success_timestamp_seconds{job="node"}', values: '-86400x400'}
      - {series: 'tidewire_panics_total{job="tidewire", instance="a"}', values: '3x20 _x4 0x400'} # counters begin at 0 again
      - {series: 'tidewire_damaged_ranges_total{job="tidewire", instance="a", by="reader"}', values: '3x20 _x4 0x400'}
      - {series: 'tidewire_disk_full{job="tidewire", instance="a"}', values: '0x400'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="a"}', values: '100000-100x400'} # full after 7 hours
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="b"}', values: '50000+10x400'} # retention has just freed some space
      - {series: 'tidewire_disk_floor_bytes{job="tidewire", instance="a"}', values: '10000x400'}
      - {series: 'tidewire_disk_floor_bytes{job="tidewire", instance="b"}', values: '10000x400'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="a"}', values: '400000x400'}
      - {series: 'tidewire_forecast_disk_full_seconds{job="tidewire", instance="a"}', values: '100000x100 80000x40 100000x300'} # for 20 minutes
      - {series: 'tidewire_forecast_disk_full_seconds{job="tidewire", instance="b"}', values: '700000x400'}
      - {series: 'tidewire_forecast_consumer_loss_seconds{job="tidewire", instance="a", stream="orders", consumer="slow"}', values: '700000x400'}
      - {series: 'tidewire_write_failed{job="tidewire", instance="a"}', values: '0x400'}
      - {series: 'tidewire_storage_write_age_seconds{job="tidewire", instance="a"}', values: '0x20 4x400'}
      - {series: 'tidewire_fsync_seconds_bucket{job="tidewire", instance="a", le="0.05"}', values: '0+100x400'}
      - {series: 'tidewire_fsync_seconds_bucket{job="tidewire", instance="a", le="+Inf"}', values: '0+100x400'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="a", code="OK"}', values: '0+50000x400'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="a", code="OVERLOADED"}', values: '0+10x400'}
      - {series: 'tidewire_publish_ack_seconds_bucket{job="tidewire", instance="a", stage="total", le="0.2"}', values: '0+100x400'}
      - {series: 'tidewire_publish_ack_seconds_bucket{job="tidewire", instance="a", stage="total", le="+Inf"}', values: '0+100x400'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="a", budget="publish"}', values: '80x400'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="a", budget="hot"}', values: '100x400'} # a cache is always full
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="a", budget="publish"}', values: '100x400'}
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="a", budget="hot"}', values: '100x400'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="a", stream="orders"}', values: '7x20 _x4 0x400'}
      - {series: 'tidewire_consumer_left_records{job="tidewire", instance="a", stream="orders", consumer="billing"}', values: '0+1500x80 120000-300x320'} # catches up
      - {series: 'tidewire_consumer_left_records{job="tidewire", instance="a", stream="orders", consumer="slow"}', values: '90000x400'} # keeps pace
      - {series: 'tidewire_consumer_stalled_seconds{job="tidewire", instance="a"}', values: '0+30x15 0+30x15 0x400'}
    promql_expr_test:
      - expr: count by (alertname) (last_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples: []

  # Prometheus does not know any node, for example because the name of the job is another one.
  - name: no node
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="a"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="TidewireDown"}', value: 1}

  - name: an upgrade that nobody has finished
    interval: 5m
    input_series:
      - {series: 'tidewire_build_info{job="tidewire", instance="a", version="1.0.0"}', values: '1x320'}
      - {series: 'tidewire_build_info{job="tidewire", instance="b", version="1.1.0"}', values: '1x320'}
      - {series: 'up{job="tidewire", instance="a"}', values: '1x320'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 23h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="TidewireVersionsDiffer"}', value: 1}

  # The Prometheus operator names a job after a service of the release. Releases in two namespaces may have the same name.
  - name: three releases of the Helm chart
    interval: 5m
    input_series:
      - {series: 'up{job="tidewire-nodes", namespace="shop", instance="a"}', values: '1x320'}
      - {series: 'up{job="tidewire-nodes", namespace="test", instance="b"}', values: '1x320'}
      - {series: 'up{job="secure-tidewire-nodes", namespace="shop", instance="c"}', values: '1x320'}
      - {series: 'up{job="secure-tidewire-nodes", namespace="shop", instance="d"}', values: '0x320'}
      - {series: 'up{job="tidewire-reader", namespace="shop", instance="e"}', values: '0x320'} # a program, and no node
      - {series: 'tidewire_build_info{job="tidewire-nodes", namespace="shop", instance="a", version="1.0.0"}', values: '1x320'}
      - {series: 'tidewire_build_info{job="tidewire-nodes", namespace="test", instance="b", version="1.1.0"}', values: '1x320'}
      - {series: 'tidewire_build_info{job="secure-tidewire-nodes", namespace="shop", instance="c", version="1.2.0"}', values: '1x320'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="TidewireDown", instance="d"}', value: 1}
