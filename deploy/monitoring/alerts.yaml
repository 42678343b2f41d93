# Alert rules for Tidewire nodes. `tidewire generate alerts` prints them, and can adapt them to your Prometheus.
# The page at runbook_url says for each alert what it means and what to do. It is docs/runbooks.md in the archive
# and in the source. `tidewire generate alerts --runbooks URL` links to your own copy.
#
# The nodes judge their cluster, and export what `tidewire why` finds as tidewire_findings. An alert about a finding only says how long it must last.
# The other alerts are about what the nodes have no finding for.
groups:
  - name: tidewire-cluster
    rules:
      # Each finding once, however many nodes report it. A node that is cut off takes the others for lost, so a node without a leader counts only if
      # no node has one.
      - record: cluster:tidewire_findings:max
        expr: |-
          max by (job, namespace, level, kind, about) (
            tidewire_findings unless on (job, namespace, instance)
              (tidewire_catalog_has_leader == 0 and on (job, namespace) tidewire_catalog_has_leader == 1)
          )
      - alert: TidewireDown
        expr: |-
          up{job=~"tidewire|.*tidewire.*-nodes"} == 0 or absent(up{job=~"tidewire|.*tidewire.*-nodes"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ or $labels.instance `any node` }}"
          description: "The node is down, unreachable, or still recovering its data. It opens its port after the recovery."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiredown
      # Without this one, the alerts about streams and consumers would be silent, and nobody would notice. The first term is about this
      # Prometheus. The second is about another one, which is the only scraper of a node.
      - alert: TidewireMetricsPartial
        expr: |-
          max by (job, namespace, user) (tidewire_metrics_partial)
          or on (job, namespace) max by (job, namespace) (cluster:tidewire_findings:max{kind="metrics-partial"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.user `a scraper` }} gets only a part of the metrics of {{ $labels.job }}"
          description: "Alerts about the streams and consumers that it may not see cannot fire. It needs the permission read on $SYS.METRICS. `tidewire why` has the command."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiremetricspartial
      - alert: TidewireNotReady
        expr: tidewire_ready == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve"
          description: "`tidewire health` lists the checks that fail."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirenotready
      - alert: TidewireNoLeader
        expr: max by (job, namespace) (cluster:tidewire_findings:max{kind="no-quorum"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no majority of the nodes of {{ $labels.job }} works"
          description: "`tidewire why` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirenoleader
      - alert: TidewirePartitionsNotServing
        expr: max by (job, namespace) (cluster:tidewire_findings:max{kind=~"streams-stopped|streams-electing"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "some partitions of {{ $labels.job }} accept no publishes"
          description: "`tidewire why` names the streams, the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirepartitionsnotserving
      - alert: TidewireNodeLost
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind=~"node-down|node-cut-off"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} does not answer the other nodes"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirenodelost
      # The nodes count these partitions by the rule from which their findings about outages follow.
      - alert: TidewireMajorityAtRisk
        expr: sum by (job, namespace) (tidewire_partitions_at_risk) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "partitions of {{ $labels.job }} that stop if one more node fails: {{ $value }}"
          description: "A replica of each is down, full, hung, partitioned or lagging. `tidewire why` says which node is the cause."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiremajorityatrisk
      - alert: TidewireFollowerBehind
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="node-behind"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the replicas on {{ $labels.about }} of {{ $labels.job }} lag behind their leaders"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirefollowerbehind
      - alert: TidewireVersionsDiffer
        expr: count by (job, namespace) (count by (job, namespace, version) (tidewire_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} have run {{ $value }} different versions for a day"
          description: "Finish the upgrade. The cluster uses new features only after all nodes have the new version."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireversionsdiffer
      - alert: TidewireClockDistrusted
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind=~"clock-distrusted|clocks-differ"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} distrusts a clock ({{ $labels.about }}), and deletes nothing for its age"
          description: "`tidewire why` names the nodes. If a clock is wrong, correct it within the hour."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireclockdistrusted
      - alert: TidewireCertificateExpires
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="certificate-expires"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.job }} ({{ $labels.about }}) expires soon"
          description: "After that, neither clients nor other nodes can connect. `tidewire why` says which one, and when."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirecertificateexpires
      - alert: TidewireBackupOld
        expr: time() - max by (job, cluster) (tidewire_backup_last_success_timestamp_seconds) > 36 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          description: "`tidewire backup create` fails or does not run. Run it by hand to see why."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirebackupold
      # The value of the next two alerts is the time up to which all mirrors of the cluster are complete.
      - record: cluster:tidewire_mirror_complete_timestamp_seconds:min
        expr: min by (job, namespace) (max by (job, namespace, stream) (tidewire_mirror_complete_timestamp_seconds))
      # The finding has already waited for 45 seconds.
      - alert: TidewireMirrorStopped
        expr: |-
          cluster:tidewire_mirror_complete_timestamp_seconds:min
          and on (job, namespace) cluster:tidewire_findings:max{kind="mirror-stopped", level="problem"}
        labels: {severity: critical}
        annotations:
          summary: "the mirror process of the standby {{ $labels.job }} has stopped: {{ if $value }}complete up to {{ $value | humanizeTimestamp }}{{ else }}a first copy is not complete{{ end }}"
          description: "Start `tidewire mirror` again. `tidewire why` names the streams."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiremirrorstopped
      - alert: TidewireMirrorBehind
        expr: |-
          cluster:tidewire_mirror_complete_timestamp_seconds:min
          and on (job, namespace) cluster:tidewire_findings:max{kind=~"mirror-behind|mirror-stopped", level="warning"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "mirrors in {{ $labels.job }} are behind their source: {{ if $value }}complete up to {{ $value | humanizeTimestamp }}{{ else }}a first copy is not complete{{ end }}"
          description: "`tidewire why` names the streams, and quotes the error of the mirror process."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiremirrorbehind
      - alert: TidewirePanics
        expr: increase(tidewire_panics_total[15m]) > 0 or increase(tidewire_rpc_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a bug, and failed a request because of it"
          description: "The stack trace is in the node's log. Please report it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirepanics
      # The findings of all kinds that have no alert of their own, also those of later versions.
      - record: cluster:tidewire_findings:other
        expr: |-
          cluster:tidewire_findings:max{
            kind!~"no-quorum|streams-stopped|streams-electing|node-down|node-cut-off|node-behind|clock-distrusted|clocks-differ|certificate-expires",
            kind!~"disk-full|disk-filling|disk-hangs|disk-slow|records-damaged",
            kind!~"stream-slow|stream-flood|node-overloaded|consumer-lost|consumer-losing|consumer-behind|consumer-absent|consumer-stuck|consumer-full",
            kind!~"client-refused|clients-lost|topic-missing|memory-exhausted|node-restarting|node-flapping|consumer-dead-letters|consumer-failing|consumer-rebalancing",
            kind!~"consumer-dropping|mirror-stopped|mirror-behind|metrics-partial",
          }
      - alert: TidewireProblem
        expr: cluster:tidewire_findings:other{level="problem"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }} ({{ $labels.about }})"
          description: "`tidewire why` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireproblem
      # The range bridges the times in which a node that keeps crashing is down.
      - alert: TidewireRepeatedFailures
        expr: |-
          max_over_time(cluster:tidewire_findings:max{
            kind=~"client-refused|clients-lost|topic-missing|memory-exhausted|node-restarting|node-flapping|consumer-dead-letters|consumer-failing|consumer-rebalancing",
          }[3m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has repeated failures: {{ $labels.kind }} ({{ $labels.about }})"
          description: "`tidewire why` has the counts and the last error, and says how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirerepeatedfailures
      - alert: TidewireWarning
        expr: cluster:tidewire_findings:other{level="warning"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the warning {{ $labels.kind }} ({{ $labels.about }})"
          description: "`tidewire why` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirewarning

  - name: tidewire-disk
    rules:
      # The name by which findings refer to each instance.
      - record: instance:tidewire_node_info:max
        expr: max by (job, namespace, instance, about) (label_replace(tidewire_node_info, "about", "node $1", "node", "(.+)"))
      - alert: TidewireDiskFull
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="disk-full"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} stores no records, because its disk is almost full"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirediskfull
      # The next two alerts share a kind. The second one fires if the forecast of the node also sees the disk fill.
      - alert: TidewireDiskFillsUp
        expr: |-
          max by (job, namespace, about) (cluster:tidewire_findings:max{kind="disk-filling"})
          unless on (job, namespace, about) (tidewire_forecast_disk_full_seconds < +Inf) * on (job, namespace, instance) group_left (about) instance:tidewire_node_info:max
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.about }} of {{ $labels.job }} will soon be full if the current rate continues"
          description: "`tidewire why {{ $labels.about }}` says when, and which stream grows most."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirediskfillsup
      - alert: TidewireDiskFullTomorrow
        expr: |-
          max by (job, namespace, about) (cluster:tidewire_findings:max{kind="disk-filling"})
          and on (job, namespace, about) (tidewire_forecast_disk_full_seconds < +Inf) * on (job, namespace, instance) group_left (about) instance:tidewire_node_info:max
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.about }} of {{ $labels.job }} will be full, as its forecast says"
          description: "`tidewire why {{ $labels.about }}` says when, and which stream grows most."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirediskfulltomorrow
      # The nodes have no finding for a disk that has little room and does not fill. If they have one for this disk, its alert is enough.
      - alert: TidewireDiskLow
        expr: |-
          tidewire_disk_free_bytes / tidewire_disk_size_bytes < 0.1
          unless on (job, namespace, instance)
            (instance:tidewire_node_info:max and on (job, namespace, about) cluster:tidewire_findings:max{kind=~"disk-full|disk-filling"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: "Free space. The node refuses publishes before the disk is full."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiredisklow
      - alert: TidewireWriteFailed
        expr: tidewire_write_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "a write failed on {{ $labels.instance }}"
          description: "The process exits. All acknowledged records are on disk. Check the disk before you start the node again."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirewritefailed
      - alert: TidewireDiskHangs
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="disk-hangs"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.about }} of {{ $labels.job }} hangs"
          description: "The node stores nothing until a write returns. Check the disk (dmesg, iostat). `tidewire why` says which streams are affected."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirediskhangs
      - alert: TidewireSlowFsync
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="disk-slow"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.about }} of {{ $labels.job }} is slow"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireslowfsync
      # A repair may end the finding between two scrapes. Then only the counter tells of the damage.
      - alert: TidewireDamage
        expr: |-
          max by (job, namespace, about) (max_over_time(tidewire_findings{kind="records-damaged"}[15m]))
          or on (job, namespace) sum by (job, namespace, instance) (increase(tidewire_damaged_ranges_total[15m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has found corrupt records ({{ or $labels.about $labels.instance }})"
          description: "`tidewire why` lists those that are not repaired yet, and the node log lists all of them. Check the disk in any case."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewiredamage

  - name: tidewire-clients
    rules:
      - alert: TidewirePublishesRefused
        expr: sum by (job, namespace, instance, code) (rate(tidewire_publish_batches_total{code!="OK"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses publishes with {{ $labels.code }}"
          description: "`tidewire explain {{ $labels.code }}` says why, and what to do."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirepublishesrefused
      - alert: TidewireSlowAcks
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="stream-slow"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "publishers to {{ $labels.about }} of {{ $labels.job }} wait long for their acknowledgements"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireslowacks
      # The finding is a warning only after two hours.
      - alert: TidewireStreamFlood
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="stream-flood"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} has had far more traffic than usual for two hours"
          description: "`tidewire why {{ $labels.about }}` has the rates, and the clients that send most."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirestreamflood
      # The nodes have a finding only for the memory for publishes.
      - alert: TidewireMemoryBudgetFull
        expr: |-
          label_replace(max by (job, namespace, about) (cluster:tidewire_findings:max{kind="node-overloaded"}), "budget", "publish", "", "")
          or tidewire_memory_used_bytes{budget=~"outbound|inbound"} / tidewire_memory_limit_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.about $labels.instance }} of {{ $labels.job }} has almost used up its memory for {{ $labels.budget }}"
          description: "publish: see `tidewire why`. outbound: readers are slow. inbound: clients send incomplete frames."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirememorybudgetfull
      # The finding ends soon after a program has learned of the loss. If no scrape has seen it, the counter tells of the loss.
      - alert: TidewireConsumerLosesRecords
        expr: |-
          max by (job, namespace, about) (max_over_time(tidewire_findings{kind="consumer-lost"}[15m]))
          or on (job, namespace) sum by (job, namespace, stream) (increase(tidewire_stream_lost_records_total[15m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "retention has deleted records before {{ or $labels.about (print `a consumer of ` $labels.stream) }} of {{ $labels.job }} had processed them"
          description: "`tidewire why consumer NAME` says how many, and how to fix it. `tidewire consumer ls` lists the consumers."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireconsumerlosesrecords
      - alert: TidewireConsumerWillLoseRecords
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="consumer-losing"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "retention may soon delete records that {{ $labels.about }} of {{ $labels.job }} has not processed"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireconsumerwillloserecords
      - alert: TidewireConsumerFallsBehind
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="consumer-behind"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} is lagging"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireconsumerfallsbehind
      - alert: TidewireConsumerStalled
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind=~"consumer-absent|consumer-stuck|consumer-full"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} is stuck"
          description: "`tidewire why {{ $labels.about }}` names the cause, and how to fix it."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewireconsumerstalled
      - alert: TidewireJobsDropped
        expr: max by (job, namespace, about) (cluster:tidewire_findings:max{kind="consumer-dropping"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.about }} of {{ $labels.job }} drops jobs that have failed"
          description: "`tidewire why {{ $labels.about }}` has the last error, and says how to redeliver them."
          runbook_url: file:///usr/share/doc/tidewire/docs/runbooks.md#tidewirejobsdropped
