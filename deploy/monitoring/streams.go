package monitoring

// streamsDashboard is the Grafana dashboard for the traffic of streams and the lag of consumers.
var streamsDashboard = dashboard{
	name:  "streams",
	title: "Tidewire: streams and consumers",
	help:  "Which streams are busy or large, and which consumers lag.",
	variables: []variable{
		{name: "stream", title: "Stream", label: "stream", metric: "tidewire_stream_log_bytes", many: true},
		{name: "consumer", title: "Consumer", label: "consumer", metric: "tidewire_consumer_left_records", many: true},
	},
	rows: []row{
		{
			title: "Do consumers keep up?",
			panels: []panel{
				{
					kind:    "stat",
					title:   "Streams",
					unit:    "short",
					help:    "Streams of the cluster. A stream that was deleted counts until its grace time is over, as deleted.",
					queries: []query{{expr: `max(tidewire_streams{NODES, state="live"})`}},
				},
				{
					kind:  "stat",
					title: "Lag",
					unit:  "short",
					help:  "Records that the chosen consumers have not committed or acked.",
					queries: []query{
						{expr: `sum(tidewire_consumer_left_records{NODES, stream=~"$stream", consumer=~"$consumer"}) or vector(0)`},
					},
				},
				{
					kind:  "stat",
					title: "Lag in time",
					unit:  "s",
					help:  "The age of the oldest record that one of these consumers has not committed or acked.",
					queries: []query{
						{expr: `max(tidewire_consumer_oldest_seconds{NODES, stream=~"$stream", consumer=~"$consumer"}) or vector(0)`},
					},
				},
				{
					kind:  "stat",
					title: "Lost to retention",
					unit:  "short",
					steps: redAboveZero,
					help:  "Records that retention deleted in this time before a consumer had processed them. Keep records longer, or make the consumer faster.",
					queries: []query{
						{expr: `sum(increase(tidewire_stream_lost_records_total{NODES, stream=~"$stream"}[$__range]))`},
					},
				},
				{
					kind:    "stat",
					title:   "Slowest member",
					unit:    "s",
					steps:   []step{{from: 0, color: "green"}, {from: 60, color: "orange"}, {from: 600, color: "red"}},
					help:    "How long the slowest member has committed none of the records that it holds. `tidewire consumer show` names the member. Restart it.",
					queries: []query{{expr: `max(tidewire_consumer_stalled_seconds{NODES})`}},
				},
				{
					title: "Lag by consumer",
					unit:  "short",
					help:  "The 10 consumers with the most lag. A line that rises means that the consumer is slower than the producers: run more instances of the application.",
					queries: []query{
						{
							name: "{{consumer}}: {{stream}}",
							expr: `topk(10, sum by (stream, consumer) (tidewire_consumer_left_records{NODES, stream=~"$stream", consumer=~"$consumer"}))`,
						},
					},
				},
				{
					title: "Lag in time by consumer",
					unit:  "s",
					help:  "The age of the oldest unprocessed record of the 10 slowest consumers. Compare it with the stream's retention.",
					queries: []query{
						{
							name: "{{consumer}}: {{stream}}",
							expr: `topk(10, max by (stream, consumer) (tidewire_consumer_oldest_seconds{NODES, stream=~"$stream", consumer=~"$consumer"}))`,
						},
					},
				},
				{
					title: "Failures",
					unit:  "ops",
					help:  "The 10 most frequent failures of the entire cluster, such as refusals, redeliveries and dropped jobs. `tidewire why` has their last errors.",
					queries: []query{
						{
							name: "{{kind}} {{consumer}} {{protocol}} {{reason}}",
							expr: `topk(10, sum by (kind, consumer, protocol, reason) (rate(tidewire_failures_total{NODES}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Lag by partition",
					unit:  "short",
					help:  "The 10 partitions with the most consumer lag. One line far above the others points to a hot key or a stuck member. Each node reports only its largest lags (telemetry.streams).",
					queries: []query{
						{
							name: "{{consumer}}: {{stream}}/{{partition}}",
							expr: `topk(10, max by (stream, consumer, partition) (tidewire_consumer_partition_lag_records{NODES, stream=~"$stream", consumer=~"$consumer"}) > 0)`,
						},
					},
				},
			},
		},
		{
			title: "Streams",
			panels: []panel{
				{
					title: "Published records",
					unit:  "recps",
					help:  "The 10 streams with most records.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (rate(tidewire_stream_published_records_total{NODES, stream=~"$stream"}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Published bytes",
					unit:  "Bps",
					help:  "The 10 streams with most bytes.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (rate(tidewire_stream_published_bytes_total{NODES, stream=~"$stream"}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Delivered records",
					unit:  "recps",
					help:  "The 10 streams from which readers get most records.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (rate(tidewire_stream_delivered_records_total{NODES, stream=~"$stream"}[$__rate_interval])))`,
						},
					},
				},
				{
					title: "Ack latency, p50",
					unit:  "s",
					help:  "The 10 streams with the highest median time from the arrival of a publish to its ack.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, histogram_quantile(0.5, sum by (stream, le) (rate(tidewire_stream_ack_seconds_bucket{NODES, stream=~"$stream"}[$__rate_interval]))) > 0)`,
						},
					},
				},
				{
					title: "Ack latency, p99",
					unit:  "s",
					help:  "The 10 streams with the slowest acks. If only some streams are slow, look at the nodes that hold their replicas.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, histogram_quantile(0.99, sum by (stream, le) (rate(tidewire_stream_ack_seconds_bucket{NODES, stream=~"$stream"}[$__rate_interval]))) > 0)`,
						},
					},
				},
				{
					title: "Size on disk",
					unit:  "bytes",
					help:  "The 10 largest streams, with all replicas. `tidewire stream edit NAME --max-age 7d` makes a stream keep less.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (tidewire_stream_log_bytes{NODES, stream=~"$stream"}))`,
						},
					},
				},
				{
					title: "Lost to retention by stream",
					unit:  "short",
					help:  "Records that retention deleted within an hour before a consumer had processed them.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (increase(tidewire_stream_lost_records_total{NODES, stream=~"$stream"}[1h])) > 0)`,
						},
					},
				},
				{
					title: "Batches per second",
					unit:  "ops",
					help:  "The 10 streams with most batches. Many small batches cost more than few large ones: let the producers wait a little and send more at once.",
					queries: []query{
						{
							name: "{{stream}}",
							expr: `topk(10, sum by (stream) (rate(tidewire_stream_published_batches_total{NODES, stream=~"$stream"}[$__rate_interval])))`,
						},
					},
				},
			},
		},
	},
}
