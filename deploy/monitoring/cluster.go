package monitoring

var clusterDashboard = dashboard{
	name: "cluster", title: "Tidewire: cluster", help: "Whether a cluster is healthy, and which of its nodes are not.",
	rows: []row{
		{"Is the cluster healthy?", []panel{
			{kind: "stat", title: "Nodes down", unit: "short", steps: bad, help: "Nodes that do not answer the others. `tidewire cluster status` names them. Start or replace them.",
				queries: []query{{"", `max(tidewire_peers{NODES, state="down"}) or vector(0)`}}},
			{kind: "stat", title: "Nodes not ready", unit: "short", steps: bad, help: "Nodes that run, but cannot serve clients. `tidewire health` says why.",
				queries: []query{{"", `count(tidewire_ready{NODES} == 0) or vector(0)`}}},
			{kind: "stat", title: "Partitions without leader", unit: "short", steps: bad, help: "They accept no publishes. Start the nodes that are down.",
				queries: []query{{"", `max(tidewire_partitions_not_serving{NODES})`}}},
			{kind: "stat", title: "Partitions at risk", unit: "short", steps: bad, help: "They stop if one more node fails, because a replica is down or lagging.",
				queries: []query{{"", `sum(tidewire_partitions_at_risk{NODES})`}}},
			{kind: "stat", title: "Fullest disk", unit: "percentunit", steps: []step{{0, "green"}, {0.8, "orange"}, {0.9, "red"}},
				help:    "How much of the fullest disk is in use. A node refuses publishes before its disk is full. Free space, or shorten the retention of streams.",
				queries: []query{{"", `max(1 - tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`}}},
			{kind: "stat", title: "Lost by consumers", unit: "short", steps: bad,
				help:    "Records that retention deleted in this time before a consumer had processed them. The dashboard of the streams shows where.",
				queries: []query{{"", `sum(increase(tidewire_stream_lost_records_total{NODES}[$__range]))`}}},
			{kind: "table", title: "Findings", help: "What the nodes find wrong, and how many of them report it. `tidewire why` names the causes, and how to fix them. Empty if nothing is wrong.",
				queries: []query{{"Reported by", `count by (level, kind, about) (tidewire_findings{NODES})`}}},
			{kind: "table", title: "Nodes", help: "All nodes of the cluster.", queries: []query{
				{"Ready", `max by (instance) (tidewire_ready{NODES})`},
				{"Leads", `max by (instance) (tidewire_raft_leaders{NODES})`},
				{"Partitions", `max by (instance) (tidewire_partitions{NODES})`},
				{"Connections", `sum by (instance) (tidewire_connections{NODES})`},
				{"Disk free|percentunit", `max by (instance) (tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`},
				{"Published|Bps", `sum by (instance) (rate(tidewire_publish_bytes_total{NODES}[$__rate_interval]))`},
				{"Up since|dateTimeFromNow", `1000 * max by (instance) (process_start_time_seconds{NODES})`},
			}},
		}},
		{"Traffic", []panel{
			{title: "Records", unit: "recps", help: "Records that were acknowledged, and records that were sent to readers.", queries: []query{
				{"published", `sum(rate(tidewire_publish_records_total{NODES}[$__rate_interval]))`},
				{"delivered", `sum(rate(tidewire_deliver_records_total{NODES}[$__rate_interval]))`}}},
			{title: "Bytes", unit: "Bps", help: "Bytes that clients published, and bytes that were sent to readers.", queries: []query{
				{"published", `sum(rate(tidewire_publish_bytes_total{NODES, code="OK"}[$__rate_interval]))`},
				{"delivered", `sum(rate(tidewire_deliver_bytes_total{NODES}[$__rate_interval]))`}}},
			{title: "Refused publishes", unit: "ops", help: "Batches that were refused, by code. `tidewire explain CODE` says why. OVERLOADED: the nodes are slower than the producers.",
				queries: []query{{"{{code}}", `sum by (code) (rate(tidewire_publish_batches_total{NODES, code!="OK"}[$__rate_interval]))`}}},
			{title: "Busiest nodes", unit: "Bps", help: "Bytes published, for the 10 nodes that take most. If one has far more than the others, run `tidewire cluster rebalance`.",
				queries: []query{{"{{instance}}", `topk(10, sum by (instance) (rate(tidewire_publish_bytes_total{NODES, code="OK"}[$__rate_interval])))`}}},
		}},
		{"Speed", []panel{
			{title: "Time to acknowledge", unit: "s", help: "99 % of the publishes are faster. queue grows with the load, fsync with slow disks, commit with a slow network or too little CPU time.",
				queries: []query{{"{{stage}}", `histogram_quantile(0.99, sum by (stage, le) (rate(tidewire_publish_ack_seconds_bucket{NODES}[$__rate_interval])))`}}},
			{title: "Slowest disks", unit: "s", steps: []step{{0, "green"}, {0.1, "red"}}, help: "99 % of the fsyncs are faster, for the 10 slowest nodes. A slow disk delays all partitions that the node leads.",
				queries: []query{{"{{instance}}", `topk(10, histogram_quantile(0.99, sum by (instance, le) (rate(tidewire_fsync_seconds_bucket{NODES}[$__rate_interval]))))`}}},
		}},
		{"Replicas", []panel{
			{title: "Replica lag", unit: "short", help: "Entries that the slowest replica lacks, by leader. It should be near 0, except after a node has started. If it grows, a disk is too slow or full.",
				queries: []query{{"{{instance}}", `topk(10, tidewire_raft_follower_lag_entries{NODES})`}}},
			{title: "Changes of leaders", unit: "short", help: "How often partitions got another leader, within 5 minutes. After a restart some changes are normal. Steady changes mean a bad network or disks that hang.",
				queries: []query{{"{{instance}}", `topk(10, sum by (instance) (increase(tidewire_raft_leadership_changes_total{NODES, change="won"}[5m])))`}}},
		}},
		{"Space", []panel{
			{title: "Free space", unit: "percentunit", steps: []step{{0, "red"}, {0.1, "green"}}, help: "The free part of the 10 fullest disks.",
				queries: []query{{"{{instance}}", `bottomk(10, tidewire_disk_free_bytes{NODES} / tidewire_disk_size_bytes{NODES})`}}},
			{title: "Time until full", unit: "s", help: "If the disks fill as fast as in the last hour, for the 10 that are full first. Nodes whose disk does not fill are not here.",
				queries: []query{{"{{instance}}", `bottomk(10, (tidewire_disk_free_bytes{NODES} - tidewire_disk_floor_bytes{NODES}) / (-deriv(tidewire_disk_free_bytes{NODES}[1h]) > 0) < 30 * 24 * 3600)`}}},
		}},
	},
}
