package monitoring

// clusterDashboard is the Grafana dashboard that gives an overview of a whole cluster.
var clusterDashboard = dashboard{
	name:  "cluster",
	title: "Tidewire: cluster",
	help:  "Whether a cluster is healthy, and which of its nodes are not.",
	rows: []row{
		{
			title: "Is the cluster healthy?",
			panels: []panel{
				{
					kind:    "stat",
					title:   "Nodes down",
					unit:    "short",
					steps:   redAboveZero,
					help:    "Nodes that do not answer the others. `tidewire cluster status` names them. Start or replace them.",
					queries: []query{{expr: `max(tidewire_peers{NODES, state="down"}) or vector(0)`}},
				},
				{
					kind:    "stat",
					title:   "Nodes not ready",
					unit:    "short",
					steps:   redAboveZero,
					help:    "Nodes that run, but cannot serve clients. `tidewire health` says why.",
					queries: []query{{expr: `count(tidewire_ready{NODES} == 0) or vector(0)`}},
				},
				{
					kind:    "stat",
					title:   "Partitions without leader",
					unit:    "short",
					steps:   redAboveZero,
					help:    "They accept no publishes. Start the nodes that are down.",
					queries: []query{{expr: `max(tidewire_partitions_not_serving{NODES})`}},
				},
				{
					kind:    "stat",
					title:   "Partitions at risk",
					unit:    "short",
					steps:   redAboveZero,
					help:    "They stop if one more node fails, because a replica is down or lagging.",
					queries: []query{{expr: `sum(tidewire_partitions_at_risk{NODES})`}},
				},
				{
					kind:    "stat",
					title:   "Fullest disk",
					unit:    "percentunit",
					steps:   []step{{from: 0, color: "green"}, {from: 0.8, color: "orange"}, {from: 0.9, color: "red"}},
					help:    "How much of the fullest disk is in use. A node refuses publishes before its disk is full. Free space, or shorten the retention of streams.",
					queries: []query{{expr: `max(1 - tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`}},
				},
				{
					kind:    "stat",
					title:   "Lost by consumers",
					unit:    "short",
					steps:   redAboveZero,
					help:    "Records that retention deleted in this time before a consumer had processed them. The dashboard of the streams shows where.",
					queries: []query{{expr: `sum(increase(tidewire_stream_lost_records_total{NODES}[$__range]))`}},
				},
				{
					kind:  "table",
					title: "Findings",
					help:  "What the nodes find wrong, and how many of them report it. `tidewire why` names the causes, and how to fix them. Empty if nothing is wrong.",
					queries: []query{{
						name: "Reported by",
						expr: `count by (level, kind, about) (tidewire_findings{NODES})`,
					}},
				},
				{
					kind:  "table",
					title: "Nodes",
					help:  "All nodes of the cluster.",
					queries: []query{
						{name: "Ready", expr: `max by (instance) (tidewire_ready{NODES})`},
						{name: "Leads", expr: `max by (instance) (tidewire_raft_leaders{NODES})`},
						{name: "Partitions", expr: `max by (instance) (tidewire_partitions{NODES})`},
						{name: "Connections", expr: `sum by (instance) (tidewire_connections{NODES})`},
						{
							name: "Disk free|percentunit",
							expr: `max by (instance) (tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`,
						},
						{
							name: "Published|Bps",
							expr: `sum by (instance) (rate(tidewire_publish_bytes_total{NODES}[$__rate_interval]))`,
						},
						{
							name: "Up since|dateTimeFromNow",
							expr: `1000 * max by (instance) (process_start_time_seconds{NODES})`,
						},
					},
				},
			},
		},
		{
			title: "Traffic",
			panels: []panel{
				{
					title: "Records",
					unit:  "recps",
					help:  "Records that were acknowledged, and records that were sent to readers.",
					queries: []query{
						{name: "published", expr: `sum(rate(tidewire_publish_records_total{NODES}[$__rate_interval]))`},
						{name: "delivered", expr: `sum(rate(tidewire_deliver_records_total{NODES}[$__rate_interval]))`},
					},
				},
				{
					title: "Bytes",
					unit:  "Bps",
					help:  "Bytes that clients published, and bytes that were sent to readers.",
					queries: []query{
						{
							name: "published",
							expr: `sum(rate(tidewire_publish_bytes_total{NODES, code="OK"}[$__rate_interval]))`,
						},
						{name: "delivered", expr: `sum(rate(tidewire_deliver_bytes_total{NODES}[$__rate_interval]))`},
					},
				},
				{
					title: "Refused publishes",
					unit:  "ops",
					help:  "Batches that were refused, by code. `tidewire explain CODE` says why. OVERLOADED: the nodes are slower than the producers.",
					queries: []query{
						{
							name: "{{code}}",
							expr: `sum by (code) (rate(tidewire_publish_batches_total{NODES, code!="OK"}[$__rate_interval]))`,
						},
					},
				},
				{
					title: "Busiest nodes",
					unit:  "Bps",
					help:  "Bytes published, for the 10 nodes that take most. If one has far more than the others, run `tidewire cluster rebalance`.",
					queries: []query{
						{
							name: "{{instance}}",
							expr: `topk(10, sum by (instance) (rate(tidewire_publish_bytes_total{NODES, code="OK"}[$__rate_interval])))`,
						},
					},
				},
			},
		},
		{
			title: "Speed",
			panels: []panel{
				{
					title: "Time to acknowledge",
					unit:  "s",
					help:  "99 % of the publishes are faster. queue grows with the load, fsync with slow disks, commit with a slow network or too little CPU time.",
					queries: []query{
						{
							name: "{{stage}}",
							expr: `histogram_quantile(0.99, sum by (stage, le) (rate(tidewire_publish_ack_seconds_bucket{NODES}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Slowest disks",
					unit:  "s",
					steps: []step{{from: 0, color: "green"}, {from: 0.1, color: "red"}},
					help:  "99 % of the fsyncs are faster, for the 10 slowest nodes. A slow disk delays all partitions that the node leads.",
					queries: []query{
						{
							name: "{{instance}}",
							expr: `topk(10, histogram_quantile(0.99, sum by (instance, le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval]))))`,
						},
					},
				},
			},
		},
		{
			title: "Replicas",
			panels: []panel{
				{
					title:   "Replica lag",
					unit:    "short",
					help:    "Entries that the slowest replica lacks, by leader. It should be near 0, except after a node has started. If it grows, a disk is too slow or full.",
					queries: []query{{name: "{{instance}}", expr: `topk(10, tidewire_raft_follower_lag_entries{NODES})`}},
				},
				{
					title: "Changes of leaders",
					unit:  "short",
					help:  "How often partitions got another leader, within 5 minutes. After a restart some changes are normal. Steady changes mean a bad network or disks that hang.",
					queries: []query{
						{
							name: "{{instance}}",
							expr: `topk(10, sum by (instance) (increase(tidewire_raft_leadership_changes_total{NODES, change="won"}[5m])))`,
						},
					},
				},
			},
		},
		{
			title: "Space",
			panels: []panel{
				{
					title: "Free space",
					unit:  "percentunit",
					steps: []step{{from: 0, color: "red"}, {from: 0.1, color: "green"}},
					help:  "The free part of the 10 fullest disks.",
					queries: []query{
						{
							name: "{{instance}}",
							expr: `bottomk(10, tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`,
						},
					},
				},
				{
					title: "Time until full",
					unit:  "s",
					help:  "If the disks fill as fast as in the last hour, for the 10 that are full first. Nodes whose disk does not fill are not here.",
					queries: []query{
						{
							name: "{{instance}}",
							expr: `bottomk(10, (tidewire_disk_free_bytes{NODES} - tidewire_disk_floor_bytes{NODES}) / (-deriv(tidewire_disk_free_bytes{NODES}[1h]) > 0) < 30 * 24 * 3600)`,
						},
					},
				},
			},
		},
	},
}
