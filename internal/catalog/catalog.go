// Package catalog holds the catalog: the cluster's nodes, its streams, the placement of their replicas, and the
// counters for ids that are given out only once. Gossip tells each node where the others run.
//
// The catalog is a Raft group of its own. The group's log holds commands, and the commands build the state. A command
// is one JSON object, {"op": …} with the fields of command (machine.go). A snapshot is the whole state as one JSON
// object. Both name their format. A node that reads an unknown format stops instead of guessing.
package catalog

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// CatalogGroup is the id of the catalog's Raft group. The groups of partitions start at 1.
const CatalogGroup = 0

// Limits of the catalog.
const (
	MaxStreams    = 100_000
	MaxPartitions = wire.MaxPartitions     // of one stream
	MaxFilters    = wire.MaxStreamSubjects // of one stream

	// producerLease is how many producer ids a node reserves with one command. A node that stops loses the ids that it
	// has not used: there are plenty of ids, but each command costs an fsync.
	producerLease = 4096
)

// CatalogConfig configures OpenCatalog.
type CatalogConfig struct {
	Node   uint64 // this node's id
	Server raft.ServerID
	Log    *storage.Log
	Stable *raft.Stable
	Logger *zap.Logger
	Fatal  func(error)      // called when a write fails or the catalog is unreadable (ErrCatalog); the process must exit
	Clock  func() time.Time // default time.Now

	Peers raft.Transport // default: this node runs alone
	Join  bool           // with an empty log, wait for the leader of an existing cluster; default: start a new cluster
	Full  func() bool    // see raft.GroupConfig

	// MaxFormat keeps the whole cluster from beginning a newer format. Default: no limit.
	MaxFormat int

	// Down returns the nodes that do not answer at present. New partitions get replicas there only if the others are
	// too few. Default: none.
	Down func() []uint64
	// TooFull returns the nodes whose disks are too full, the fullest first. New partitions avoid them too, if Down is
	// set. Default: none.
	TooFull func() []uint64

	// Changed is called after each applied change, with the new version of the stream. purged says that the stream was
	// purged. Changed runs on the state machine's goroutine and must not block.
	Changed func(s *Stream, purged bool)

	// NodesChanged is called after State.Nodes has changed, or the places where replicas are or shall be. It too runs
	// on the state machine's goroutine and must not block.
	NodesChanged func()
	// AccessChanged is called after State.Access has changed, and before the caller that changed it gets its answer. It
	// too runs on the state machine's goroutine and must not block.
	AccessChanged func()
	// FormatBegun is called on the state machine's goroutine, before State first shows FloorFormat or a later one.
	FormatBegun func(format int)

	// Published is called after any change of State, on the state machine's goroutine. It must not block.
	Published func()
	// Applied is called for each command that changes State, with its time and its user, if that is known. It runs on
	// the state machine's goroutine and must not block. A start applies the latest commands again, and a snapshot skips
	// some.
	Applied func(before, after *State, at time.Time, user string)
	// BeforeSnapshot is called on that goroutine before the state is saved. It may write to the disk.
	BeforeSnapshot func()
}

// Catalog is this node's replica of the catalog. Its methods are safe for concurrent use.
type Catalog struct {
	cfg     CatalogConfig
	machine *machine
	group   *raft.Group

	nodesChanged    chan struct{} // wakes reconcileMembers
	reconciling     sync.WaitGroup
	stopReconciling context.CancelFunc
	stopOnce        sync.Once
	stopped         chan struct{} // closed once nothing more will be applied

	presumedLost sync.Map // by node id: the time.Time until which the node's disk counts as lost (PresumeLost)

	adding sync.Mutex // held while the leader checks and commits a command that adds a node

	mu    sync.Mutex // held while a producer id is taken from lease; Minted reads lease without it
	lease struct{ next, end atomic.Uint64 }
}

// OpenCatalog starts the catalog's Raft group.
//
// Without peers, it returns once this node leads and has applied the whole log, and fails if ctx ends first. With
// peers, it does not wait: until this node hears from a leader, State returns what the node knew when it last stopped.
func OpenCatalog(ctx context.Context, cfg CatalogConfig) (*Catalog, error) {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	if cfg.TooFull == nil {
		cfg.TooFull = func() []uint64 { return nil }
	}
	c := &Catalog{cfg: cfg, nodesChanged: make(chan struct{}, 1), stopped: make(chan struct{})}
	failed := make(chan error, 1)
	c.machine = newMachine(cfg.Changed, func(err error) {
		select {
		case failed <- err:
		default:
		}
		cfg.Fatal(err)
	})
	c.machine.current.maxFormat = cfg.MaxFormat
	c.machine.state.Store(c.machine.current.forReaders())
	c.machine.nodesChanged = c.notifyNodesChanged
	if cfg.AccessChanged != nil {
		c.machine.accessChanged = cfg.AccessChanged
	}
	if cfg.Published != nil {
		c.machine.published = cfg.Published
	}
	c.machine.applied = cfg.Applied
	c.machine.beforeSnapshot = cfg.BeforeSnapshot
	if cfg.FormatBegun != nil {
		c.machine.formatBegun = cfg.FormatBegun
	}
	group, err := raft.StartGroup(raft.GroupConfig{
		ID:        CatalogGroup,
		Server:    cfg.Server,
		Log:       cfg.Log,
		Stable:    cfg.Stable,
		Peers:     cfg.Peers,
		Join:      cfg.Join,
		Full:      cfg.Full,
		Machine:   c.machine,
		Logger:    cfg.Logger,
		Fatal:     cfg.Fatal,
		Compact:   true,
		Forwarded: c.forwarded,
		Holders:   c.holders,
	})
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	c.group = group
	var background context.Context
	background, c.stopReconciling = context.WithCancel(context.Background())
	if cfg.Peers != nil {
		c.reconciling.Go(func() { c.reconcileMembers(background) })
	} else {
		select {
		case <-group.Leading(): // closed after the leader's barrier, so the whole log is applied
		case <-ctx.Done():
			c.Stop()
			return nil, fmt.Errorf("catalog: this node did not become leader in time: %w", ctx.Err())
		}
	}
	select {
	case err := <-failed:
		c.Stop()
		return nil, err
	default:
		return c, nil
	}
}

// notifyNodesChanged reports a change of State.Nodes to reconcileMembers and to the caller of OpenCatalog.
func (c *Catalog) notifyNodesChanged() {
	select {
	case c.nodesChanged <- struct{}{}:
	default:
	}
	if c.cfg.NodesChanged != nil {
		c.cfg.NodesChanged()
	}
}

// Stop stops the Raft group and waits until it has ended.
func (c *Catalog) Stop() {
	c.stopOnce.Do(func() {
		c.stopReconciling()
		c.reconciling.Wait()
		c.group.Stop()
		close(c.stopped)
	})
}

// Group returns the catalog's Raft group.
func (c *Catalog) Group() *raft.Group { return c.group }

// Applied returns the index of the last applied entry.
func (c *Catalog) Applied() storage.Index { return c.group.Applied() }

// State returns the catalog as applied so far. The returned State never changes. A later call may return a newer one.
func (c *Catalog) State() *State { return c.machine.state.Load() }

// Option modifies a change, for example with a condition.
type Option func(*command)

// WithETag makes the change fail with ErrChanged unless the stream's ETag is etag. An empty etag allows any.
func WithETag(etag string) Option { return func(c *command) { c.ETag = etag } }

// WithRequest makes the catalog remember the change under id, so that a caller can safely repeat it. A repetition
// returns the first result. digest is that of the whole request: the same id with another digest fails with
// ErrRequestReused. An empty id is ignored.
func WithRequest(id, digest string) Option {
	return func(c *command) {
		if id != "" {
			c.Request = &request{ID: id, Digest: digest}
		}
	}
}

// CheckOnly checks whether the change would succeed, without making it.
func CheckOnly() Option { return func(c *command) { c.checkOnly = true } }

// WithForce allows PurgeStream to purge a stream that is not deleted.
func WithForce() Option { return func(c *command) { c.Force = true } }

// CreateStream creates a stream.
//
// Errors: *wire.NameError; *StreamError with ErrStreamExists, ErrOverlap, ErrLimit or ErrUnsupported; ErrRequestReused;
// errors of package raft.
func (c *Catalog) CreateStream(ctx context.Context, spec StreamSpec, options ...Option) (*Stream, error) {
	if err := spec.validate(); err != nil {
		return nil, err
	}
	r, err := c.propose(ctx, command{Op: opCreate, Node: c.cfg.Node, Create: &spec}, options...)
	return r.stream, err
}

// UpdateStream changes a stream. If it removes a subject, the records of that subject stay, and another stream may
// capture it. It can add partitions, but not remove any. Another number of replicas takes effect after UpdateStream has
// returned, see Plan.
//
// Errors: those of CreateStream; ErrChanged, ErrUnknownStream, ErrSealed; *StreamError with ErrUnsafe if there are too
// few nodes for the replicas.
func (c *Catalog) UpdateStream(
	ctx context.Context, name string, update StreamUpdate, options ...Option,
) (*Stream, error) {
	if err := update.validate(name); err != nil {
		return nil, err
	}
	cmd := command{Op: opUpdate, Name: name, Node: c.cfg.Node, Update: &update}
	r, err := c.propose(ctx, cmd, options...)
	return r.stream, err
}

// DeleteStream marks a stream as deleted. Clients can no longer publish to it or read it, and other streams may take
// its name and subjects. Its data stay until PurgeStream.
func (c *Catalog) DeleteStream(ctx context.Context, name string, options ...Option) (*Stream, error) {
	r, err := c.propose(ctx, command{Op: opDelete, Name: name}, options...)
	return r.stream, err
}

// UndeleteStream restores a deleted stream, unless another stream has taken its name or a subject.
func (c *Catalog) UndeleteStream(ctx context.Context, id uint64, options ...Option) (*Stream, error) {
	r, err := c.propose(ctx, command{Op: opUndelete, ID: id}, options...)
	return r.stream, err
}

// PurgeStream removes a deleted stream from the catalog. Nodes may remove its data only after they have applied this
// command. PurgeStream returns the last version of the stream. It refuses a stream that is not deleted with ErrLiving,
// unless WithForce is given.
func (c *Catalog) PurgeStream(ctx context.Context, id uint64, options ...Option) (*Stream, error) {
	r, err := c.propose(ctx, command{Op: opPurge, ID: id}, options...)
	return r.stream, err
}

// StreamRemoved records that this node has removed its data of a purged stream. The stream stays in State.Purged until
// every node has done so.
func (c *Catalog) StreamRemoved(ctx context.Context, id uint64) error {
	_, err := c.propose(ctx, command{Op: opRemoved, ID: id, Node: c.cfg.Node})
	return err
}

// Skip makes the catalog pass over ids that are already in use. It is for a catalog that was restored from an older
// copy: group and producer are the highest ids in use on this node. Skip also passes over the stream ids that the newer
// catalog may have given out. It changes nothing if both ids are below the next ones that this catalog would give out.
func (c *Catalog) Skip(ctx context.Context, group, producer uint64) error {
	_, err := c.propose(ctx, command{Op: opSkip, Group: group, Producer: producer})
	return err
}

// Replay returns the result of a remembered request. found is false if the catalog remembers no request with that id.
//
// Errors: ErrRequestReused.
func (c *Catalog) Replay(id, digest string) (s *Stream, found bool, err error) {
	first, err := c.State().replay(&request{ID: id, Digest: digest}, c.cfg.Clock().UnixMilli())
	if first == nil {
		return nil, false, err
	}
	return first.Stream, true, nil
}

// MintProducer returns a producer id that no node has given out before.
func (c *Catalog) MintProducer(ctx context.Context) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock() // concurrent calls share one lease instead of reserving one each
	if c.lease.next.Load() == c.lease.end.Load() {
		r, err := c.propose(ctx, command{Op: opLease, Count: producerLease})
		if err != nil {
			return 0, err
		}
		c.lease.next.Store(r.first) // before end, so that Minted never denies an id that another node has given out
		c.lease.end.Store(r.first + producerLease)
	}
	return c.lease.next.Add(1) - 1, nil
}

// Minted reports whether producer id was given out, as far as this node knows. It lets a node refuse clients that guess
// an id that is not given out yet. It does not block.
//
// When Minted returns false, another node may just have given out the id. Only false after Confirm is certain.
func (c *Catalog) Minted(id uint64) bool {
	end := c.lease.end.Load()
	next := c.lease.next.Load()
	unusedInLease := id >= next && id < end
	return id < c.State().NextProducer && !unusedInLease
}

// Leads reports whether this node leads the catalog's Raft group.
func (c *Catalog) Leads() bool { return c.group.IsLeader() }

// CommitLag returns how many entries of this node's catalog log are not yet known to be committed.
func (c *Catalog) CommitLag() uint64 { return c.group.CommitLag() }
