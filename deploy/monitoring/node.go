package monitoring

// nodeDashboard is the Grafana dashboard with the details of one node.
var nodeDashboard = dashboard{
	name:      "node",
	title:     "Tidewire: a node",
	help:      "Why one node is slow or refuses clients.",
	variables: []variable{{name: "node", title: "Node", label: "instance", metric: "tidewire_build_info"}},
	rows: []row{
		{
			title: "Is the node healthy?",
			panels: []panel{
				{
					kind:    "stat",
					title:   "Ready",
					unit:    "bool_yes_no",
					steps:   []step{{from: 0, color: "red"}, {from: 1, color: "green"}},
					help:    "Whether the node can serve clients. `tidewire health` says why it cannot.",
					queries: []query{{expr: `tidewire_ready{NODES}`}},
				},
				{
					kind:    "stat",
					title:   "Version",
					help:    "The software of the node.",
					queries: []query{{name: "{{version}}", expr: `tidewire_build_info{NODES}`}},
				},
				{
					kind:    "stat",
					title:   "Runs for",
					unit:    "s",
					help:    "If this is shorter than you expect, look at the log for the reason for the last exit.",
					queries: []query{{expr: `time() - process_start_time_seconds{NODES}`}},
				},
				{
					kind:    "stat",
					title:   "Disk free",
					unit:    "bytes",
					help:    "Before less is free than the setting storage.min-free says, the node refuses publishes.",
					queries: []query{{expr: `tidewire_disk_free_bytes{NODES}`}},
				},
				{
					kind:    "stat",
					title:   "Connections",
					unit:    "short",
					help:    "Open connections of clients. The setting limits.max-connections is the limit.",
					queries: []query{{expr: `sum(tidewire_connections{NODES})`}},
				},
				{
					kind:  "stat",
					title: "Certificates expire in",
					unit:  "s",
					steps: []step{
						{from: 0, color: "red"},
						{from: 7 * 86400, color: "orange"},
						{from: 30 * 86400, color: "green"},
					},
					help:    "Nobody can connect after that. `tidewire cert renew` renews them. Empty if the node has no certificates.",
					queries: []query{{expr: `min(tidewire_certificate_expiry_timestamp_seconds{NODES}) - time()`}},
				},
			},
		},
		{
			title: "Publishing",
			panels: []panel{
				{
					title: "Time to acknowledge",
					unit:  "s",
					help:  "99 % of the publishes are faster. queue grows with the load, fsync with a slow disk, commit with a slow network or too little CPU time.",
					queries: []query{
						{
							name: "{{stage}}",
							expr: `histogram_quantile(0.99, sum by (stage, le) (rate(tidewire_publish_ack_seconds_bucket{NODES}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Batches by answer",
					unit:  "ops",
					help:  "OK: the batch is durable. `tidewire explain CODE` says what the other codes mean.",
					queries: []query{
						{
							name: "{{code}}",
							expr: `sum by (code) (rate(tidewire_publish_batches_total{NODES}[$__rate_interval]))`,
						},
					},
				},
			},
		},
		{
			title: "Disk",
			panels: []panel{
				{
					title: "Fsync",
					unit:  "s",
					steps: []step{{from: 0, color: "green"}, {from: 0.1, color: "red"}},
					help:  "How long an fsync takes. If this is slow while little is written, something else uses the disk, or it is failing.",
					queries: []query{
						{
							name: "half are faster",
							expr: `histogram_quantile(0.5, sum by (le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval])))`,
						},
						{
							name: "99 % are faster",
							expr: `histogram_quantile(0.99, sum by (le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval])))`,
						},
						{name: "oldest write under way", expr: `tidewire_storage_write_age_seconds{NODES}`},
					},
				},
				{
					title: "Written",
					unit:  "Bps",
					help:  "Bytes that the node writes to its logs.",
					queries: []query{
						{name: "written", expr: `rate(tidewire_storage_written_bytes_total{NODES}[$__rate_interval])`},
					},
				},
				{
					title: "Space",
					unit:  "bytes",
					help:  "What uses the disk. Streams: the logs of all partitions. Recycled files: the node uses them again. If free gets near the limit, free space.",
					queries: []query{
						{name: "free", expr: `tidewire_disk_free_bytes{NODES}`},
						{name: "limit", expr: `tidewire_disk_floor_bytes{NODES}`},
						{name: "streams", expr: `tidewire_log_bytes{NODES}`},
						{name: "recycled files", expr: `tidewire_pool_bytes{NODES}`},
						{name: "write-ahead log", expr: `tidewire_wal_bytes{NODES}`},
					},
				},
				{
					title: "Corrupt records",
					unit:  "short",
					help:  "Corrupt ranges that the node has found, and those that it has fetched again from another node. Check the disk if there are any.",
					queries: []query{
						{name: "corrupt", expr: `sum(increase(tidewire_damaged_ranges_total{NODES}[1h]))`},
						{name: "repaired", expr: `increase(tidewire_repaired_ranges_total{NODES}[1h])`},
					},
				},
			},
		},
		{
			title: "Memory and processor",
			panels: []panel{
				{
					title: "Memory budgets in use",
					unit:  "percentunit",
					steps: []step{{from: 0, color: "green"}, {from: 0.9, color: "red"}},
					help:  "publish: producers are faster than the disk. outbound: readers are slow. inbound: clients send incomplete frames. hot is a cache and may be full.",
					queries: []query{
						{
							name: "{{budget}}",
							expr: `tidewire_memory_used_bytes{NODES} / tidewire_memory_limit_bytes{NODES}`,
						},
					},
				},
				{
					title: "Memory of the process",
					unit:  "bytes",
					help:  "Resident memory has mapped files too, which the kernel can take back.",
					queries: []query{
						{name: "resident", expr: `process_resident_memory_bytes{NODES}`},
						{name: "heap", expr: `go_memstats_heap_inuse_bytes{NODES}`},
					},
				},
				{
					title:   "Processor cores in use",
					unit:    "short",
					help:    "If this reaches the number of cores that the node may use, give it more, or run `tidewire cluster rebalance`.",
					queries: []query{{name: "cores", expr: `rate(process_cpu_seconds_total{NODES}[$__rate_interval])`}},
				},
				{
					title: "Open files",
					unit:  "short",
					help:  "When the limit is reached, the node refuses connections. Raise LimitNOFILE= in the systemd unit.",
					queries: []query{
						{name: "open", expr: `process_open_fds{NODES}`},
						{name: "limit", expr: `process_max_fds{NODES}`},
					},
				},
			},
		},
		{
			title: "Clients",
			panels: []panel{
				{
					title:   "Connections by protocol",
					unit:    "short",
					help:    "Open connections. tidewire and kafka: clients. http1 and http2: probes, metrics, gRPC and the commands of tidewire.",
					queries: []query{{name: "{{protocol}}", expr: `tidewire_connections{NODES}`}},
				},
				{
					title: "Closed connections",
					unit:  "ops",
					help:  "Connections that the node ended, by the code or reason. consumer: a client did not read what it had requested. vanished: its machine or network failed.",
					queries: []query{
						{
							name: "refused: {{code}}",
							expr: `rate(tidewire_refused_connections_total{NODES}[$__rate_interval]) > 0`,
						},
						{
							name: "closed: {{reason}}",
							expr: `rate(tidewire_dropped_connections_total{NODES}[$__rate_interval]) > 0`,
						},
					},
				},
				{
					title: "Calls of gRPC",
					unit:  "reqps",
					help:  "The 10 methods that are called most.",
					queries: []query{
						{
							name: "{{method}}",
							expr: `topk(10, sum by (method) (rate(tidewire_rpc_calls_total{NODES}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Delivered bytes",
					unit:  "Bps",
					help:  "Bytes sent to readers. subscribe: the node sends new records at once. fetch: the client asks for each part.",
					queries: []query{{
						name: "{{kind}}",
						expr: `rate(tidewire_deliver_bytes_total{NODES}[$__rate_interval])`,
					}},
				},
			},
		},
		{
			title: "Replicas",
			panels: []panel{
				{
					title: "Partitions",
					unit:  "short",
					help:  "Partitions that the node stores, and Raft groups that it leads. A drained node leads none.",
					queries: []query{
						{name: "stored", expr: `tidewire_partitions{NODES}`},
						{name: "led", expr: `tidewire_raft_leaders{NODES}`},
						{name: "without leader", expr: `tidewire_partitions_not_serving{NODES}`},
					},
				},
				{
					title: "Replication lag",
					unit:  "short",
					help:  "followers: what the slowest follower of this node lacks. uncommitted: what this node has written and no majority has confirmed.",
					queries: []query{
						{name: "followers", expr: `tidewire_raft_follower_lag_entries{NODES}`},
						{name: "uncommitted", expr: `tidewire_raft_commit_lag_entries{NODES}`},
					},
				},
			},
		},
	},
}
