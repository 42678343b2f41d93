package monitoring

var nodeDashboard = dashboard{
	name: "node", title: "Tidewire: a node", help: "Why one node is slow or refuses clients.",
	variables: []variable{{name: "node", title: "Node", label: "instance", metric: "tidewire_build_info"}},
	rows: []row{
		{"Is the node healthy?", []panel{
			{kind: "stat", title: "Ready", unit: "bool_yes_no", steps: []step{{0, "red"}, {1, "green"}}, help: "Whether the node can serve clients. `tidewire health` says why it cannot.",
				queries: []query{{"", `tidewire_ready{NODES}`}}},
			{kind: "stat", title: "Version", help: "The software of the node.", queries: []query{{"{{version}}", `tidewire_build_info{NODES}`}}},
			{kind: "stat", title: "Runs for", unit: "s", help: "If this is shorter than you expect, look at the log for the reason for the last exit.",
				queries: []query{{"", `time() - process_start_time_seconds{NODES}`}}},
			{kind: "stat", title: "Disk free", unit: "bytes", help: "Before less is free than the setting storage.min-free says, the node refuses publishes.",
				queries: []query{{"", `tidewire_disk_free_bytes{NODES}`}}},
			{kind: "stat", title: "Connections", unit: "short", help: "Open connections of clients. The setting limits.max-connections is the limit.",
				queries: []query{{"", `sum(tidewire_connections{NODES})`}}},
			{kind: "stat", title: "Certificates expire in", unit: "s", steps: []step{{0, "red"}, {7 * 86400, "orange"}, {30 * 86400, "green"}},
				help:    "Nobody can connect after that. `tidewire cert renew` renews them. Empty if the node has no certificates.",
				queries: []query{{"", `min(tidewire_certificate_expiry_timestamp_seconds{NODES}) - time()`}}},
		}},
		{"Publishing", []panel{
			{title: "Time to acknowledge", unit: "s", help: "99 % of the publishes are faster. queue grows with the load, fsync with a slow disk, commit with a slow network or too little CPU time.",
				queries: []query{{"{{stage}}", `histogram_quantile(0.99, sum by (stage, le) (rate(tidewire_publish_ack_seconds_bucket{NODES}[$__rate_interval])))`}}},
			{title: "Batches by answer", unit: "ops", help: "OK: the batch is durable. `tidewire explain CODE` says what the other codes mean.",
				queries: []query{{"{{code}}", `sum by (code) (rate(tidewire_publish_batches_total{NODES}[$__rate_interval]))`}}},
		}},
		{"Disk", []panel{
			{title: "Fsync", unit: "s", steps: []step{{0, "green"}, {0.1, "red"}}, help: "How long an fsync takes. If this is slow while little is written, something else uses the disk, or it is failing.", queries: []query{
				{"half are faster", `histogram_quantile(0.5, sum by (le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval])))`},
				{"99 % are faster", `histogram_quantile(0.99, sum by (le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval])))`},
				{"oldest write under way", `tidewire_storage_write_age_seconds{NODES}`}}},
			{title: "Written", unit: "Bps", help: "Bytes that the node writes to its logs.",
				queries: []query{{"written", `rate(tidewire_storage_written_bytes_total{NODES}[$__rate_interval])`}}},
			{title: "Space", unit: "bytes", help: "What uses the disk. Streams: the logs of all partitions. Recycled files: the node uses them again. If free gets near the limit, free space.", queries: []query{
				{"free", `tidewire_disk_free_bytes{NODES}`},
				{"limit", `tidewire_disk_floor_bytes{NODES}`},
				{"streams", `tidewire_log_bytes{NODES}`},
				{"recycled files", `tidewire_pool_bytes{NODES}`},
				{"write-ahead log", `tidewire_wal_bytes{NODES}`}}},
			{title: "Corrupt records", unit: "short", help: "Corrupt ranges that the node has found, and those that it has fetched again from another node. Check the disk if there are any.", queries: []query{
				{"corrupt", `sum(increase(tidewire_damaged_ranges_total{NODES}[1h]))`},
				{"repaired", `increase(tidewire_repaired_ranges_total{NODES}[1h])`}}},
		}},
		{"Memory and processor", []panel{
			{title: "Memory budgets in use", unit: "percentunit", steps: []step{{0, "green"}, {0.9, "red"}},
				help:    "publish: producers are faster than the disk. outbound: readers are slow. inbound: clients send incomplete frames. hot is a cache and may be full.",
				queries: []query{{"{{budget}}", `tidewire_memory_used_bytes{NODES} / tidewire_memory_limit_bytes{NODES}`}}},
			{title: "Memory of the process", unit: "bytes", help: "Resident memory has mapped files too, which the kernel can take back.", queries: []query{
				{"resident", `process_resident_memory_bytes{NODES}`},
				{"heap", `go_memstats_heap_inuse_bytes{NODES}`}}},
			{title: "Processor cores in use", unit: "short", help: "If this reaches the number of cores that the node may use, give it more, or run `tidewire cluster rebalance`.",
				queries: []query{{"cores", `rate(process_cpu_seconds_total{NODES}[$__rate_interval])`}}},
			{title: "Open files", unit: "short", help: "When the limit is reached, the node refuses connections. Raise LimitNOFILE= in the systemd unit.", queries: []query{
				{"open", `process_open_fds{NODES}`},
				{"limit", `process_max_fds{NODES}`}}},
		}},
		{"Clients", []panel{
			{title: "Connections by protocol", unit: "short", help: "Open connections. tidewire and kafka: clients. http1 and http2: probes, metrics, gRPC and the commands of tidewire.",
				queries: []query{{"{{protocol}}", `tidewire_connections{NODES}`}}},
			{title: "Closed connections", unit: "ops", help: "Connections that the node ended, by the code or reason. consumer: a client did not read what it had requested. vanished: its machine or network failed.", queries: []query{
				{"refused: {{code}}", `rate(tidewire_refused_connections_total{NODES}[$__rate_interval]) > 0`},
				{"closed: {{reason}}", `rate(tidewire_dropped_connections_total{NODES}[$__rate_interval]) > 0`}}},
			{title: "Calls of gRPC", unit: "reqps", help: "The 10 methods that are called most.",
				queries: []query{{"{{method}}", `topk(10, sum by (method) (rate(tidewire_rpc_calls_total{NODES}[$__rate_interval])))`}}},
			{title: "Delivered bytes", unit: "Bps", help: "Bytes sent to readers. subscribe: the node sends new records at once. fetch: the client asks for each part.",
				queries: []query{{"{{kind}}", `rate(tidewire_deliver_bytes_total{NODES}[$__rate_interval])`}}},
		}},
		{"Replicas", []panel{
			{title: "Partitions", unit: "short", help: "Partitions that the node stores, and Raft groups that it leads. A drained node leads none.", queries: []query{
				{"stored", `tidewire_partitions{NODES}`},
				{"led", `tidewire_raft_leaders{NODES}`},
				{"without leader", `tidewire_partitions_not_serving{NODES}`}}},
			{title: "Replication lag", unit: "short", help: "followers: what the slowest follower of this node lacks. uncommitted: what this node has written and no majority has confirmed.", queries: []query{
				{"followers", `tidewire_raft_follower_lag_entries{NODES}`},
				{"uncommitted", `tidewire_raft_commit_lag_entries{NODES}`}}},
		}},
	},
}
