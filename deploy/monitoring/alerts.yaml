# Alert rules for Tidewire nodes. `tidewire generate alerts` prints them, and can adapt them to your Prometheus.
# The page at runbook_url says for each alert what it means and what to do.
groups:
  - name: tidewire-cluster
    rules:
      - alert: TidewireDown
        expr: |-
          up{job=~"tidewire|.*tidewire.*-nodes"} == 0 or absent(up{job=~"tidewire|.*tidewire.*-nodes"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ or $labels.instance `any node` }}"
          description: "The node is down, unreachable, or still recovering its data. It opens its port after the recovery."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewiredown
      - alert: TidewireNotReady
        expr: tidewire_ready == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve"
          description: "`tidewire health` lists the checks that fail."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirenotready
      - alert: TidewireNoLeader
        expr: max by (job, namespace) (tidewire_catalog_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no majority of the nodes of {{ $labels.job }} is up"
          description: "The cluster has no leader. Start the nodes that are down."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirenoleader
      - alert: TidewirePartitionsNotServing
        expr: tidewire_partitions_not_serving > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "partitions on {{ $labels.instance }} that accept no publishes: {{ $value }}"
          description: "They have no leader. `tidewire health` names some of them, and the node's log says why."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirepartitionsnotserving
      - alert: TidewireNodeLost
        expr: max by (job, namespace) (tidewire_peers{state="down"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "nodes of {{ $labels.job }} that do not answer the others: {{ $value }}"
          description: "`tidewire cluster status` names them. Start them, or replace them."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirenodelost
      - alert: TidewireMajorityAtRisk
        expr: sum by (job, namespace) (tidewire_partitions_at_risk) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "partitions of {{ $labels.job }} that stop if one more node fails: {{ $value }}"
          description: "A replica of each is down or far behind. `tidewire cluster status` says which node is the cause."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewiremajorityatrisk
      - alert: TidewireFollowerBehind
        expr: tidewire_raft_follower_lag_entries > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a replica is {{ $value }} entries behind {{ $labels.instance }}"
          description: "`tidewire cluster status` shows the node that lags. Its disk is full or slow, or the node has just started."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirefollowerbehind
      - alert: TidewireVersionsDiffer
        expr: count by (job, namespace) (count by (job, namespace, version) (tidewire_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} have run {{ $value }} different versions for a day"
          description: "Finish the upgrade. The cluster uses new features only after all nodes have the new version."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireversionsdiffer
      - alert: TidewireClockDistrusted
        expr: tidewire_clock_distrusted == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} distrusts its clock, and deletes nothing for its age"
          description: "If the clock is wrong, correct it within the hour. The node's log says what it has noticed."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireclockdistrusted
      - alert: TidewireCertificateExpires
        expr: tidewire_certificate_expiry_timestamp_seconds - time() < 30 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the certificate `{{ $labels.certificate }}` of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "After that, neither clients nor other nodes can connect. Renew it with `tidewire cert renew`."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirecertificateexpires
      - alert: TidewireBackupOld
        expr: time() - max by (job, cluster) (tidewire_backup_last_success_timestamp_seconds) > 36 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          description: "`tidewire backup create` fails or does not run. Run it by hand to see why."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirebackupold
      - alert: TidewirePanics
        expr: increase(tidewire_panics_total[15m]) > 0 or increase(tidewire_rpc_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a bug, and failed a request because of it"
          description: "The stack trace is in the node's log. Please report it."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirepanics

  - name: tidewire-disk
    rules:
      - alert: TidewireDiskFull
        expr: tidewire_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses publishes, because its disk is almost full"
          description: "Free space, delete streams, or shorten their retention. Then the node accepts publishes again."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirediskfull
      - alert: TidewireDiskFillsUp
        expr: (tidewire_disk_free_bytes - tidewire_disk_floor_bytes) / (-deriv(tidewire_disk_free_bytes[1h]) > 0) < 4 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          description: "Free space, or shorten the retention of large streams before the node refuses publishes."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirediskfillsup
      - alert: TidewireDiskFullTomorrow
        expr: tidewire_forecast_disk_full_seconds < 24 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} may be full in {{ $value | humanizeDuration }}"
          description: "The node forecasts this from its traffic and from what retention will delete. `tidewire forecast` names the stream that grows most."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirediskfulltomorrow
      - alert: TidewireDiskLow
        expr: tidewire_disk_free_bytes / tidewire_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: "Free space. The node refuses publishes before the disk is full."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewiredisklow
      - alert: TidewireWriteFailed
        expr: tidewire_write_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "a write failed on {{ $labels.instance }}"
          description: "The process ends. All acknowledged records are on disk. Check the disk before you start the node again."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirewritefailed
      - alert: TidewireDiskHangs
        expr: tidewire_storage_write_age_seconds > 5
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "a write has been running for {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Until the write ends, the node acknowledges nothing in that partition. Check the disk (dmesg, iostat)."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirediskhangs
      - alert: TidewireSlowFsync
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(tidewire_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the fsyncs of {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}"
          description: "The disk is slow or busy, so publishers wait for their acks. `tidewire bench pub --disk DIR` measures the disk alone."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireslowfsync
      - alert: TidewireDamage
        expr: increase(tidewire_damaged_ranges_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found damaged records"
          description: "A cluster repairs them from another node. Check the disk in any case. The node's log names the stream and the offsets."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewiredamage

  - name: tidewire-clients
    rules:
      - alert: TidewirePublishesRefused
        expr: sum by (job, namespace, instance, code) (rate(tidewire_publish_batches_total{code!="OK"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses publishes with {{ $labels.code }}"
          description: "`tidewire explain {{ $labels.code }}` says why, and what to do."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirepublishesrefused
      - alert: TidewireSlowAcks
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(tidewire_publish_ack_seconds_bucket{stage="total"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the acknowledgements of {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}"
          description: "The metric has a label for the stage that takes long: fsync means the disk, queue means load, commit means the processor."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireslowacks
      - alert: TidewireMemoryBudgetFull
        expr: tidewire_memory_used_bytes{budget=~"publish|outbound|inbound"} / tidewire_memory_limit_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has almost used up its memory for {{ $labels.budget }}"
          description: "publish: the node will soon refuse publishes. outbound: readers are slow. inbound: clients send incomplete frames."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewirememorybudgetfull
      - alert: TidewireConsumerLosesRecords
        expr: sum by (job, namespace, stream) (increase(tidewire_stream_lost_records_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "retention has deleted {{ $value | humanize }} records of {{ $labels.stream }} before a consumer had finished them"
          description: "`tidewire consumer ls` shows which consumer is behind. Make it faster, keep records longer, or remove the consumer if nobody needs it."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireconsumerlosesrecords
      - alert: TidewireConsumerWillLoseRecords
        expr: min by (job, namespace, stream, consumer) (tidewire_forecast_consumer_loss_seconds) < 24 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} loses records of {{ $labels.stream }} in {{ $value | humanizeDuration }}"
          description: "At its present speed, retention deletes records before the consumer has finished them. Make it faster, or keep records longer."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireconsumerwillloserecords
      - alert: TidewireConsumerFallsBehind
        expr: |-
          sum by (job, namespace, stream, consumer) (min_over_time(tidewire_consumer_left_records[15m])) > 10000
          and sum by (job, namespace, stream, consumer) (min_over_time(tidewire_consumer_left_records[15m]))
            > sum by (job, namespace, stream, consumer) (max_over_time(tidewire_consumer_left_records[15m] offset 30m))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} has {{ $value | humanize }} records of {{ $labels.stream }} left, and they become more"
          description: "The consumer reads more slowly than records arrive. Run more instances of the program, or make it faster."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireconsumerfallsbehind
      - alert: TidewireConsumerStalled
        expr: tidewire_consumer_stalled_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "a program that reads from {{ $labels.instance }} has finished nothing for {{ $value | humanizeDuration }}"
          description: "Perhaps the program hangs, and nobody else reads its partition. `tidewire consumer show` names it. Restart it."
          runbook_url: https://github.com/tidewire/tidewire/blob/main/docs/runbooks.md#tidewireconsumerstalled
