package monitoring

var streamsDashboard = dashboard{
	name: "streams", title: "Tidewire: streams and consumers", help: "Which streams are busy or large, and which consumers are behind.",
	variables: []variable{
		{name: "stream", title: "Stream", label: "stream", metric: "tidewire_stream_log_bytes", many: true},
		{name: "consumer", title: "Consumer", label: "consumer", metric: "tidewire_consumer_left_records", many: true},
	},
	rows: []row{
		{"Do consumers keep up?", []panel{
			{kind: "stat", title: "Streams", unit: "short", help: "Streams of the cluster. A stream that was deleted counts until its grace time is over, as deleted.",
				queries: []query{{"", `max(tidewire_streams{NODES, state="live"})`}}},
			{kind: "stat", title: "Records left", unit: "short", help: "Records that the chosen consumers have not finished.",
				queries: []query{{"", `sum(tidewire_consumer_left_records{NODES, stream=~"$stream", consumer=~"$consumer"}) or vector(0)`}}},
			{kind: "stat", title: "Oldest record left", unit: "s", help: "How old the oldest record is that one of these consumers has not finished.",
				queries: []query{{"", `max(tidewire_consumer_oldest_seconds{NODES, stream=~"$stream", consumer=~"$consumer"}) or vector(0)`}}},
			{kind: "stat", title: "Lost to retention", unit: "short", steps: bad,
				help:    "Records that retention deleted in this time before a consumer had finished them. Keep records longer, or make the consumer faster.",
				queries: []query{{"", `sum(increase(tidewire_stream_lost_records_total{NODES, stream=~"$stream"}[$__range]))`}}},
			{kind: "stat", title: "Slowest program", unit: "s", steps: []step{{0, "green"}, {60, "orange"}, {600, "red"}},
				help:    "How long the slowest program has finished none of the records that it has. `tidewire consumer show` names the program. Restart it.",
				queries: []query{{"", `max(tidewire_consumer_stalled_seconds{NODES})`}}},
			{title: "Records left by consumer", unit: "short", help: "The 10 consumers with most records left. A line that rises means that the consumer is slower than the producers: run more instances of the program.",
				queries: []query{{"{{consumer}}: {{stream}}", `topk(10, sum by (stream, consumer) (tidewire_consumer_left_records{NODES, stream=~"$stream", consumer=~"$consumer"}))`}}},
			{title: "Oldest record left by consumer", unit: "s", help: "How far the 10 slowest consumers are behind. Compare it with the time for which the stream keeps records.",
				queries: []query{{"{{consumer}}: {{stream}}", `topk(10, max by (stream, consumer) (tidewire_consumer_oldest_seconds{NODES, stream=~"$stream", consumer=~"$consumer"}))`}}},
		}},
		{"Streams", []panel{
			{title: "Published records", unit: "recps", help: "The 10 streams with most records.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (rate(tidewire_stream_published_records_total{NODES, stream=~"$stream"}[$__rate_interval])))`}}},
			{title: "Published bytes", unit: "Bps", help: "The 10 streams with most bytes.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (rate(tidewire_stream_published_bytes_total{NODES, stream=~"$stream"}[$__rate_interval])))`}}},
			{title: "Delivered records", unit: "recps", help: "The 10 streams from which readers get most records.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (rate(tidewire_stream_delivered_records_total{NODES, stream=~"$stream"}[$__rate_interval])))`}}},
			{title: "Size on disk", unit: "bytes", help: "The 10 largest streams, with all replicas. `tidewire stream edit NAME --max-age 7d` makes a stream keep less.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (tidewire_stream_log_bytes{NODES, stream=~"$stream"}))`}}},
			{title: "Lost to retention by stream", unit: "short", help: "Records that retention deleted within an hour before a consumer had finished them.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (increase(tidewire_stream_lost_records_total{NODES, stream=~"$stream"}[1h])) > 0)`}}},
			{title: "Batches per second", unit: "ops", help: "The 10 streams with most batches. Many small batches cost more than few large ones: let the producers wait a little and send more at once.",
				queries: []query{{"{{stream}}", `topk(10, sum by (stream) (rate(tidewire_stream_published_batches_total{NODES, stream=~"$stream"}[$__rate_interval])))`}}},
		}},
	},
}
