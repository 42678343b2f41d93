package config

import (
	"time"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// table lists every setting. TestTable fails if it lacks a field of broker.Config.
var table = finish([]Setting{
	{
		Key:   "listen",
		Kind:  Text,
		field: func(c *Config) any { return &c.Address },
		Doc:   "`ADDRESS` to listen on; port 0 picks a free port",
	},
	{
		Key:   "admin.listen",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.AdminAddress },
		Doc:   "`ADDRESS` that serves metrics, probes, the console and the admin API. Without it, the node serves them at the address for clients",
	},
	{
		Key:   "nats.listen",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.NATSAddress },
		Doc:   "`ADDRESS` for NATS clients, such as 127.0.0.1:4222. Without it, the node does not serve them",
	},
	{
		Key:   "nats.advertise",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.NATSAdvertise },
		Doc: "`ADDR` that NATS clients learn for this node, or off. With off, its clients learn of no other node either. " +
			"Without it, the node takes nats.listen, and for 0.0.0.0 the host at which other nodes reach it",
	},
	{
		Key:   "nats.advertise-external",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.NATSExternalAdvertise },
		Doc:   "`ADDR` at which outside NATS clients reach this node. It must lead to nats.listen-external",
	},
	{
		Key:   "nats.listen-external",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.NATSExternalAddress },
		Doc:   "`ADDR` to listen on for outside NATS clients. Without it, the node takes the host of nats.listen and the port of nats.advertise-external",
	},
	{
		Key:   "nats.max-payload",
		Kind:  Bytes,
		Min:   wire.MaxBatch - 1<<10,
		Max:   wire.MaxRecord,
		field: func(c *Config) any { return &c.NATSMaxPayload },
		Doc: "`N` bytes that a NATS message may have (max_payload). Its headers count too. A stream gets this limit if a NATS client creates or updates it " +
			"without max_msg_size",
	},
	{
		Key:   "kafka.enabled",
		Kind:  Bool,
		field: func(c *Config) any { return &c.KafkaEnabled },
		Doc:   "serve Kafka clients at the node's own address. Set it on all nodes",
	},
	{
		Key:   "kafka.auto-create",
		Kind:  Bool,
		field: func(c *Config) any { return &c.KafkaAutoCreate },
		Doc:   "create a missing topic when a Kafka client asks for it. The client's ACLs and quotas apply. Set it on all nodes; tidewire dev always does this",
	},
	{
		Key:   "kafka.partitions",
		Kind:  Count,
		Min:   1,
		Max:   catalog.MaxPartitions,
		field: func(c *Config) any { return &c.KafkaPartitions },
		Doc:   "`N` partitions for a new topic whose Kafka client names no number. Set it on all nodes",
	},
	{
		Key:   "kafka.rack-reads",
		Kind:  Bool,
		field: func(c *Config) any { return &c.KafkaRackReads },
		Doc:   "send a Kafka consumer to a replica in the zone that its client.rack names. If that replica crashes, some clients stall for minutes. Set it on all nodes",
	},
	{
		Key:   "kafka.listen",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.KafkaAddress },
		Doc:   "one more `ADDRESS` for Kafka clients. They learn the own addresses of the nodes there. It counts only with kafka.enabled",
	},
	{
		Key:   "kafka.group-expiry",
		Kind:  Duration,
		None:  true,
		Min:   1000 * ms,
		Max:   3650 * day,
		field: func(c *Config) any { return &c.KafkaGroupExpiry },
		Doc:   "delete a Kafka consumer group that is unused for this time. It is unused while it has no member, no commit and no seek. Set it on all nodes",
	},
	{
		Key:   "data",
		Kind:  Text,
		Path:  true,
		field: func(c *Config) any { return &c.DataDir },
		Doc:   "`DIR` for the node's data; the node creates it if it does not exist",
	},
	{
		Key:   "insecure",
		Kind:  Bool,
		field: func(c *Config) any { return &c.Insecure },
		Doc:   "allow an address that others can reach, although anyone may do anything. Also allows a node that had certificates to run without them",
	},
	{
		Key:   "dev",
		Kind:  Bool,
		field: func(c *Config) any { return &c.Dev },
		Doc:   "create a stream when a client publishes to a subject that no stream captures",
	},

	{
		Key:   "join",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.Join },
		Doc: "`ADDRESS` of a node of the cluster to join, or several separated by commas. " +
			"Without it, a node with an empty data directory starts a new cluster",
	},
	{
		Key:   "advertise",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.Advertise },
		Doc:   "`ADDRESS` at which other nodes and clients reach this node. Without it, they use the address that the node listens on",
	},
	{
		Key:   "advertise-external",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.ExternalAdvertise },
		Doc:   "`ADDRESS` at which outside clients reach this node. It must lead to listen-external. Set it on all nodes",
	},
	{
		Key:   "listen-external",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.ExternalAddress },
		Doc: "`ADDRESS` to listen on for outside clients. Clients that connect there learn the external addresses of the nodes. " +
			"Without it, the node takes the host of listen and the port of advertise-external",
	},
	{
		Key:   "certs",
		Kind:  Text,
		Path:  true,
		None:  true,
		field: func(c *Config) any { return &c.Certs },
		Doc: "`DIR` with the node's certificates, as `tidewire cert` makes it. With certificates, the node speaks only TLS, and clients must prove who they are. " +
			"Without this setting, the node looks for certificates in the directory certs of its data",
	},
	{
		Key:    "token",
		Kind:   Text,
		None:   true,
		Secret: true,
		field:  func(c *Config) any { return &c.Token },
		Doc: "`TOKEN` with which a node with an empty data directory joins a cluster with TLS, or the file that contains it. " +
			"`tidewire token create --node` makes one",
	},
	{
		Key:   "replace",
		Kind:  Count,
		Max:   1 << 32,
		field: func(c *Config) any { return &c.Replace },
		Doc:   "number of the `NODE` that this node replaces after a lost disk, 0 for none. A node that has already joined ignores this",
	},
	{
		Key:   "cluster.name",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.ClusterName },
		Doc: "`NAME` of the cluster in the console's header, such as frankfurt. Give every node the same one. " +
			"Without it, the console shows the first eight digits of the cluster's id",
	},
	{
		Key:    "cluster.secret",
		Kind:   Text,
		None:   true,
		Secret: true,
		field:  func(c *Config) any { return &c.Secret },
		Doc: "secret of at least 16 characters that all nodes of a cluster share. Each node proves to the others that it knows the secret. " +
			"Without a secret, a node accepts no other node",
	},
	{
		Key:   "cluster.nodes",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.Nodes },
		Doc: "`LIST` of the addresses of all nodes, in place of join. Separate them by commas, and give every node the same list. Nodes with empty data directories begin one " +
			"cluster when all of them are there. If there is a cluster, they join it, and a node that has lost its disk takes its old place",
	},
	{
		Key:   "cluster.move-rate",
		Kind:  Bytes,
		Min:   64 << 10,
		Max:   1 << 40,
		None:  true,
		field: func(c *Config) any { return &c.MoveRate },
		Doc:   "`N` bytes a second that new replicas get from the node. Records that are published meanwhile do not count",
	},
	{
		Key:   "cluster.max-format",
		Kind:  Count,
		Max:   1 << 16,
		field: func(c *Config) any { return &c.MaxFormat },
		Doc: "newest data format `N` that the cluster may use, 0 for no limit. It keeps a rollback possible after an upgrade: " +
			"with 21 you can return to 0.3.0. Features that need a newer format are off while any node has this setting",
	},

	{
		Key:   issuersKey,
		Kind:  List,
		None:  true,
		field: func(c *Config) any { return &c.Issuers },
		Doc:   "`LIST` of OIDC issuers whose tokens the node accepts, in YAML or JSON. They need certificates. " + docSameOnAllNodes,
	},

	{
		Key:   "probation.off",
		Kind:  Bool,
		field: func(c *Config) any { return &c.ProbationOff },
		Doc:   "let a node that hangs or stalls keep leading. It then loses its partitions only when its connections or writes time out. Give all nodes the same value",
	},

	{
		Key:   "yield.off",
		Kind:  Bool,
		field: func(c *Config) any { return &c.YieldOff },
		Doc:   "let bulk work run at full speed, even if it delays small writes. That is large batches, copies of replicas, compaction, and the creation and deletion of partitions",
	},

	{
		Key:   "node.zone",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.Zone },
		Doc:   "`NAME` of the zone or rack in which the node runs. The replicas of a partition go to different zones. Without it, the node counts as a zone of its own",
	},

	{
		Key:   "autopilot.down-after",
		Kind:  Duration,
		Min:   1000 * ms,
		Max:   365 * day,
		field: func(c *Config) any { return &c.AutopilotDownAfter },
		Doc:   "how long a node must be down before its replicas move. " + docSameOnAllNodes,
	},
	{
		Key:   "autopilot.slow-after",
		Kind:  Duration,
		Min:   1000 * ms,
		Max:   30 * day,
		field: func(c *Config) any { return &c.AutopilotSlowAfter },
		Doc:   "how long a disk must be slow before its leaderships move. They come back when it has been healthy for six times as long. " + docSameOnAllNodes,
	},
	{
		Key:   "autopilot.lift-after",
		Kind:  Duration,
		Min:   1000 * ms,
		Max:   30 * day,
		field: func(c *Config) any { return &c.AutopilotLiftAfter },
		Doc:   "how long a rate limit must be idle before it is lifted. That holds for the limits of the autopilot, which adjusts them three times as often. " + docSameOnAllNodes,
	},
	{
		Key:   "autopilot.fill",
		Kind:  Ratio,
		field: func(c *Config) any { return &c.AutopilotFill },
		Doc:   "part of a disk above which it is too full. Such a disk gets no new replicas, and the autopilot moves some away. " + docSameOnAllNodes,
	},

	{
		Key:        "log.level",
		Kind:       Text,
		OneOf:      []string{"debug", "info", "warn", "error"},
		Reloadable: true,
		field:      func(c *Config) any { return &c.LogLevel },
		Doc:        "lowest `LEVEL` that the node logs: debug, info, warn, error",
	},
	{
		Key:   "log.format",
		Kind:  Text,
		OneOf: []string{"text", "json"},
		field: func(c *Config) any { return &c.LogFormat },
		Doc:   "format of the log: text or json",
	},
	{
		Key:   "log.audit",
		Kind:  Text,
		Path:  true,
		None:  true,
		field: func(c *Config) any { return &c.AuditLog },
		Doc:   "`FILE` that gets administrative actions and refusals, one JSON object per line. Without it, they go to the log",
	},

	{
		Key:     "limits.max-connections",
		Kind:    Count,
		Min:     1,
		Max:     1 << 20,
		Default: "from file and memory limits",
		Example: "10000",
		field:   func(c *Config) any { return &c.MaxConnections },
		Doc:     "clients that may be connected at once. The node refuses more with OVERLOADED",
	},
	{
		Key:   "limits.max-requests",
		Kind:  Count,
		Min:   1,
		Max:   1 << 20,
		field: func(c *Config) any { return &c.MaxRequests },
		Doc:   "unanswered requests that one connection may have",
	},
	{
		Key:   "limits.max-conversations",
		Kind:  Count,
		Min:   1,
		Max:   1 << 24,
		field: func(c *Config) any { return &c.MaxConversations },
		Doc:   "producers and subscriptions of one connection, together",
	},
	{
		Key:   "limits.max-cursors",
		Kind:  Count,
		Min:   1,
		Max:   1 << 24,
		field: func(c *Config) any { return &c.MaxCursors },
		Doc:   "partitions that one connection may read in all subscriptions",
	},
	{
		Key:   "limits.in-flight-bytes",
		Kind:  Bytes,
		Min:   wire.MaxBatch,
		Max:   1 << 40,
		field: func(c *Config) any { return &c.InFlightBytes },
		Doc:   "unacknowledged bytes that one connection may publish. " + docKeptOnReload,
	},
	{
		Key:   "limits.credit-bytes",
		Kind:  Bytes,
		Min:   wire.MaxBatch,
		Max:   1 << 40,
		field: func(c *Config) any { return &c.Credit },
		Doc:   "outstanding bytes of all subscriptions of one connection. " + docKeptOnReload,
	},

	{
		Key:     "memory.limit",
		Kind:    Bytes,
		Min:     32 << 20,
		Max:     1 << 44,
		Default: "3/4 of available memory",
		Example: "2GiB",
		field:   func(c *Config) any { return &c.MemoryLimit },
		Doc: "memory that the process tries to stay below. Available is the memory of the cgroup, or else of the machine. " +
			"The defaults of the other memory settings follow from this limit, and together they may be at most 3/4 of it",
	},
	{
		Key:     "memory.publish-bytes",
		Kind:    Bytes,
		Default: "1/12 of the limit",
		Example: "128MiB",
		Min:     2 * wire.MaxBatch,
		Max:     1 << 44,
		field:   func(c *Config) any { return &c.PublishMemory },
		Doc:     "bytes of batches queued or in flight on the node. Above this, the node refuses publishes with OVERLOADED. " + docDefaultLimit,
	},
	{
		Key:     "memory.hot-bytes",
		Kind:    Bytes,
		Default: "1/12 of the limit",
		Example: "128MiB",
		Min:     1,
		Max:     1 << 44,
		field:   func(c *Config) any { return &c.HotMemory },
		Doc:     "bytes of recent entries kept in memory for readers. " + docDefaultLimit,
	},
	{
		Key:     "memory.outbound-bytes",
		Kind:    Bytes,
		Default: "1/12 of the limit",
		Example: "128MiB",
		Min:     wire.MaxBatch,
		Max:     1 << 44,
		field:   func(c *Config) any { return &c.OutboundMemory },
		Doc: "bytes that wait for clients to read them. Above this, the node reads more only for clients that have little waiting, " +
			"and closes slow clients sooner. " + docDefaultLimit,
	},
	{
		Key:     "memory.inbound-bytes",
		Kind:    Bytes,
		Default: "1/24 of the limit",
		Example: "64MiB",
		Min:     wire.MaxBatch,
		Max:     1 << 44,
		field:   func(c *Config) any { return &c.InboundMemory },
		Doc: "bytes of frames that have arrived only in part. Above this, the node closes a connection that waits with a large one. " +
			"Native connections that have had an ack share a quarter more. " + docDefaultLimit,
	},

	{
		Key:   "timeouts.handshake",
		Kind:  Duration,
		Min:   ms,
		Max:   day,
		field: func(c *Config) any { return &c.HandshakeTimeout },
		Doc:   "how long a new connection may take to send HELLO",
	},
	{
		Key:   "timeouts.idle",
		Kind:  Duration,
		Min:   100 * ms,
		Max:   365 * day,
		field: func(c *Config) any { return &c.IdleTimeout },
		Doc:   "how long a client may be silent. " + docKeptOnReload,
	},
	{
		Key:   "timeouts.frame",
		Kind:  Duration,
		Min:   100 * ms,
		Max:   day,
		field: func(c *Config) any { return &c.FrameTimeout },
		Doc:   "how long a frame may pause while it arrives. A frame that takes longer than this must arrive at 3 KiB a second or faster",
	},
	{
		Key:   "timeouts.slow-consumer",
		Kind:  Duration,
		Min:   100 * ms,
		Max:   day,
		field: func(c *Config) any { return &c.SlowConsumerTimeout },
		Doc:   "how long a client may leave data unread. The node closes a client that in this time reads neither all of it nor 64 KiB",
	},
	{
		Key:   "timeouts.drain",
		Kind:  Duration,
		Min:   ms,
		Max:   day,
		field: func(c *Config) any { return &c.DrainTimeout },
		Doc:   "how long a stopping node waits for its clients",
	},

	{
		Key:   "streams.delete-grace",
		Kind:  Duration,
		Min:   ms,
		Max:   3650 * day,
		field: func(c *Config) any { return &c.DeleteGrace },
		Doc:   "how long the node keeps the data of a deleted stream",
	},
	{
		Key:   "streams.clock-settle",
		Kind:  Duration,
		Min:   ms,
		Max:   365 * day,
		field: func(c *Config) any { return &c.ClockSettle },
		Doc:   "how long after a clock jump the node deletes nothing for its age",
	},
	{
		Key:   "streams.keep-interval",
		Kind:  Duration,
		Min:   10 * ms,
		Max:   day,
		field: func(c *Config) any { return &c.KeepInterval },
		Doc:   "how often the node applies age limits and purges deleted streams",
	},

	{
		Key:   "storage.segment-bytes",
		Kind:  Bytes,
		Min:   2 << 20,
		Max:   1<<32 - 1,
		field: func(c *Config) any { return &c.SegmentBytes },
		Doc:   "size of the largest segment file",
	},
	{
		Key:   "storage.pool-bytes",
		Kind:  Bytes,
		Min:   1,
		Max:   1 << 44,
		field: func(c *Config) any { return &c.PoolBytes },
		Doc:   "bytes of recycled segment files",
	},
	{
		Key:     "storage.min-free",
		Kind:    Bytes,
		Min:     1,
		Max:     1 << 50,
		None:    true,
		Default: "5 %, at most 1GiB",
		Example: "1GiB",
		field:   func(c *Config) any { return &c.MinFree },
		Doc:     "bytes of the file system that stay free. The node refuses publishes before it uses them",
	},

	{
		Key:   "tiering.store",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.TieringStore },
		Doc:   "`URL` or directory of the object storage for tiered storage. All nodes need the same. For S3, it is s3://BUCKET/PREFIX?region=REGION",
	},

	{
		Key:   "backup.store",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.BackupStore },
		Doc:   "`URL` or directory of backups from which new replicas take their records. The leader sends what the backups lack. The node only reads the repository",
	},

	{
		Key:     "console.mode",
		Kind:    Text,
		OneOf:   []string{broker.ConsoleOff, broker.ConsoleRead, broker.ConsoleWrite},
		Default: "read; with dev, write",
		Example: broker.ConsoleRead,
		field:   func(c *Config) any { return &c.ConsoleMode },
		Doc:     "`MODE` of the console: off, read or write. The console is a page for browsers at /console. With write, it can also publish and move consumers. ACLs still apply",
	},
	{
		Key:   "console.hosts",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.ConsoleHosts },
		Doc: "`LIST` of more host names for HTTP (console, API, metrics), separated by commas. A node without certificates refuses other names. " +
			"IP addresses, localhost and the names in the node's own addresses always work",
	},

	{
		Key:   "http.off",
		Kind:  Bool,
		field: func(c *Config) any { return &c.HTTPOff },
		Doc:   "turn off the HTTP API at /v1, with which clients publish, read and use keys. Metrics, probes and the console stay",
	},
	{
		Key:   "http.origins",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.HTTPOrigins },
		Doc: "`LIST` of origins whose pages may use the HTTP API. Separate them by commas, and write each like https://shop.example.org. " +
			"ACLs still apply",
	},

	{
		Key:   "telemetry.streams",
		Kind:  Count,
		Min:   1,
		Max:   100_000,
		None:  true,
		field: func(c *Config) any { return &c.MetricStreams },
		Doc:   "streams that have a label of their own in metrics. The metrics of the others are summed",
	},
	{
		Key:   "telemetry.pprof",
		Kind:  Bool,
		field: func(c *Config) any { return &c.Pprof },
		Doc:   "serve profiles at /debug/pprof, only to clients on this machine",
	},
	{
		Key:   "telemetry.otlp-endpoint",
		Kind:  Text,
		None:  true,
		field: func(c *Config) any { return &c.OTLPEndpoint },
		Doc:   "`ADDRESS` of a collector that takes traces as OTLP over gRPC. Without it, the node traces nothing",
	},
	{
		Key:   "telemetry.otlp-insecure",
		Kind:  Bool,
		field: func(c *Config) any { return &c.OTLPInsecure },
		Doc:   "connect to the collector without TLS",
	},
	{
		Key:   "telemetry.sample-ratio",
		Kind:  Ratio,
		field: func(c *Config) any { return &c.TraceSampleRatio },
		Doc:   "fraction of publishes, fetches and admin calls to trace",
	},
})

// Sentences that several settings share.
const (
	docKeptOnReload   = "If a reload lowers this, open connections keep the old value"
	docSameOnAllNodes = "Give all nodes the same value"
	docDefaultLimit   = "The default is at most 256MiB"
)

const (
	ms  = int64(time.Millisecond)
	day = 24 * int64(time.Hour)
)

// notSettings lists the exported fields of broker.Config that no file can set, and why.
var notSettings = map[string]string{
	"Logger":      "made by the process from log.level and log.format",
	"Authorizer":  "only for applications that embed a node: access control has no settings yet",
	"Clock":       "only for tests",
	"Commit":      "comes from the build",
	"OwnsProcess": "is true for every node that the command runs",
	"Settings":    "made by the process from the entire configuration",
	"Fatal":       "tells the process that the node failed",
}
