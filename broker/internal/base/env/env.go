package env

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/bulk"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Env has what all parts of a node share. The node sets the fields while it starts. After that, only the atomic ones
// change.
type Env struct {
	Ctx      context.Context        // ends when the node begins to close
	Requests Tasks                  // goroutines that serve clients, and changes of the catalog
	settings atomic.Pointer[Config] // replaced as a whole, never changed in place
	Built    string                 // the version that the node reports
	Host     sys.Host
	Log      *zap.Logger
	Metrics  *telemetry.Metrics
	Tracer   *telemetry.Tracer // nil: nothing is traced

	Failures failures.Book
	Timeline timeline.Book
	Bulk     bulk.Gate

	// Who the node is.
	Identity  Identity
	Self      raft.ServerID // its name in Raft
	Clustered bool          // false: a node without a cluster secret, which is alone
	Certs     *creds.Dir    // nil: the node has no TLS, and every client may do everything
	TLS       *tls.Config
	Secret    string // of the cluster; empty: the node takes no connections from other nodes

	// Where the nodes are.
	Bound          net.Addr                   // where the node listens
	Address        string                     // the address that the node tells inside clients
	AddressOfPeer  func(raft.ServerID) string // the latest address of another server; "" if none is known
	ExternalOfPeer func(raft.ServerID) string // its external address; "" if it has none

	Catalog     *catalog.Catalog
	CatalogOpen chan struct{} // closed when the catalog is open
	CaughtUp    atomic.Bool   // the node has known the latest catalog since its start

	Started   atomic.Bool // the node serves all its protocols
	Draining  atomic.Bool // the node stops
	Stalled   atomic.Bool // a write hangs, and clients are sent to other nodes
	failure   atomic.Pointer[error]
	failureCh chan struct{}
	OnFatal   func(error) // tells the other nodes; may be nil

	// The connections and the resources of the clients of all protocols.
	Clients     roster.Roster
	Usage       quota.Book
	Connections atomic.Int64
	Closures    Closures
	Outbound    atomic.Int64 // bytes that clients have not read yet, and those reserved for reads for them
	Inbound     atomic.Int64 // bytes that have arrived and are not served yet, most of them of unfinished frames
	// InboundReserve counts the incomplete frames of producers that had no room in Inbound.
	InboundReserve atomic.Int64
	Memory         *memory.Memory
}

// New returns the Env of a node that lives until ctx ends. cfg has its defaults.
func New(ctx context.Context, host sys.Host, cfg Config, built string) *Env {
	env := &Env{
		Ctx:         ctx,
		Host:        host,
		Built:       built,
		Log:         cfg.Logger,
		Memory:      memory.New(cfg.MemoryLimit),
		CatalogOpen: make(chan struct{}),
		failureCh:   make(chan struct{}),
	}
	env.Configure(cfg)
	return env
}

// Config returns the node's current settings.
func (env *Env) Config() *Config { return env.settings.Load() }

// Configure replaces the settings. cfg has its defaults.
func (env *Env) Configure(cfg Config) {
	env.settings.Store(&cfg)
	env.Bulk.SetOff(cfg.YieldOff)
}

// Failed is closed when the node can serve no more and its process should end; Err says why.
func (env *Env) Failed() <-chan struct{} { return env.failureCh }

// RequestTimeout bounds how long a request may wait for a commit of the catalog, or for a stream's partitions to start.
const RequestTimeout = 30 * time.Second

// CutOff reports whether the node is partitioned from the catalog's Raft group. It may then not know the newest
// streams, and cannot change any.
func (env *Env) CutOff() bool { return env.Catalog.Group().CutOff() }

// Version is the release version of this source code.
const Version = "0.3.0"

// Err returns the error that was passed to Fail, or nil.
func (env *Env) Err() error {
	if err := env.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Fail marks the node as failed. The first call stores err, calls OnFatal and closes Failed. Every call returns only
// after that.
func (env *Env) Fail(err error) {
	if env.failure.CompareAndSwap(nil, &err) {
		if env.OnFatal != nil {
			env.OnFatal(err)
		}
		close(env.failureCh)
	}
	<-env.failureCh // the caller may end the process
}

// Fatal is called when the node can serve no more: a write has failed, the disk was lost or replaced, the catalog
// cannot be read, or another node has taken this one's place. OnFatal can delay the end by a moment.
func (env *Env) Fatal(err error) {
	id := ErrorID(err)
	e, _ := explain.Lookup(id)
	env.Log.Error(e.Name+": the node ends. "+e.Remedy, zap.Stringer("id", id), zap.Error(err))
	env.Fail(err)
	if env.Config().Fatal != nil {
		env.Config().Fatal(err)
	}
}

// info is what the node tells clients about itself.
func (env *Env) info(side Side) wire.NodeInfo {
	i := wire.NodeInfo{ID: env.Identity.Node, Address: env.addressFor(side, env.Self), Bits: wire.NodeSelf}
	if env.Draining.Load() {
		i.Bits |= wire.NodeDraining
	}
	return i
}

// LowerPriority moves the calling goroutine permanently to a thread with a lower priority. It does nothing if the node
// is embedded in another application, which would wait for such a thread at each garbage collection.
func (env *Env) LowerPriority() {
	if env.Config().OwnsProcess {
		sys.LowerPriority()
	}
}
