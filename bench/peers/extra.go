package main

// extraCases are further cases for one node. They run only with -all, or if -cases selects them.
var extraCases = append([]Case{
	{
		Name:   "batching",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "fast"},
			{System: "redis-always"},
			{System: "redis-always", Client: "multi"},
		},
		Variants: []Variant{
			{Name: "16 B", Vary: func(s *Spec) { s.Size = 16 }},
			{Name: "128 B", Vary: func(s *Spec) { s.Size = 128 }},
			{Name: "1 KiB", Vary: func(s *Spec) { s.Size = 1 << 10 }},
			{
				Name: "64 KiB, 256 in flight",
				Vary: func(s *Spec) {
					s.Size = 64 << 10
					s.InFlight = 256
					s.Batch = 64
				},
			},
		},
	},
	{
		Name:    "batching, 20,000 in flight in all",
		Spec:    Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 128},
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}, {System: "jetstream", Client: "fast"}},
		Variants: []Variant{
			{Name: "1 connection", Vary: func(*Spec) {}},
			{Name: "16 connections", Vary: func(s *Spec) { s.Connections, s.InFlight = 16, inFlight/16 }},
			{Name: "256 connections", Vary: func(s *Spec) { s.Connections, s.InFlight = 256, inFlight/256 }},
		},
	},
	{
		Name:    "batching, 128,000 in flight in all",
		Spec:    Spec{Kind: publish, Connections: 2, InFlight: 256 * perBatch / 2, Batch: perBatch, Size: 128},
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}},
		Variants: []Variant{
			{Name: "1 partition", Vary: func(s *Spec) { s.Partitions = 1 }},
			{Name: "16 partitions", Vary: func(s *Spec) { s.Partitions = 16 }},
			{
				Name:  "256 partitions",
				Vary:  func(s *Spec) { s.Partitions = 256 },
				Goals: []Goal{{VsVariant: "1 partition", Limit: 0.4}},
			},
		},
	},
	{
		Name:    "publishing 10,000/s, p99",
		Spec:    Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 1 << 10, Rate: 10_000},
		Fill:    2_000_000,
		Metric:  p99,
		Entries: []Entry{{System: "tidewire"}},
		Variants: []Variant{
			{Name: "alone", Vary: func(*Spec) {}},
			{
				Name: "beside a consumer of 100 MB/s",
				Vary: func(s *Spec) {
					s.Readers = 1
					s.ReadRate = 100e6
				},
				Goals: []Goal{{VsVariant: "alone", Limit: 2}, {OtherMetric: &readRate, Limit: 95}},
			},
			{
				Name: "beside 10 consumers of 100 MB/s each",
				Vary: func(s *Spec) {
					s.Readers = 10
					s.ReadRate = 100e6
				},
				Goals: []Goal{{VsVariant: "alone", Limit: 2}, {OtherMetric: &readRate, Limit: 95}},
			},
		},
	},
	{
		Name:   "end to end, p50",
		Spec:   Spec{Kind: roundTrip, Size: 128},
		Metric: p50,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "ordered"},
			{System: "jetstream-always", Client: "ordered"},
		},
		Variants: []Variant{
			{Name: "100/s", Vary: func(s *Spec) { s.Rate = 100 }},
			{Name: "10,000/s", Vary: func(s *Spec) { s.Rate = 10_000 }},
		},
	},
	{
		Name:    "replay of 1 of 1,000 subjects",
		Spec:    Spec{Kind: replay, Size: 128, Subjects: 1000},
		Fill:    2_000_000,
		Metric:  elapsed,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered"}},
	},
	{
		Name:    "queue, one worker acknowledges each record",
		Spec:    Spec{Kind: replay, Size: 128},
		Fill:    400_000,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire", Client: "acks"}, {System: "jetstream", Client: "acks"}},
		Goals:   []Goal{{VsSystem: "jetstream", Limit: 3}},
	},
	{
		Name:    "get by key, 10,000 keys",
		Spec:    Spec{Kind: get, Connections: 16, InFlight: 64, Batch: 1, Size: 128, Subjects: 10_000},
		Fill:    400_000,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream"}},
		Goals:   []Goal{{Limit: 200}},
	},
	{
		Name:    "1 KiB that compresses to a quarter",
		Spec:    Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 1 << 10, Redundant: true},
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}},
		Variants: []Variant{
			{Name: "as it is", Vary: func(*Spec) {}},
			{Name: "zstd", Vary: func(s *Spec) { s.Compress = true }},
		},
	},
	{
		Name:    "replay, 1 KiB",
		Spec:    Spec{Kind: replay, Size: 1 << 10},
		Fill:    2_000_000,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}},
		Variants: []Variant{
			{Name: "alone", Vary: func(*Spec) {}},
			{
				Name: "beside a consumer of 1 MB/s",
				Vary: func(s *Spec) {
					s.Readers = 1
					s.ReadRate = 1e6
				},
				Goals: []Goal{{VsVariant: "alone", Limit: 0.9}, {OtherMetric: &readRate, Limit: 0.95}},
			},
		},
	},
	{
		Name:    "bytes to the disk a byte, into fresh segments",
		Spec:    Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 1 << 10},
		Metric:  diskWrites,
		Entries: []Entry{{System: "tidewire"}},
		Goals:   []Goal{{Limit: 2.1}},
	},
	{
		Name: "bytes to the disk a byte, into recycled segments",
		Spec: Spec{
			Kind:        publish,
			Connections: 1,
			InFlight:    inFlight,
			Batch:       perBatch,
			Size:        1 << 10,
			MaxBytes:    512 << 20,
		},
		Fill:    2_000_000,
		Metric:  diskWrites,
		Entries: []Entry{{System: "tidewire"}},
		Goals:   []Goal{{Limit: 1.1}},
	},
	{
		Name:    "1,000 idle streams",
		Spec:    Spec{Kind: idle, Streams: 1000},
		Metric:  busy,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream"}},
		Goals:   []Goal{{Limit: 1}, {OtherMetric: &anonymous, Limit: 80}},
	},
	{
		Name:    "50 GB under 2 GB of retention, 5 GB at a time",
		Loads:   10,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}},
		Spec: Spec{
			Kind:        publish,
			Connections: 1,
			InFlight:    inFlight,
			Batch:       perBatch,
			Size:        1 << 10,
			MaxBytes:    2e9,
			Records:     5_000_000_000 / (1 << 10),
		},
		Goals: []Goal{
			{OtherMetric: &p99, NoGrowth: true, Limit: 1.5},
			{OtherMetric: &anonymous, NoGrowth: true, Limit: 1.2},
			{OtherMetric: &stored, NoGrowth: true, Limit: 1.1},
			{OtherMetric: &logSize, Limit: 2000},
			{OtherMetric: &stored, Limit: 3500},
		},
	}, // includes segments that wait to be recycled
}, append(natsClientCases, kafkaClientCases("", func(s Spec) Spec { return s })...)...)
