package telemetry

import (
	"fmt"
	"io"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Metric is one metric of the catalogue.
type Metric struct {
	Name   string
	Kind   string // counter, gauge or histogram
	Unit   string // bytes, seconds, or the things that are counted
	Labels []string
	Help   string

	desc *prometheus.Desc
}

const (
	counter   = "counter"
	gauge     = "gauge"
	histogram = "histogram"
)

// catalogue has every metric, in the order of its definition.
var catalogue []*Metric

// define adds a metric to the catalogue.
func define(name, kind, unit, help string, labels ...string) *Metric {
	m := &Metric{
		Name:   name,
		Kind:   kind,
		Unit:   unit,
		Labels: labels,
		Help:   help,
		desc:   prometheus.NewDesc(name, help, labels, nil),
	}
	catalogue = append(catalogue, m)
	return m
}

// Catalogue returns every metric of Tidewire, without those of the Go runtime and the process.
func Catalogue() []Metric {
	out := make([]Metric, 0, len(catalogue))
	for _, m := range catalogue {
		out = append(out, *m)
	}
	return out
}

// The catalogue. A counter counts from the start of the process.
var (
	buildInfo = define("tidewire_build_info", gauge, "1",
		"Always 1. The labels say which software this is.", "version", "commit", "go", "protocol")
	nodeInfo = define("tidewire_node_info", gauge, "1",
		"Always 1. The labels say which node of which cluster this is.", "node", "cluster")
	ready = define("tidewire_ready", gauge, "0 or 1",
		"Whether the node can serve, as /readyz answers, but without the check of the event loops.")

	connections = define("tidewire_connections", gauge, "connections",
		"Open connections, by protocol; undecided until the first bytes have arrived.", "protocol")
	connectionsLimit = define("tidewire_connections_limit", gauge, "connections",
		"How many connections may be open. The node refuses more.")
	connectionsTotal = define("tidewire_connections_accepted_total", counter, "connections",
		"Connections that the node has accepted, including those that it then refused.")
	sessions = define("tidewire_sessions", gauge, "sessions",
		"Connected clients that have completed the handshake of Tidewire's protocol.")
	producers     = define("tidewire_producers", gauge, "producers", "Producers that clients have open.")
	subscriptions = define("tidewire_subscriptions", gauge, "subscriptions", "Subscriptions that clients have open.")
	creditBytes   = define("tidewire_credit_bytes", gauge, "bytes",
		"Credit that subscribers have given and the node has not used yet.")
	refusedConns = define("tidewire_refused_connections_total", counter, "connections",
		"Connections that the node ended with an error, by code. FOREIGN: the client spoke no protocol of this port.",
		"code")
	droppedConns = define("tidewire_dropped_connections_total", counter, "connections",
		"Connections that the node closed because the client was late, slow or gone, by reason.", "reason")
	tlsHandshakes = define("tidewire_tls_handshakes_total", counter, "handshakes",
		"TLS handshakes, by result. plain: the client did not use TLS. certificate: the client's certificate is not valid here. silent: the client took too long. failed: anything else, such as a client that does not accept the node's certificate. Only nodes with certificates have this metric.",
		"result")
	certExpiry = define("tidewire_certificate_expiry_timestamp_seconds", gauge, "seconds",
		"When a certificate of the node expires, in Unix time. node: its own. ca: that of the cluster's CA. Only nodes with certificates have this metric.",
		"certificate")
	quotaLimit = define("tidewire_quota_limit", gauge, "of the limit",
		"A limit of the quota of a client or role.", "who", "limit")
	quotaUsed = define("tidewire_quota_used", gauge, "of the limit",
		"How much of a limit is in use: at this node for rates, connections and subscriptions, and in the cluster for stored_bytes. tidewire quota ls also counts streams and consumers.",
		"who", "limit")
	quotaReached = define("tidewire_quota_reached_total", counter, "times",
		"How often this node has refused a client for a limit of a quota, or has found that the client has to wait.",
		"who", "limit")
	refusedRequests = define("tidewire_refused_requests_total", counter, "requests",
		"Requests, other than publishes, that the node answered with an error, by code.", "code")
	panics = define("tidewire_panics_total", counter, "panics",
		"Panics while the node served a connection. The node closed the connection. Each panic is a bug.")

	publishBatches = define("tidewire_publish_batches_total", counter, "batches",
		"Batches that the node answered, by the code of the answer. OK: the batch is durable and acknowledged.",
		"code")
	publishBytes = define("tidewire_publish_bytes_total", counter, "bytes",
		"Bytes of the answered batches as clients sent them, by the code of the answer.", "code")
	publishRecords = define("tidewire_publish_records_total", counter, "records",
		"Records that were acknowledged, including those that a client sent again and that were already stored.")
	ackSeconds = define("tidewire_publish_ack_seconds", histogram, "seconds",
		"How long Raft entries took, by stage. queue: from the arrival of the first batch until Raft gets the entry. fsync: the write to stable storage. commit: from then until the answer. total: all of it. An entry holds all batches that came while the one before it was written.",
		"stage")
	entryBatches = define("tidewire_publish_entry_batches", histogram, "batches",
		"How many batches went to stable storage with one Raft entry.")
	entryBytes = define("tidewire_publish_entry_bytes", histogram, "bytes",
		"How many bytes of batches went to stable storage with one Raft entry.")

	deliverBatches = define("tidewire_deliver_batches_total", counter, "batches",
		"Batches that were sent to readers, including those that were cut for a filter.", "kind")
	deliverRecords = define("tidewire_deliver_records_total", counter, "records",
		"Records that were sent to readers.", "kind")
	deliverBytes = define("tidewire_deliver_bytes_total", counter, "bytes",
		"Bytes of RECORDS frames that were sent to readers.", "kind")

	memoryUsed = define("tidewire_memory_used_bytes", gauge, "bytes",
		"Memory in use, by budget. publish: batches that are queued or in flight. hot: recent entries for readers. outbound: bytes that clients have not taken. inbound: incomplete frames. state: subscriptions, consumers and calls. transit: messages of gRPC, NATS and the console. prefetch: records that wait for gRPC and HTTP readers. index: subjects of streams, for NATS. keys: keys of KV buckets and compacted streams. large_in, large_out, large_transit, large_copy: large records of producers, for readers, in transit, and for copies.",
		"budget")
	memoryLimit = define("tidewire_memory_limit_bytes", gauge, "bytes", "The limit of each budget of memory.", "budget")

	unfinishedRecords = define("tidewire_unfinished_records", gauge, "records",
		"Records that the node's replicas remember because their work is unfinished, by source. Each needs about 40 bytes of memory. consumer: results of Forward. import: lines of pub --id.",
		"source")

	diskFree = define("tidewire_disk_free_bytes", gauge, "bytes",
		"Bytes free for this process on the file system of the data directory.")
	diskTotal = define("tidewire_disk_size_bytes", gauge, "bytes",
		"Size of the file system of the data directory.")
	diskFloor = define("tidewire_disk_floor_bytes", gauge, "bytes",
		"Bytes of that file system that stay free. The node refuses publishes before it uses them.")
	diskFull = define("tidewire_disk_full", gauge, "0 or 1",
		"1 while the node refuses publishes because the disk is almost full.")
	logBytes = define("tidewire_log_bytes", gauge, "bytes",
		"Bytes in the segments of all partitions that are open here.")
	logSegments = define("tidewire_log_segments", gauge, "segments",
		"Segments of all partitions that are open here.")
	poolBytes = define("tidewire_pool_bytes", gauge, "bytes", "Bytes of recycled segment files.")
	walBytes  = define("tidewire_wal_bytes", gauge, "bytes",
		"Size of the write-ahead log. 0 while it is off, because the disk has no room for it.")
	walSyncs = define("tidewire_wal_syncs_total", counter, "syncs",
		"Syncs of the write-ahead log that acks waited for. One covers the small entries of any number of partitions.")
	walCheckpoints = define("tidewire_wal_checkpoints_total", counter, "checkpoints",
		"Checkpoints of the write-ahead log. Each syncs the segment of every partition that has new entries.")
	walOverflows = define("tidewire_wal_overflows_total", counter, "writes",
		"Writes that synced their own segment because the write-ahead log was full. If this keeps rising, the disk is too slow for the checkpoints.")
	bulkWait = define("tidewire_bulk_wait_seconds_total", counter, "seconds",
		"Time for which large batches, copies and other bulk work have waited so that small writes go first. Waits at the same time add up.")
	fsyncSeconds = define("tidewire_fsync_seconds", histogram, "seconds",
		"How long fdatasync of appended entries took, including the wait for its turn. A shared sync counts once for each partition. The catalog's entries count too.")
	writtenBytes = define("tidewire_storage_written_bytes_total", counter, "bytes",
		"Bytes appended to logs and synced, including the catalog's and the frames around entries.")
	writtenItems = define("tidewire_storage_written_entries_total", counter, "entries",
		"Raft entries appended to logs and synced, including the catalog's.")
	writeAge = define("tidewire_storage_write_age_seconds", gauge, "seconds",
		"How long the oldest write under way has been running; 0 if there is none. It grows while a disk hangs.")
	writeFailed = define("tidewire_write_failed", gauge, "0 or 1",
		"1 when the node cannot serve because a write has failed or its disk is lost. The process is about to exit.")
	damaged = define("tidewire_damaged_ranges_total", counter, "ranges",
		"Corrupt ranges of records that recovery at start, a reader, or the weekly check of all segments has found. One range may be found often.",
		"by")
	repaired = define("tidewire_repaired_ranges_total", counter, "ranges",
		"Corrupt ranges that this node has fetched again from another node.")

	raftGroups = define("tidewire_raft_groups", gauge, "groups",
		"Raft groups with a replica here, including the catalog's.")
	raftLeaders = define("tidewire_raft_leaders", gauge, "groups", "Raft groups that this node leads.")
	raftChanges = define("tidewire_raft_leadership_changes_total", counter, "changes",
		"Times that this node began to lead a partition (won) or stopped (lost). Closing a partition counts as lost.",
		"change")
	raftLag = define("tidewire_raft_commit_lag_entries", gauge, "entries",
		"Entries in the log that are not known to be committed, in the partition that has the most of them.")
	followerLag = define("tidewire_raft_follower_lag_entries", gauge, "entries",
		"Entries that the slowest follower lacks, in all partitions that this node leads.")
	peerNodes = define("tidewire_peers", gauge, "nodes",
		"Other nodes of the cluster, by whether this node has a connection to them.", "state")
	raftSnapshots = define("tidewire_raft_snapshots_total", counter, "snapshots",
		"Snapshots of partitions, by result.", "result")

	catalogLed = define("tidewire_catalog_has_leader", gauge, "0 or 1",
		"Whether the catalog of streams has a leader. Without one, streams can neither be created nor changed.")
	atRisk = define("tidewire_partitions_at_risk", gauge, "partitions",
		"Partitions that this node leads and that take no more publishes if one more replica fails, because another is down, full, hung, partitioned or lagging.")
	clockDoubt = define("tidewire_clock_distrusted", gauge, "0 or 1",
		"1 while the node deletes nothing for its age, because its clock has jumped or the clocks of the nodes differ.")

	mirrorComplete = define("tidewire_mirror_complete_timestamp_seconds", gauge, "seconds",
		"A mirror in this cluster has all that its source had at this Unix time. 0 until its first copy is complete. Missing if its mirror process has never reported. As many streams as telemetry.streams says have labels of their own. (other) has the oldest time of the rest.",
		"stream")

	tierMoved = define("tidewire_tiering_moved_bytes_total", counter, "bytes",
		"Bytes that this node moved to object storage.")
	tierStored = define("tidewire_tiering_stored_bytes", gauge, "bytes",
		"Size of the records in object storage, of the partitions that this node leads.")
	tierProblem = define("tidewire_tiering_stuck", gauge, "0 or 1",
		"1 while old records stay on the disks, because this node cannot move them to object storage. `tidewire cluster status` says why.")
	tierFailures = define("tidewire_tiering_failures_total", counter, "failures",
		"Failed attempts to move records to object storage (move) or to read them there (read). An attempt fails after several requests.",
		"operation")
	tierReads = define("tidewire_tiering_reads_total", counter, "reads",
		"Reads of parts of objects, for clients that read old records.")
	tierRead = define("tidewire_tiering_read_bytes_total", counter, "bytes", "Bytes that these reads returned.")

	streams = define("tidewire_streams", gauge, "streams",
		"Streams in the catalog, by state. Deleted streams are kept until their grace time is over.", "state")
	partitions = define("tidewire_partitions", gauge, "partitions",
		"Partitions of living streams with a replica here.")
	notServing = define("tidewire_partitions_not_serving", gauge, "partitions",
		"Partitions with a replica here that take no publishes, neither here nor at a leader that this replica knows. A value above 0 that lasts longer than a start is a fault.")
	streamBatches = define("tidewire_stream_published_batches_total", counter, "batches",
		"Batches that became durable, by stream. (other) sums the streams without a label of their own.", "stream")
	streamRecords = define("tidewire_stream_published_records_total", counter, "records",
		"Records that became durable, by stream.", "stream")
	streamBytes = define("tidewire_stream_published_bytes_total", counter, "bytes",
		"Bytes of batches that became durable, by stream.", "stream")
	streamAck = define("tidewire_stream_ack_seconds", histogram, "seconds",
		"Ack latency by stream: the stage total of tidewire_publish_ack_seconds, with one observation for each Raft entry. A stream has 22 series, from the first publish that this node acks. (other) sums the streams without a label of their own.",
		"stream")
	streamOut = define("tidewire_stream_delivered_records_total", counter, "records",
		"Records that were sent to readers, by stream.", "stream")
	streamOutSize = define("tidewire_stream_delivered_bytes_total", counter, "bytes",
		"Bytes of RECORDS frames that were sent to readers, by stream.", "stream")
	streamLog = define("tidewire_stream_log_bytes", gauge, "bytes",
		"Bytes in the segments of a stream's partitions.", "stream")
	streamHeld = define("tidewire_stream_records", gauge, "records",
		"A stream holds at most this many records: the offsets from the log start to the high watermark, including those of compacted, erased and expired records.",
		"stream")
	streamLost = define("tidewire_stream_lost_records_total", counter, "records",
		"Records that retention deleted before a consumer had processed them, once for each consumer.", "stream")

	consumerLeft = define("tidewire_consumer_left_records", gauge, "records",
		"Consumer lag: records that a consumer has not committed or acked, in the partitions that this node leads. The node counts them every 10 s. If it cannot read all of a large lag, the consumer has at most this many. The consumers with the most lag have labels of their own, as many as telemetry.streams says. (other) sums the rest.",
		"stream", "consumer")
	partitionLag = define("tidewire_consumer_partition_lag_records", gauge, "records",
		"Lag of a consumer in one partition that this node leads, counted every 10 s. It can be an upper limit, as that of tidewire_consumer_left_records. A node has at most as many series as telemetry.streams says: those with the most lag. A partition without lag has none. For totals, use tidewire_consumer_left_records.",
		"stream", "consumer", "partition")
	consumerOldest = define("tidewire_consumer_oldest_seconds", gauge, "seconds",
		"How long ago the node received the oldest record that a consumer has not committed or acked; 0 if there is none.",
		"stream", "consumer")
	consumerFailed = define("tidewire_consumer_failed_jobs", gauge, "jobs",
		"Failed jobs that a queue keeps until somebody redrives or discards them, in the partitions that this node leads.",
		"stream", "consumer")
	consumerStalled = define("tidewire_consumer_stalled_seconds", gauge, "seconds",
		"How long the slowest member of a consumer group has committed none of the records that it holds. If this grows, a member hangs, and nobody else reads the partition: tidewire consumer show names it. Only the leader of the partition knows.")

	failures = define("tidewire_failures_total", counter, "failures", "Failures in all protocols, by kind. "+
		"refused: a request or connection, by protocol and reason. redelivered, dead_lettered, dropped: a record of a queue. "+
		"deduplicated: a record was not stored, because an earlier one had its message id. "+
		"rebalanced: a member has left a consumer group; a native member counts once for each of its partitions. "+
		"publish_dropped: an unacknowledged record that waited too long for its partition. "+
		"throttled: a batch had to wait for the rate limit of its stream; each attempt counts. "+
		"exhausted: a memory budget had no room. background: an attempt of a task. link_lost, client_lost: a connection to a node has "+
		"broken, or one to a client has timed out. peer_failed: another node has exited with an error. "+
		"restarted: by crash or shutdown, over the life of the data directory. "+
		"300 series can have a consumer's name, each until an hour after its last failure. (other) sums the rest.",
		"kind", "reason", "protocol", "consumer")

	findings = define("tidewire_findings", gauge, "findings",
		"The problems and warnings that tidewire why shows for the entire cluster, as this node sees it. The node examines the cluster every 10 s. about is cluster, or a kind and a name, such as node 2. As many streams and consumers as telemetry.streams says have labels of their own. (other) sums the rest.",
		"level", "kind", "about")

	forecastFull = define("tidewire_forecast_disk_full_seconds", gauge, "seconds",
		"In how many seconds the disk may be full, at the level that warnings use: 30% of the possible courses are faster. +Inf: not within a week. Missing while the node has no learned forecast that is good enough.")
	forecastLeft = define("tidewire_forecast_disk_left_seconds", gauge, "seconds",
		"In how many seconds the disk is expected to be full, as `tidewire forecast` shows it. +Inf: not within a week. A burst lowers it, so alert on the finding disk-filling.")
	forecastLoss = define("tidewire_forecast_consumer_loss_seconds", gauge, "seconds",
		"In how many seconds retention begins to delete records that a consumer has not processed, at its current speed. +Inf: not within a week. Only consumers that lag by more than a minute have this metric, and for a loss by half an hour. One node exports it for all partitions of the stream.",
		"stream", "consumer")
	forecastPeak = define("tidewire_forecast_peak_bytes", gauge, "bytes",
		"Bytes a second that the node will store in the busiest half hour of the next day.")
	forecastError = define("tidewire_forecast_error_ratio", gauge, "ratio",
		"Mean error of the forecasts of the last two weeks, as a part of the mean rate.")

	rpcCalls = define("tidewire_rpc_calls_total", counter, "calls",
		"Calls of the gRPC services that have ended, by method and code. unknown: the method does not exist.",
		"method", "code")
	rpcPanics = define("tidewire_rpc_panics_total", counter, "panics",
		"Calls of the gRPC services that failed with a panic. Each panic is a bug.")
	rpcSeconds = define("tidewire_rpc_seconds", histogram, "seconds",
		"How long calls of the gRPC services took, by method (without its first slash) and code. Methods that do not exist are not counted. status is the code in another spelling: use code, as in tidewire_rpc_calls_total.",
		"method", "code", "status")

	httpRequests = define("tidewire_http_requests_total", counter, "requests",
		"Requests over HTTP/1, by path and status. (other): the path does not exist.", "path", "code")

	metricsPartial = define("tidewire_metrics_partial", gauge, "1",
		"Always 1, and only in the answer to a client that lacks the permission read on `$SYS.METRICS`. "+
			"That answer leaves out the streams, consumers and quotas that the client may not see. user is its name.", "user")

	auditDropped = define("tidewire_audit_dropped_total", counter, "entries",
		"Acts and refusals without a line of their own in the audit log: refusals above 100 a second, which it only counts, and what came while it could not be written.")

	traceDropped = define("tidewire_trace_export_failures_total", counter, "exports",
		"Exports of spans that failed. Their spans are lost. 0 if no collector is configured.")
)

// WriteReference writes docs/reference/metrics.md.
func WriteReference(w io.Writer) error {
	var b strings.Builder
	b.WriteString(`# Metrics

Generated from the code (` + "`go generate ./broker/internal/base/telemetry`" + `); a test fails when it is stale.

A node serves them at ` + "`/metrics`" + ` on its own port, as Prometheus text or OpenMetrics, beside ` + "`go_*` and `process_*`" + `
of the Go runtime and the process. Counters begin at 0 when the process starts. Units are base units: bytes and
seconds. [Monitoring](../guides/monitoring.md) says how to watch them, and who sees which.

| metric | type | unit | labels | meaning |
|---|---|---|---|---|
`)
	for _, m := range catalogue {
		labels := ""
		for i, l := range m.Labels {
			if i > 0 {
				labels += ", "
			}
			labels += "`" + l + "`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", m.Name, m.Kind, m.Unit, labels, m.Help)
	}
	_, err := io.WriteString(w, b.String())
	return err
}
