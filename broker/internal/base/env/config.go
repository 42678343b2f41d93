package env

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/config/cgroup"
	"github.com/tidewire/tidewire/internal/network/hostcheck"
	"github.com/tidewire/tidewire/proto/wire"
)

// DefaultPort is the port where clients expect a node.
const DefaultPort = 7420

// Config sets up a node. A zero field means its default.
type Config struct {
	// Address is the host:port to listen on. Default 127.0.0.1:7420. Port 0 takes a free port. Without certificates and
	// Insecure, the host must be loopback.
	Address string
	// Insecure allows an address that other machines can reach, although the node has no TLS and no access control.
	Insecure bool
	// AdminAddress is a separate host:port for HTTP (metrics, health) and the gRPC admin API. Address then does not
	// serve them, but still serves LogService and the HTTP API. The same rule about loopback holds. Default: none.
	AdminAddress string
	// NATSAddress is the host:port for programs that speak the protocol of NATS. The same rule about loopback holds.
	// With Dev, the node goes on without it if the port is taken. Default: none.
	NATSAddress string
	// NATSAdvertise is the host:port that the nodes of a cluster name to NATS clients for this node. With "off", the
	// node is not named, and names no others: use that if clients come through a load balancer. Default: NATSAddress;
	// for a host such as 0.0.0.0, the host that the other nodes use.
	NATSAdvertise string
	// NATSMaxPayload is how many bytes a message of a NATS client may have, with its headers.
	// Default and least value: 1 MiB less 1 KiB; at most 16 MiB.
	NATSMaxPayload int64
	// KafkaEnabled makes the node serve programs that speak Kafka's protocol, at Address. All nodes of a cluster need
	// the same value.
	KafkaEnabled bool
	// KafkaAddress is one more host:port at which those programs can begin, such as 127.0.0.1:9092. They learn the
	// node's own address there. It counts only with KafkaEnabled. With Dev, the node goes on without it if the port is
	// taken. Default: none.
	KafkaAddress string
	// KafkaAutoCreate makes the node create a missing topic that a Kafka client asks for, if the client's ACLs and
	// quotas allow that. Dev implies it.
	KafkaAutoCreate bool
	// KafkaPartitions is the number of partitions of a new topic whose client names none. Default 1; at most
	// catalog.MaxPartitions.
	KafkaPartitions int
	// KafkaRackReads makes a leader send a Kafka consumer to a replica in the zone that its client.rack names. If that
	// replica crashes, some clients stall for minutes.
	KafkaRackReads bool
	// KafkaGroupExpiry is how long a Kafka group keeps its offsets without a member or a commit. All nodes of a cluster
	// need the same value. Default: for ever.
	KafkaGroupExpiry time.Duration
	// ConsoleMode says what the console at /console may do: ConsoleOff, ConsoleRead or ConsoleWrite. The rules of the
	// cluster apply in addition. Default: ConsoleRead; with Dev, ConsoleWrite.
	ConsoleMode string
	// ConsoleHosts are more host names, separated by commas, under which a node without certificates serves HTTP.
	// It always serves it under IP addresses, localhost, and the names in Address, AdminAddress, Advertise and
	// ExternalAdvertise. Default: none.
	ConsoleHosts string
	// ClusterName is the name of the cluster in the console's header. Default: the first eight digits of the cluster's
	// id.
	ClusterName string
	// HTTPOff turns off the HTTP API at /v1, with which clients publish, read and use keys.
	HTTPOff bool
	// HTTPOrigins are the origins, separated by commas, whose pages may use the HTTP API in a browser:
	// "https://shop.example.org". Default: none.
	HTTPOrigins string
	// DataDir is the directory of this node's data. It must be empty or already hold a node's data. Required.
	DataDir string
	// Dev creates a stream when a client publishes to a subject that no stream captures.
	Dev bool

	// Join names nodes of a cluster, host:port, separated by commas. A node with an empty directory joins the cluster
	// of the first that answers. A node that has been in the cluster asks them where the others are. Default: none;
	// then a node with an empty directory begins a new cluster.
	Join string
	// Nodes names all nodes of a cluster in place of Join, this one included, and is the same on all of them. The nodes
	// with empty directories begin a cluster together, once each of them is there and none has data. If there is a
	// cluster, they join it; a node whose address belongs to a node of that cluster takes its place, because its disk
	// was lost. Default: none.
	Nodes string
	// Advertise is the address, host:port, at which other nodes and clients reach this node. Default: Address.
	Advertise string
	// ExternalAdvertise is the host:port at which clients outside the nodes' network reach this node. It must lead to
	// ExternalAddress. Default: none.
	ExternalAdvertise string
	// ExternalAddress is the host:port on which the node listens for outside clients. It serves what Address does, but
	// tells clients the ExternalAdvertise of each node. No other listener of the node may have its port.
	// Default: the host of Address with the port of ExternalAdvertise.
	ExternalAddress string
	// NATSExternalAdvertise is the host:port at which outside NATS clients reach this node. It needs NATSAddress.
	// Default: none.
	NATSExternalAdvertise string
	// NATSExternalAddress is the host:port on which the node listens for outside NATS clients. Default: the host of
	// NATSAddress with the port of NATSExternalAdvertise.
	NATSExternalAddress string
	// Secret is the secret of the cluster. Each node proves to the others that it knows the secret. Default: none; then
	// the node takes no connections from other nodes.
	Secret string
	// MoveRate is how many bytes a second the node sends to new replicas, which get all data of their partitions. What
	// is published meanwhile comes on top. Default 50 MiB; -1: no limit.
	MoveRate int64
	// MaxFormat keeps the whole cluster from beginning a newer data format, so that a rollback stays possible.
	// From catalog.FloorFormat to catalog.NewestFormat. Default: no limit.
	MaxFormat int
	// ProbationOff lets an unhealthy node lead until its links or its writes time out. Give all nodes the same value.
	// Default: false.
	ProbationOff bool
	// YieldOff lets large batches, copies and other bulk work run at full speed, even if they delay small writes.
	// Default: false.
	YieldOff bool
	// Zone names the place that may fail as a whole and in which the node runs, such as a rack or an availability zone.
	// The replicas of a partition go to different zones. At most 63 letters, digits, '.', '_' and '-'. Default: none;
	// then the node counts as a zone of its own.
	Zone string
	// AutopilotDownAfter is how long a node must be down before the autopilot moves its replicas. Default 15 minutes;
	// at least a second. Of this and the next three fields, the values of the node that leads the catalog count.
	AutopilotDownAfter time.Duration
	// AutopilotSlowAfter is how long a disk must be slow before the autopilot moves its leaderships. Default 5 minutes;
	// at least a second.
	AutopilotSlowAfter time.Duration
	// AutopilotLiftAfter is how long a stream must stay below the autopilot's rate limit before that is lifted. Default
	// 30 minutes; at least a second.
	AutopilotLiftAfter time.Duration
	// AutopilotFill is the part of a disk, without MinFree, above which it gets no new replicas and the autopilot moves
	// some away. Default 0.8.
	AutopilotFill float64
	// Certs is the directory with the node's certificates (internal/auth/creds). With them the node serves only TLS,
	// and every client has to prove who it is. Default: DataDir/certs if that exists, and otherwise none.
	Certs string
	// Token lets a node without certificates join a cluster with TLS. It is the token itself, or the name of a file
	// that holds it. The node gets its certificate from the cluster, and keeps it in DataDir/certs. Without Join it
	// does nothing. Default: none.
	Token string
	// Issuers are the OIDC issuers whose JWTs the node accepts. They need certificates. Give all nodes the same ones.
	// Default: none.
	Issuers []issuers.Config
	// Replace is the number of a node whose disk was lost. A node with an empty directory joins in its place.
	Replace int

	// Logger takes structured logs. Default: none.
	Logger *zap.Logger
	// AuditLog is the file to which the node appends administrative acts and refusals, one JSON object a line. Default:
	// they go to Logger.
	AuditLog string
	// Authorizer decides what clients may do. Default auth.AllowClients.
	Authorizer auth.Authorizer
	// Settings shows and reloads the node's configuration for the admin API. Default: none, for a node that was not
	// started from a configuration.
	Settings api.Settings

	// Clock tells the time that is stored with records. Default time.Now.
	Clock func() time.Time

	// Fatal is called with the error after which the node can serve no more, such as a failed write. The error has been
	// logged. Fatal should end the process, with an exit code of its own; if it returns, it may be called again.
	// Default: nothing; see Node.Failed.
	Fatal func(error)

	// OwnsProcess says that the process runs nothing but this node, as `tidewire server` does. The node then sets the
	// percentage and the memory limit of the garbage collector, unless GOGC and GOMEMLIMIT are in the environment. It
	// also starts collections by itself, and gives background work threads with a lower priority. Stop does not restore
	// the collector. Default: the node does none of this.
	OwnsProcess bool

	// MemoryLimit is how many bytes the process should use at most. The defaults of the limits below follow from it.
	// With OwnsProcess, so does the limit of the garbage collector. Default: three quarters of the memory of the
	// cgroup, or else of the machine. At least 32 MiB.
	MemoryLimit int64
	// MaxConnections is how many clients may be connected. Default: seven tenths of the process's limit of open files,
	// which leaves enough for segments and other nodes, but at most as many as fit into a third of MemoryLimit, at 16
	// KiB each, or 40 KiB with TLS.
	MaxConnections int
	// MaxRequests is how many requests (FETCH, METADATA, OPEN, …) of one connection may be unanswered. Default 1024.
	MaxRequests int
	// MaxConversations is how many producers, subscriptions and requests one connection may have open. Default 65,536.
	MaxConversations int
	// MaxCursors is how many partitions all subscriptions of one connection may read together. Default 16,384.
	MaxCursors int
	// PublishMemory bounds the bytes of batches that are queued or in flight on the node. Beyond it the node refuses
	// publishes as OVERLOADED. Default: a twelfth of MemoryLimit, at most 256 MiB.
	PublishMemory int64
	// HotMemory bounds the bytes of recent entries that the node keeps in memory for readers at the tail. Default: a
	// twelfth of MemoryLimit, at most 256 MiB.
	HotMemory int64
	// OutboundMemory bounds the bytes that the node has written and clients have not taken. Beyond it the node reads
	// nothing more for a client that has more than a little of them waiting, until the client has read. Default: a
	// twelfth of MemoryLimit, at most 256 MiB.
	OutboundMemory int64
	// InboundMemory bounds the bytes of frames that have not arrived whole, on all connections. Beyond it the node
	// closes connections that have a large part of them. Native connections that have had an ack share a quarter more.
	// Default: a 24th of MemoryLimit, at most 256 MiB.
	InboundMemory int64
	// InFlightBytes is how many bytes of batches one connection may have unacknowledged. Default 16 MiB; at least
	// wire.MaxBatch.
	InFlightBytes int64
	// Credit is how many bytes of credit all subscriptions of one connection may have outstanding together. Default 128
	// MiB.
	Credit int64

	// HandshakeTimeout is how long a client may take to send HELLO. Default 5 s.
	HandshakeTimeout time.Duration
	// IdleTimeout is how long a client may be silent. Default 2 min.
	IdleTimeout time.Duration
	// FrameTimeout is how long a frame that has begun to arrive may stand still. A frame that is older has to arrive at
	// 3 KiB a second at least. Default 30 s.
	FrameTimeout time.Duration
	// SlowConsumerTimeout is how long a client may leave its output unread. The node closes the connection if the
	// client has read neither all of it nor 64 KiB in that time. Default 30 s.
	SlowConsumerTimeout time.Duration
	// DrainTimeout is how long Stop waits for clients to read their answers. Default 10 s.
	DrainTimeout time.Duration
	// DeleteGrace is how long the data of a deleted stream are kept. Default 24 h.
	DeleteGrace time.Duration
	// ClockSettle is how long the clock must have been steady before the node deletes anything for its age. It applies
	// after the clock has jumped, and after a start at which the clock is far ahead of the node's last run. Deleted
	// streams wait for DeleteGrace as well. Default 1 h.
	ClockSettle time.Duration
	// KeepInterval is how often the node checks what retention by age, and purges, have to delete. Default 10 s.
	KeepInterval time.Duration

	// TieringStore is the address of the object store for old records of streams with tiering, see objects.Open.
	// Default: none.
	TieringStore string
	// BackupStore is the address of a store with backups of this cluster, see objects.Open. New replicas on this node
	// take their records from there, as far as they are the same as the leader's. The node only reads the store.
	// Default: none.
	BackupStore string

	// Commit is the commit from which this software was built, for /version and metrics. Default: unknown.
	Commit string
	// MetricStreams is how many streams have a label of their own in metrics. The others are summed. Default 100;
	// negative: none. Each label costs up to 30 series.
	MetricStreams int
	// Pprof serves profiles at /debug/pprof, to clients on this machine.
	Pprof bool
	// OTLPEndpoint is the host:port of a collector that takes traces as OTLP over gRPC. Default: none, and nothing is
	// traced.
	OTLPEndpoint string
	// OTLPInsecure connects to the collector without TLS.
	OTLPInsecure bool
	// TraceSampleRatio is the share of publishes, fetches and admin calls that is traced, above 0 and at most 1.
	// Default 0.001: a traced batch costs its event loop some microseconds.
	TraceSampleRatio float64
	// MinFree is how many bytes of the data directory's file system stay free. Before they are used, the node refuses
	// publishes and new streams (OVERLOADED); reads, deletes, retention and Raft go on. Default: the smaller of 5 % of
	// the file system and 1 GiB. -1: none, and a full disk ends the node.
	MinFree int64

	// SegmentBytes is the size of the largest segment. Default 64 MiB.
	SegmentBytes int64
	// PoolBytes bounds recycled segment files. Default 1 GiB.
	PoolBytes int64
}

// Others returns the addresses, separated by commas, at which there may be other nodes of the cluster.
func (c *Config) Others() string {
	if c.Nodes != "" {
		return c.Nodes
	}
	return c.Join
}

// WithDefaults returns c with its zero fields set to their defaults.
func (c Config) WithDefaults() Config {
	if c.KafkaPartitions == 0 {
		c.KafkaPartitions = 1
	}
	def := func(p *int64, v int64) {
		if *p == 0 {
			*p = v
		}
	}
	dur := func(p *time.Duration, v time.Duration) {
		if *p == 0 {
			*p = v
		}
	}
	if c.Address == "" {
		c.Address = net.JoinHostPort("127.0.0.1", strconv.Itoa(DefaultPort))
	}
	if c.ConsoleMode == "" {
		c.ConsoleMode = ConsoleRead
		if c.Dev {
			c.ConsoleMode = ConsoleWrite
		}
	}
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.Authorizer == nil {
		c.Authorizer = auth.AllowClients{}
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.MemoryLimit == 0 {
		available, _ := sys.AvailableMemory(cgroup.Own) // a running node looks again
		c.MemoryLimit = DefaultMemoryLimit(available)
	}
	if c.MaxConnections == 0 {
		byFiles := sys.OpenFileLimit() * 7 / 10
		byMemory := int(min(c.MemoryLimit/connectionShare/connectionBytes(c.secure()), 1<<20))
		c.MaxConnections = min(byFiles, byMemory)
	}
	if c.MaxRequests == 0 {
		c.MaxRequests = 1024
	}
	if c.MaxConversations == 0 {
		c.MaxConversations = 1 << 16
	}
	if c.MaxCursors == 0 {
		c.MaxCursors = 1 << 14
	}
	if c.Commit == "" {
		c.Commit = "unknown"
	}
	if c.MetricStreams == 0 {
		c.MetricStreams = 100
	}
	if c.TraceSampleRatio == 0 {
		c.TraceSampleRatio = 0.001
	}
	buffer := min(c.MemoryLimit/bufferShare, largestBuffer)
	def(&c.PublishMemory, buffer)
	def(&c.HotMemory, buffer)
	def(&c.OutboundMemory, buffer)
	def(&c.InboundMemory, min(c.MemoryLimit/bufferShare/2, largestBuffer))
	def(&c.NATSMaxPayload, DefaultNATSPayload)
	def(&c.InFlightBytes, 16<<20)
	def(&c.Credit, 128<<20)
	def(&c.MoveRate, 50<<20)
	def(&c.SegmentBytes, 64<<20)
	def(&c.PoolBytes, 1<<30)
	dur(&c.HandshakeTimeout, 5*time.Second)
	dur(&c.IdleTimeout, 2*time.Minute)
	dur(&c.FrameTimeout, 30*time.Second)
	dur(&c.SlowConsumerTimeout, 30*time.Second)
	dur(&c.DrainTimeout, 10*time.Second)
	dur(&c.DeleteGrace, 24*time.Hour)
	dur(&c.AutopilotDownAfter, 15*time.Minute)
	dur(&c.AutopilotSlowAfter, 5*time.Minute)
	dur(&c.AutopilotLiftAfter, 30*time.Minute)
	c.AutopilotFill = cmp.Or(c.AutopilotFill, 0.8)
	dur(&c.ClockSettle, time.Hour)
	dur(&c.KeepInterval, 10*time.Second)
	return c
}

// FieldError says what is wrong with a field of Config.
type FieldError struct {
	Field    string // its name, or MemoryShares
	Reason   string
	Insecure bool // Config.Insecure would allow the value
}

func (e *FieldError) Error() string { return e.Reason }

// MemoryShares is the Field of a FieldError about the fields that share MemoryLimit.
const MemoryShares = "memory shares"

// DefaultNATSPayload is the default of NATSMaxPayload. An ordinary batch has room for such a message.
const DefaultNATSPayload = wire.MaxBatch - 1<<10

// NotAdvertised is the NATSAdvertise of a node that NATS clients are not told of.
const NotAdvertised = "off"

// Validate reports every bad field at once. Zero fields count as their defaults.
func (c Config) Validate() error {
	c = c.WithDefaults()
	var errs []error
	bad := func(field, format string, args ...any) {
		errs = append(errs, &FieldError{Field: field, Reason: fmt.Sprintf(format, args...)})
	}
	listeners := []struct{ field, address string }{
		{"Address", c.Address},
		{"AdminAddress", c.AdminAddress},
		{"NATSAddress", c.NATSAddress},
		{"KafkaAddress", c.KafkaAddress},
		{"ExternalAddress", c.ExternalAddress},
		{"NATSExternalAddress", c.NATSExternalAddress},
	}
	for _, at := range listeners {
		field, address := at.field, at.address
		host, port, err := net.SplitHostPort(address)
		switch {
		case address == "":
		case err != nil:
			bad(field, "address %q: %v; give host:port, such as 127.0.0.1:%d", address, err, DefaultPort)
		case !validPort(port):
			bad(field, "%q is no address: port %s is not 0 to 65535", address, port)
		case !c.Insecure && !loopback(host) && !c.secure():
			errs = append(errs, &FieldError{Field: field, Insecure: true, Reason: fmt.Sprintf(
				"address %q can be reached by others, and this node has no certificates, so they could do everything: "+
					"make certificates with `tidewire cert init` and name their directory with --certs, listen on 127.0.0.1, or allow it with insecure",
				address)})
		}
	}
	c.validateExternal(bad)
	for _, err := range issuers.Validate(c.Issuers) {
		bad("Issuers", "%v", err)
	}
	if len(c.Issuers) > 0 && !c.secure() {
		bad("Issuers",
			"issuers need TLS, and this node has no certificates: make some with `tidewire cert init`, and name their directory with --certs")
	}
	if n := c.NATSMaxPayload; n != 0 && (n < DefaultNATSPayload || n > wire.MaxRecord) {
		bad("NATSMaxPayload", "max_payload %d is not %d to %d", n, DefaultNATSPayload, wire.MaxRecord)
	}
	if a := c.NATSAdvertise; a != "" && a != NotAdvertised {
		host, port, err := net.SplitHostPort(a)
		if err != nil || !validPort(port) || port == "0" || host == "" || net.ParseIP(host).IsUnspecified() {
			bad("NATSAdvertise", "%q is no address that clients can reach: give host:port, or %s", a, NotAdvertised)
		}
	}
	if c.DataDir == "" {
		bad("DataDir", "data directory is empty: name one")
	}
	if m := c.ConsoleMode; m != ConsoleOff && m != ConsoleRead && m != ConsoleWrite {
		bad("ConsoleMode", "console mode %q is not %s, %s or %s", m, ConsoleOff, ConsoleRead, ConsoleWrite)
	}
	if strings.ContainsAny(c.ConsoleHosts, ":/*") {
		bad("ConsoleHosts", "console hosts %q: give complete host names without a port, such as broker.example.org",
			c.ConsoleHosts)
	}
	if _, err := hostcheck.Origins(c.HTTPOrigins); err != nil {
		bad("HTTPOrigins", "%v", err)
	}
	if c.TieringStore != "" {
		if _, err := objects.Open(c.TieringStore); err != nil {
			bad("TieringStore", "%v", err)
		}
	}
	if c.BackupStore != "" {
		if _, err := objects.Open(c.BackupStore); err != nil {
			bad("BackupStore", "%v", err)
		}
	}
	if c.Secret != "" && len(c.Secret) < MinSecret {
		bad("Secret", "the cluster's secret has %d characters, at least %d are needed: `openssl rand -hex 32` makes one",
			len(c.Secret), MinSecret)
	}
	if c.Nodes != "" {
		switch {
		case c.Join != "":
			bad("Nodes", "join and cluster.nodes are both set: cluster.nodes names all nodes, so leave out join")
		case c.Replace != 0:
			bad("Nodes",
				"replace and cluster.nodes are both set: with cluster.nodes, a node with an empty directory takes its old place by itself, so leave out replace")
		case len(SplitAddresses(c.Nodes)) == 0:
			bad("Nodes", "cluster.nodes %q names no node: give the addresses of all nodes, separated by commas", c.Nodes)
		}
	}
	if c.Advertise != "" {
		host, port, err := net.SplitHostPort(c.Advertise)
		if err != nil || host == "" || !validPort(port) || port == "0" {
			bad("Advertise", "other nodes cannot reach address %q: give host:port, such as node1.example.org:%d",
				c.Advertise, DefaultPort)
		}
	}
	if c.InFlightBytes < wire.MaxBatch {
		bad("InFlightBytes", "bytes in flight %d is below %d, one batch", c.InFlightBytes, wire.MaxBatch)
	}
	if c.PublishMemory < 2*wire.MaxBatch {
		bad("PublishMemory", "publish memory %d is below %d, two batches", c.PublishMemory, 2*wire.MaxBatch)
	}
	if c.MemoryLimit < LeastMemory {
		bad("MemoryLimit", "memory limit %d is below %d: give the process more", c.MemoryLimit, LeastMemory)
	}
	if sum, most := c.buffers(), float64(c.MemoryLimit)*largestBuffers; sum > most {
		bad(MemoryShares,
			"memory shares: publish %d, hot %d, outbound %d and inbound %d bytes are together more than %.0f, three quarters of the memory limit %d: "+
				"lower them, or raise the limit",
			c.PublishMemory, c.HotMemory, c.OutboundMemory, c.InboundMemory, most, c.MemoryLimit)
	}
	if c.MinFree < -1 {
		bad("MinFree", "free space to keep %d is below -1, which means none", c.MinFree)
	}
	if c.MoveRate < -1 {
		bad("MoveRate", "move rate %d is below -1, which means no limit", c.MoveRate)
	}
	if c.KafkaPartitions < 0 || c.KafkaPartitions > catalog.MaxPartitions {
		bad("KafkaPartitions", "%d partitions are not between 1 and %d", c.KafkaPartitions, catalog.MaxPartitions)
	}
	if c.MaxFormat != 0 && c.MaxFormat < catalog.FloorFormat {
		bad("MaxFormat", "this version cannot keep data format %d: use %d to keep the rollback to 0.3.0, or remove the setting",
			c.MaxFormat, catalog.FloorFormat)
	}
	if c.MaxFormat > catalog.NewestFormat {
		bad("MaxFormat", "data format %d is newer than this version's, which is %d", c.MaxFormat, catalog.NewestFormat)
	}
	if err := catalog.ValidZone(c.Zone); err != nil {
		bad("Zone", "%v", err)
	}
	if c.AutopilotDownAfter < time.Second {
		bad("AutopilotDownAfter", "the autopilot's time for a node that is down, %v, is below a second", c.AutopilotDownAfter)
	}
	if c.KafkaGroupExpiry != 0 && c.KafkaGroupExpiry < time.Second {
		bad("KafkaGroupExpiry", "the expiry of Kafka groups, %v, is below a second", c.KafkaGroupExpiry)
	}
	if c.AutopilotLiftAfter < time.Second {
		bad("AutopilotLiftAfter", "the autopilot's time for lifting a rate limit, %v, is below a second", c.AutopilotLiftAfter)
	}
	if c.AutopilotSlowAfter < time.Second {
		bad("AutopilotSlowAfter", "the autopilot's time for a slow disk, %v, is below a second", c.AutopilotSlowAfter)
	}
	if !(c.AutopilotFill > 0 && c.AutopilotFill <= 1) {
		bad("AutopilotFill", "the autopilot's limit for disks, %v, is not between 0 and 1", c.AutopilotFill)
	}
	if c.MaxConnections < 1 {
		bad("MaxConnections", "max connections %d is below 1", c.MaxConnections)
	}
	if !(c.TraceSampleRatio >= 0 && c.TraceSampleRatio <= 1) {
		bad("TraceSampleRatio", "trace sample ratio %v is not between 0 and 1", c.TraceSampleRatio)
	}
	if c.OTLPEndpoint != "" {
		if _, port, err := net.SplitHostPort(c.OTLPEndpoint); err != nil || port == "" {
			bad("OTLPEndpoint", "OTLP endpoint %q is no address: give host:port, such as 127.0.0.1:4317", c.OTLPEndpoint)
		}
	}
	return errors.Join(errs...)
}

func validPort(port string) bool {
	_, err := strconv.ParseUint(port, 10, 16)
	return err == nil
}

func loopback(host string) bool {
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// MinSecret is how many bytes a cluster's secret has at least.
const MinSecret = 16

// The values of Config.ConsoleMode.
const (
	ConsoleOff   = "off"
	ConsoleRead  = "read"  // the console changes nothing
	ConsoleWrite = "write" // it can also publish, and move consumers
)

// SplitAddresses splits a list of addresses at the commas, and adds the default port to those without one.
func SplitAddresses(list string) (out []string) {
	for a := range strings.SplitSeq(list, ",") {
		a = strings.TrimSpace(a)
		if a == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), fmt.Sprint(DefaultPort))
		}
		out = append(out, a)
	}
	return out
}
