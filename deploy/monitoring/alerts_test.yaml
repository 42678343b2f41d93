# Tests of alerts.yaml, for `promtool test rules`. They look at which alerts fire, and only at a text that has a time.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  # Each finding that lasts becomes one alert. The metrics from which the nodes have judged add no second one.
  - name: findings of all kinds
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="no-quorum", about="cluster"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="streams-stopped", about="cluster"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="streams-electing", about="cluster"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="node-down", about="node 4"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="node-cut-off", about="node 6"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="node-behind", about="node 2"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="clock-distrusted", about="node 2"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="clocks-differ", about="cluster"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="certificate-expires", about="node 2"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="disk-full", about="node 3"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="disk-filling", about="node 1"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="disk-filling", about="node 2"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="disk-hangs", about="node 2"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="disk-slow", about="node 1"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="records-damaged", about="stream orders"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="stream-slow", about="stream orders"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="stream-flood", about="stream clicks"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="node-overloaded", about="node 1"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-lost", about="consumer a"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="consumer-losing", about="consumer b"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="consumer-behind", about="consumer c"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-absent", about="consumer d"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-stuck", about="consumer e"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-full", about="consumer f"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="of-a-later-version", about="node 1"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="store-fails", about="cluster"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="consumer-failing", about="consumer g"}', values: '1x120'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="node-restarting", about="node 5"}', values: '1x115 stale 1x3'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="consumer-dropping", about="consumer h"}', values: '1x120'}
      - {series: 'tidewire_node_info{job="tidewire", instance="a", node="1"}', values: '1x120'}
      - {series: 'tidewire_node_info{job="tidewire", instance="b", node="2"}', values: '1x120'}
      - {series: 'tidewire_node_info{job="tidewire", instance="c", node="3"}', values: '1x120'}
      - {series: 'tidewire_forecast_disk_full_seconds{job="tidewire", instance="a"}', values: 'Inf+0x120'}
      - {series: 'tidewire_forecast_disk_full_seconds{job="tidewire", instance="b"}', values: '80000x120'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="b"}', values: '5x120'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="b"}', values: '100x120'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="c"}', values: '5x120'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="c"}', values: '100x120'}
      - {series: 'tidewire_damaged_ranges_total{job="tidewire", instance="b", by="reader"}', values: '0+1x120'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="b", stream="orders"}', values: '0+5x120'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="a", budget="publish"}', values: '95x120'}
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="a", budget="publish"}', values: '100x120'}
    promql_expr_test:
      - expr: count by (alertname, severity, about) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="TidewireNoLeader", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewirePartitionsNotServing", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewireNodeLost", severity="warning", about="node 4"}', value: 1}
          - {labels: '{alertname="TidewireNodeLost", severity="warning", about="node 6"}', value: 1}
          - {labels: '{alertname="TidewireFollowerBehind", severity="warning", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireClockDistrusted", severity="warning", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireClockDistrusted", severity="warning", about="cluster"}', value: 1}
          - {labels: '{alertname="TidewireCertificateExpires", severity="warning", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireDiskFull", severity="critical", about="node 3"}', value: 1}
          - {labels: '{alertname="TidewireDiskFillsUp", severity="warning", about="node 1"}', value: 1}
          - {labels: '{alertname="TidewireDiskFullTomorrow", severity="warning", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireDiskHangs", severity="critical", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireSlowFsync", severity="warning", about="node 1"}', value: 1}
          - {labels: '{alertname="TidewireDamage", severity="critical", about="stream orders"}', value: 1}
          - {labels: '{alertname="TidewireSlowAcks", severity="warning", about="stream orders"}', value: 1}
          - {labels: '{alertname="TidewireStreamFlood", severity="warning", about="stream clicks"}', value: 1}
          - {labels: '{alertname="TidewireMemoryBudgetFull", severity="warning", about="node 1"}', value: 1}
          - {labels: '{alertname="TidewireConsumerLosesRecords", severity="critical", about="consumer a"}', value: 1}
          - {labels: '{alertname="TidewireConsumerWillLoseRecords", severity="warning", about="consumer b"}', value: 1}
          - {labels: '{alertname="TidewireConsumerFallsBehind", severity="warning", about="consumer c"}', value: 1}
          - {labels: '{alertname="TidewireConsumerStalled", severity="warning", about="consumer d"}', value: 1}
          - {labels: '{alertname="TidewireConsumerStalled", severity="warning", about="consumer e"}', value: 1}
          - {labels: '{alertname="TidewireConsumerStalled", severity="warning", about="consumer f"}', value: 1}
          - {labels: '{alertname="TidewireRepeatedFailures", severity="warning", about="consumer g"}', value: 1}
          - {labels: '{alertname="TidewireRepeatedFailures", severity="warning", about="node 5"}', value: 1}
          - {labels: '{alertname="TidewireJobsDropped", severity="critical", about="consumer h"}', value: 1}
          - {labels: '{alertname="TidewireProblem", severity="critical", about="node 1"}', value: 1}
          - {labels: '{alertname="TidewireWarning", severity="warning", about="cluster"}', value: 1}

  # Instance b has an old catalog. The standby's process dies after 10 minutes, and that of another cluster falls behind.
  - name: mirrors
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x30'}
      - {series: 'tidewire_mirror_complete_timestamp_seconds{job="tidewire", instance="a", stream="orders"}', values: '50590x30'}
      - {series: 'tidewire_mirror_complete_timestamp_seconds{job="tidewire", instance="a", stream="clicks"}', values: '50595x30'}
      - {series: 'tidewire_mirror_complete_timestamp_seconds{job="tidewire", instance="b", stream="orders"}', values: '100x30'}
      - {series: 'tidewire_consumer_oldest_seconds{job="tidewire", instance="a", stream="orders", consumer="billing"}', values: '9000+60x30'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="mirror-stopped", about="cluster"}', values: '_x10 1x20'}
      - {series: 'tidewire_mirror_complete_timestamp_seconds{job="other", instance="c", stream="orders"}', values: '0x30'}
      - {series: 'tidewire_findings{job="other", instance="c", level="warning", kind="mirror-behind", about="cluster"}', values: '_x10 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 9m, exp_samples: []}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TidewireMirrorStopped", job="tidewire"}', value: 1}
          - {labels: '{alertname="TidewireMirrorBehind", job="other"}', value: 1}
    alert_rule_test:
      - alertname: TidewireMirrorStopped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: tidewire, severity: critical}
            exp_annotations:
              summary: "the mirror process of the standby tidewire has stopped: complete up to 1970-01-01 14:03:10 +0000 UTC"
              description: "Start `tidewire mirror` again. `tidewire why` names the streams."
              runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiremirrorstopped

  - name: troubles for which the nodes have no finding
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x10 0x300'}
      - {series: 'tidewire_ready{job="tidewire", instance="b"}', values: '1x10 0x300'}
      - {series: 'tidewire_partitions_at_risk{job="tidewire", instance="b"}', values: '0x10 7x300'}
      - {series: 'tidewire_backup_last_success_timestamp_seconds{job="node"}', values: '-130000x300'} # 36 hours before the start
      - {series: 'tidewire_panics_total{job="tidewire", instance="b"}', values: '0+1x300'}
      - {series: 'tidewire_write_failed{job="tidewire", instance="b"}', values: '0x10 1x300'}
      - {series: 'tidewire_damaged_ranges_total{job="tidewire", instance="b", by="reader"}', values: '0+1x300'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="b", code="OVERLOADED"}', values: '0+120x300'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="b", stream="orders"}', values: '0+5x300'}
      - {series: 'tidewire_node_info{job="tidewire", instance="b", node="2"}', values: '1x300'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="b"}', values: '5x300'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="b"}', values: '100x300'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="b", budget="outbound"}', values: '0x10 95x300'}
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="b", budget="outbound"}', values: '100x300'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="TidewireBackupOld", severity="warning"}', value: 1}
          - {labels: '{alertname="TidewireConsumerLosesRecords", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewireDamage", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewireDiskLow", severity="warning"}', value: 1}
          - {labels: '{alertname="TidewireDown", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewireMajorityAtRisk", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewireMemoryBudgetFull", severity="warning"}', value: 1}
          - {labels: '{alertname="TidewireNotReady", severity="critical"}', value: 1}
          - {labels: '{alertname="TidewirePanics", severity="warning"}', value: 1}
          - {labels: '{alertname="TidewirePublishesRefused", severity="warning"}', value: 1}
          - {labels: '{alertname="TidewireWriteFailed", severity="critical"}', value: 1}

  # Node 3 is cut off. The others report that, and a full disk. Its own view, that the cluster has no majority, raises no alert.
  - name: nodes report the same, or disagree
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x20'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="a"}', values: '1x20'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="b"}', values: '1x20'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", instance="c"}', values: '0x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="node-down", about="node 3"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="disk-full", about="node 2"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="store-fails", about="cluster"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="problem", kind="node-down", about="node 3"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="problem", kind="disk-full", about="node 2"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="problem", kind="store-fails", about="cluster"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="c", level="problem", kind="no-quorum", about="node 3"}', values: '1x20'}
      - {series: 'tidewire_findings{job="tidewire", instance="c", level="problem", kind="node-down", about="node 1"}', values: '1x20'}
      # In another namespace, a release of the same name has no leader at all.
      - {series: 'tidewire_catalog_has_leader{job="tidewire", namespace="test", instance="d"}', values: '0x20'}
      - {series: 'tidewire_findings{job="tidewire", namespace="test", instance="d", level="problem", kind="no-quorum", about="node 1"}', values: '1x20'}
      - {series: 'tidewire_catalog_has_leader{job="tidewire", namespace="test", instance="e"}', values: '0x20'}
      - {series: 'tidewire_findings{job="tidewire", namespace="test", instance="e", level="problem", kind="no-quorum", about="node 2"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, namespace, about) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TidewireNodeLost", about="node 3"}', value: 1}
          - {labels: '{alertname="TidewireDiskFull", about="node 2"}', value: 1}
          - {labels: '{alertname="TidewireProblem", about="cluster"}', value: 1}
          - {labels: '{alertname="TidewireNoLeader", namespace="test"}', value: 1}

  # The counter rises first, and one scrape sees the finding. That is one alert, which stays for a while.
  - name: a short loss
    interval: 30s
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x80'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="a", stream="orders"}', values: '0x9 5x70'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-lost", about="consumer billing"}', values: '_x11 1 stale'}
    promql_expr_test:
      - expr: count by (alertname, about) (last_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="TidewireConsumerLosesRecords", about="consumer billing"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TidewireConsumerLosesRecords"}', value: 1}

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
      - {series: 'tidewire_partitions_at_risk{job="tidewire", instance="a"}', values: '0x40 9x8 0x12 9x8 0x400'}
      - {series: 'tidewire_build_info{job="tidewire", instance="a", version="1.0.0"}', values: '1x20 _x400'} # this is an upgrade
      - {series: 'tidewire_build_info{job="tidewire", instance="a", version="1.1.0"}', values: '_x24 1x400'}
      - {series: 'tidewire_build_info{job="tidewire", instance="b", version="1.0.0"}', values: '1x400'}
      - {series: 'tidewire_backup_last_success_timestamp_seconds{job="node"}', values: '-86400x400'}
      - {series: 'tidewire_panics_total{job="tidewire", instance="a"}', values: '3x20 _x4 0x400'} # counters begin at 0 again
      - {series: 'tidewire_damaged_ranges_total{job="tidewire", instance="a", by="reader"}', values: '3x20 _x4 0x400'}
      - {series: 'tidewire_disk_free_bytes{job="tidewire", instance="a"}', values: '100000-100x400'}
      - {series: 'tidewire_disk_size_bytes{job="tidewire", instance="a"}', values: '400000x400'}
      - {series: 'tidewire_write_failed{job="tidewire", instance="a"}', values: '0x400'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="a", code="OK"}', values: '0+50000x400'}
      - {series: 'tidewire_publish_batches_total{job="tidewire", instance="a", code="OVERLOADED"}', values: '0+10x400'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="a", budget="outbound"}', values: '80x400'}
      - {series: 'tidewire_memory_used_bytes{job="tidewire", instance="a", budget="hot"}', values: '100x400'} # a cache is always full
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="a", budget="outbound"}', values: '100x400'}
      - {series: 'tidewire_memory_limit_bytes{job="tidewire", instance="a", budget="hot"}', values: '100x400'}
      - {series: 'tidewire_stream_lost_records_total{job="tidewire", instance="a", stream="orders"}', values: '7x20 _x4 0x400'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="problem", kind="node-down", about="node 1"}', values: '_x21 1x4 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="warning", kind="node-behind", about="node 1"}', values: '_x26 1x4 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="node-down", about="node 2"}', values: '_x41 1x4 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="node-down", about="node 3"}', values: '_x61 1x4 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="b", level="problem", kind="streams-electing", about="cluster"}', values: '_x21 1 stale _x18 1 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="clock-distrusted", about="node 1"}', values: '_x25 1x2 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="problem", kind="consumer-absent", about="consumer billing"}', values: '_x25 1x4 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="consumer-behind", about="consumer billing"}', values: '_x30 1x80 stale'} # catches up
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

  - name: a scraper without the permission for all metrics raises one alert, until it has the permission
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="a"}', values: '1x130'}
      - {series: 'tidewire_metrics_partial{job="tidewire", instance="a", user="prometheus"}', values: '1x120 stale'}
      - {series: 'tidewire_metrics_partial{job="tidewire", instance="b", user="prometheus"}', values: '1x120 stale'}
      - {series: 'tidewire_findings{job="tidewire", instance="a", level="warning", kind="metrics-partial", about="cluster"}', values: '1x120 stale'}
    promql_expr_test:
      - expr: count by (alertname, user) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="TidewireMetricsPartial", user="prometheus"}', value: 1}
      - {expr: 'count by (alertname) (ALERTS)', eval_time: 2h2m, exp_samples: []}
