package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/broker/logapi"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/broker/web"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Version is the version that this source says it is.
const Version = "0.1.0"

// Built is the version that a node reports. The program sets it at its start, if it knows from which tag or commit it was built.
var Built = Version

// concurrentSyncs is how many fdatasync run at once. More only make each slower.
const concurrentSyncs = 16

// readerCount is how many goroutines read for cursors that have left the hot tail.
const readerCount = 8

// Node is one broker. Start starts it, Stop ends it.
type Node struct {
	cfg          atomic.Pointer[Config] // replaced as a whole, never changed in place
	cfgMu        sync.Mutex             // held while cfg is replaced
	reconfigured chan struct{}          // tells the keeper that its interval may have changed
	sealed       chan *partition        // partitions that have sealed a segment, for the keeper
	log          *zap.Logger
	data         *dataDir
	identity     identity
	certs        *creds.Dir // nil: the node has no TLS, and every client may do everything
	tls          *tls.Config
	refreshing   sync.Mutex // held by refreshCerts; guards refreshError
	refreshError string     // the error that the log has already
	secret       string     // of the cluster; empty: the node takes no connections from other nodes
	server       raft.ServerID
	built        string // the version that the node reports
	metrics      *telemetry.Metrics
	tracer       *telemetry.Tracer // nil: nothing is traced
	rulesMu      sync.Mutex        // held while access is replaced
	access       atomic.Pointer[access]
	current      atomic.Bool // the catalog has been up to date since the node started
	audit        *audit

	tiering          tiering
	seeding          seeding
	pool             *storage.Pool
	hot              *storage.Memory
	syncs            *storage.SyncLimit
	syncTimes        syncTimes
	budget           *raft.Budget
	latestCache      *latest.Cache
	trusted          atomic.Pointer[time.Time] // the time when keep looked last; nil: nothing may be deleted for its age
	sweepSoon        chan struct{}             // wakes sweepErasures
	endSoon          chan struct{}             // wakes endErasures
	space            space
	wasFull          bool      // the disk was almost full when lookAtDisk last ran
	gaveAway         time.Time // when lookAtDisk last handed leaderships to other nodes
	stable           *raft.StableStore
	catalogLog       *storage.Log
	catalogSeen      storage.Index // the index that was last noted; only noteCatalog uses it once that runs
	catalogOld       atomic.Bool   // the catalog is older than the data, and no operator has confirmed it
	catalogStable    *raft.CatalogStable
	catalog          *cluster.Catalog
	peers            *peers
	clustered        bool                    // false: a node without a cluster secret, which is alone
	catalogOpen      chan struct{}           // closed when the catalog is open
	caughtUp         atomic.Bool             // the node has known the latest catalog since its start
	behind           atomic.Int64            // replicas that have not caught up since the start; -1: not known yet, see awaitReplicas
	bridges          atomic.Pointer[bridges] // see keepBridged; nil before its first look
	membersChanged   chan struct{}           // wakes keepMembers
	usingFormat      atomic.Bool             // useFormat runs
	planChanged      chan struct{}           // wakes keepPlan
	changes          chan struct{}           // holds one item for each partition whose members are being changed
	leading          chan struct{}           // holds one item for each leadership that is being asked for or given up
	catalogLead      leadership
	moveRate         *raft.Throttle // of what goes to new replicas
	partitions       partitions
	hooks            hooks
	roomMu           sync.Mutex                       // guards pending
	pending          int                              // partitions of streams that are being created or undeleted
	onFull           func(context.Context)            // lets other nodes lead; it is called again and again while the disk is almost full
	onConsumerChange func(stream uint64, name string) // an operator has moved or removed a consumer
	damaged          chan struct{}                    // wakes repairDamage

	http1, http2 *handoff                 // connections from the client port, or from the admin port
	adminPort    *adminPort               // nil: HTTP and gRPC come to the client port
	nats         *natsPort                // nil: clients of NATS are not served
	natsReady    atomic.Pointer[natsPort] // the same, for goroutines that run before it is set
	web          *web.Server
	admin        *admin.Server
	logAPI       *logapi.Service
	pulses       pulses
	serving      sync.WaitGroup // the goroutines of web and admin

	door          door
	accepting     *acceptor
	handshakes    handshakes
	enrolling     sync.Mutex // held while a connection is given to a loop
	loopsEnd      bool       // the loops take no more connections; guarded by enrolling
	engine        *gnet.Client
	booted        bool
	addr          net.Addr
	address       string                     // the address that the node tells clients
	addressOfPeer func(raft.ServerID) string // the latest address of another server; "" if none is known
	loops         []*loop
	loopMu        sync.Mutex // guards binding loops to gnet's
	readers       *readers
	storeReaders  *readers                  // for cursors that wait for the object store, so that those that read the disk do not wait behind them
	describing    chan struct{}             // holds one item while a long TOPOLOGY is made
	requests      tasks                     // goroutines that serve clients, and changes of the catalog
	owners        owners                    // of consumers with positions
	pumps         chan struct{}             // holds one item for each queue that reads at present
	idleSince     atomic.Pointer[time.Time] // see watchProgress
	backlogs      atomic.Pointer[[]telemetry.Backlog]
	foretold      atomic.Pointer[adminv1.Forecast]
	clockDoubt    atomic.Bool // trusted was nil when keep looked last
	keeping       sync.WaitGroup
	ctx           context.Context // ends when the node begins to close
	cancel        context.CancelFunc
	draining      atomic.Bool
	stalled       atomic.Bool // a write hangs, and clients are sent to other nodes
	stopOnce      sync.Once
	stopErr       error

	failure   atomic.Pointer[error]
	failureCh chan struct{}

	connections   atomic.Int64
	closures      closures
	outbound      atomic.Int64 // bytes that clients have not taken, and that reads for them may take
	inbound       atomic.Int64 // bytes that have arrived and are not served yet, most of them of unfinished frames
	streamWatches atomic.Int64 // how many streamWatch there are
	memory        *quota.Memory
	publications  sync.Pool
}

// Start opens the data directory, recovers what is in it, and serves clients. It returns when every partition takes publishes; in a
// cluster, when a majority of the nodes has answered. If it returns an error, nothing is left running.
//
// Errors: those of cfg, all at once; *DataDirError; those of storage and raft for data that are damaged, foreign or of a newer format;
// those of the listener.
func Start(ctx context.Context, cfg Config) (_ *Node, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := new(Node)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.built = Built
	n.setUpEnv(&cfg)
	n.metrics = n.newMetrics(cores)
	n.setUpDisk()
	n.peers = newPeers(n)
	n.answerForReplicas()
	n.answerForConsumers()
	n.answerForErasures()
	n.answerForPlacement()
	n.setUpPort()
	n.setUpLoops()
	n.serveGateways()
	n.answerForOperators()
	n.connectParts()
	defer func() {
		if err != nil {
			n.abort()
		}
	}()
	limitHeap(cfg.MemoryLimit)
	began := time.Now()
	if err := n.openCerts(); err != nil {
		return nil, err
	}
	if err := n.tryAddress(); err != nil {
		return nil, err
	}
	if err := n.openAudit(); err != nil {
		return nil, err
	}
	if err := n.open(ctx); err != nil {
		return nil, err
	}
	if err := n.startTracing(); err != nil {
		return nil, err
	}
	if err := n.listen(); err != nil {
		return nil, err
	}
	if err := n.startLoops(); err != nil {
		return nil, err
	}
	n.accept()
	n.serveHTTP()
	if n.certs != nil {
		n.keeping.Go(n.watchCerts)
	} else if !cfg.Dev {
		n.log.Warn("this node is open: it has no certificates, so everybody who reaches its address may do everything; `tidewire cert init` makes some")
	}
	n.keeping.Go(n.keep)
	n.keeping.Go(n.watchDisk)
	n.keeping.Go(n.coolLogs)
	n.keeping.Go(n.watchBacklogs)
	n.keeping.Go(n.watchTraffic)
	n.keeping.Go(n.foretell)
	n.keeping.Go(n.keepLatest)
	n.keeping.Go(n.sweepErasures)
	n.keeping.Go(n.endErasures)
	n.keeping.Go(n.keepTiers)
	n.keeping.Go(n.noteCatalog)
	n.keeping.Go(n.repairDamage)
	n.keeping.Go(n.scrub)
	if n.clustered {
		n.keeping.Go(n.peers.watchElections)
	}
	if err := n.settle(ctx); err != nil {

		return nil, err
	}
	if n.clustered {
		n.caughtUp.Store(true)
		if err := n.startAll(ctx); err != nil {
			return nil, err
		}
		n.keeping.Go(n.keepMembers)
		n.keeping.Go(n.keepPlan)
		n.keeping.Go(n.watchWrites)
		n.keeping.Go(n.keepCounting)
		n.keeping.Go(n.awaitReplicas)
	}
	if err := n.listenNATS(); err != nil {
		return nil, err
	}
	if n.clustered {
		n.keeping.Go(n.watchContact)
		n.keeping.Go(n.keepBridged)
	}
	n.log.Info("ready", zap.Stringer("address", n.addr), zap.String("data", n.data.dir), zap.String("cluster", n.identity.ClusterHex),
		zap.Uint64("node", n.identity.Node), zap.Int("partitions", len(n.partitions.all())), zap.Bool("dev", cfg.Dev), zap.Duration("took", time.Since(began)))
	return n, nil
}

// open opens the data directory, the catalog and the partitions.
func (n *Node) open(ctx context.Context) (err error) {
	var join func() (identity, error)
	if n.config().others() != "" {
		join = func() (identity, error) {
			if err := n.getCerts(ctx); err != nil {
				return identity{}, err
			}
			if n.config().Nodes != "" {
				return n.beginOrJoin(ctx)
			}
			return n.joinCluster(ctx)
		}
	}
	if n.data, n.identity, err = openDataDir(n.config().DataDir, join); err != nil {
		return err
	}
	if err := n.data.refuseHalfRecovered(); err != nil {
		return err
	}
	if err := n.getCerts(ctx); err != nil { // a node that was open before, or whose certificates are lost
		return err
	}
	if err := n.needCerts(); err != nil {
		return err
	}
	n.server = n.identity.server()
	if err := n.openTiering(); err != nil {
		return err
	}
	if err := n.openSeeding(); err != nil {
		return err
	}
	if err := n.peers.start(); err != nil {
		return err
	}
	stable, err := n.openStores(n.peers.boot)
	if err != nil {
		return err
	}
	if err := n.needSecret(); err != nil {
		return err
	}
	// Each start of a lone node raises the term, and adds an entry of that term to the log.
	older := n.catalogOld.Load() || n.catalogLog.Bounds().LastTerm < storage.Term(stable.Term())
	cfg := cluster.CatalogConfig{Node: n.identity.Node, Server: n.server, Log: n.catalogLog,
		Stable: stable, Logger: n.log.Named("catalog"), Fatal: n.fatal, Clock: n.config().Clock, Changed: n.streamChanged, AccessChanged: n.accessChanged}
	if n.clustered {
		cfg.Peers, cfg.Full = n.peers.mux, n.space.full.Load
		cfg.NodesChanged, cfg.Down = n.nodesChanged, n.nodesDown
		cfg.Join = n.identity.Node != 1 || n.identity.Incarnation != 1 // this node did not begin the cluster
	}
	if n.catalog, err = cluster.OpenCatalog(ctx, cfg); err != nil {
		return err
	}
	close(n.catalogOpen)
	n.accessChanged()
	if err := n.startAll(ctx); err != nil {
		return err
	}
	if len(n.catalog.State().Nodes) > 1 {
		return nil // the other nodes have the catalog too, and notice an old copy
	}
	return n.skipNumbers(ctx, older)
}

// errNoSecret is the error of a node that belongs to a cluster and cannot prove that to the other nodes.
var errNoSecret = &clusterError{explain.ClusterSecret, errors.New("this node belongs to a cluster, and has no secret to prove that to the other nodes: " +
	"if they have certificates, name the directory of this node's own with --certs; " +
	"otherwise set cluster.secret, or TIDEWIRE_CLUSTER_SECRET, to the secret that they have")}

// needSecret returns an error if this node belongs to a cluster and has no secret. It would wait for the other nodes for ever.
func (n *Node) needSecret() error {
	if n.clustered || !n.data.exists(startsFile) {
		return nil
	}
	state, err := cluster.ReadCatalog(n.catalogLog)
	if err == nil && len(state.Nodes) > 1 {
		err = errNoSecret
	}
	return err
}

// serveHTTP starts the servers for HTTP and gRPC. Their connections come from the client port, or from the admin port.
func (n *Node) serveHTTP() {
	n.logAPI = logapi.New(logNode{n}, n.log.Named("log-api"))
	n.admin = admin.New(n.adminConfig())
	n.web = web.New(n.webConfig())
	n.pulses.ready.Store(true)
	serve := func(what string, serve func(net.Listener) error, l net.Listener) {
		n.serving.Go(func() {
			if err := serve(l); err != nil && !n.draining.Load() {
				n.log.Error("a server has ended unexpectedly", zap.String("server", what), zap.Error(err))
			}
		})
	}
	serve("web", n.web.Serve, n.http1)
	serve("admin", n.admin.Serve, n.http2)
}

// stopHTTP ends these servers. Calls under way may finish until ctx ends.
func (n *Node) stopHTTP(ctx context.Context) (err error) {
	n.closeAdminPort()
	if n.web != nil {
		n.logAPI.Drain()
		n.admin.Stop(ctx)
		err = n.web.Stop(ctx) // the console calls logAPI too
		n.logAPI.Close()
		n.serving.Wait()
	}
	return err
}

// config is the node's present configuration.
func (n *Node) config() *Config { return n.cfg.Load() }

// Addr is the address the node listens on.
func (n *Node) Addr() net.Addr { return n.addr }

// Failed is closed when the node can serve no more and its process should end; Err says why.
func (n *Node) Failed() <-chan struct{} { return n.failureCh }

// Syncs is how many fdatasync of partitions have run at once, at most, since Syncs was last called.
func (n *Node) Syncs() int { return n.syncs.Most() }

// Err is what failed, or nil.
func (n *Node) Err() error {
	if err := n.failure.Load(); err != nil {
		return *err
	}
	return nil
}

func (n *Node) fail(err error) {
	if n.failure.CompareAndSwap(nil, &err) {
		close(n.failureCh)
	}
}

// fatal is called when the node can serve no more: a write has failed, the disk was lost or replaced, the catalog cannot be read, or
// another node has taken this one's place. From then on the node acknowledges nothing.
func (n *Node) fatal(err error) {
	id := ErrorID(err)
	e, _ := explain.Lookup(id)
	n.log.Error(e.Name+": the node ends. "+e.Remedy, zap.Stringer("id", id), zap.Error(err))
	n.fail(err)
	if n.config().Fatal != nil {
		n.config().Fatal(err)
	}
}

// loopOf returns the loop for one of gnet's event loops. The first call for an event loop binds it to one that is free.
func (n *Node) loopOf(events gnet.EventLoop) *loop {
	n.loopMu.Lock()
	defer n.loopMu.Unlock()
	for _, l := range n.loops {
		if l.events == events {
			return l
		}
		if l.events == nil {
			l.mu.Lock()
			l.events = events
			l.mu.Unlock()
			return l
		}
	}
	panic("broker: more event loops than asked for")
}

// eachLoop has each loop call f, and does not wait for that.
func (n *Node) eachLoop(f func(*loop)) {
	for _, l := range n.loops {
		l.post(func() { f(l) })
	}
}

// info is what the node tells clients about itself.
func (n *Node) info() wire.NodeInfo {
	i := wire.NodeInfo{ID: n.identity.Node, Address: n.address, Bits: wire.NodeSelf}
	if n.draining.Load() {
		i.Bits |= wire.NodeDraining
	}
	return i
}

// Stop drains and ends the node. It tells the clients to go, answers what is in flight, and closes everything. It waits for clients until
// ctx ends, but no longer than Config.DrainTimeout.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.draining.Store(true)
		n.admin.Drain()
		n.logAPI.Drain()
		n.log.Info("stopping", zap.Int64("connections", n.connections.Load()))
		n.peers.leave()
		draining, cancel := context.WithTimeout(ctx, n.config().DrainTimeout)
		defer cancel()
		n.stopNATS(draining)
		n.handOver(ctx)
		n.drain(draining)
		n.stopErr = n.close()
		n.log.Info("stopped")
	})
	return n.stopErr
}

// abort ends the node without a word to clients or other nodes. A later Stop does nothing.
func (n *Node) abort() { n.stopOnce.Do(func() { n.stopErr = n.close() }) }

// drain tells the clients to go. It waits until none has anything in flight, unsent or still arriving.
func (n *Node) drain(ctx context.Context) {
	n.eachSession(func(s *session) {
		if s.state == stateReady {
			s.goaway()
		}
	})
	tick := time.NewTicker(5 * time.Millisecond) // gnet does not tell when a client has read
	defer tick.Stop()
	for {
		busy := make(chan int, len(n.loops))
		asked := 0
		for _, l := range n.loops {
			l.mu.Lock()
			bound := l.events != nil
			l.mu.Unlock()
			if bound {
				asked++
				l.post(func() { busy <- l.busy() })
			}
		}
		total := 0
		for range asked {
			select {
			case b := <-busy:
				total += b
			case <-ctx.Done():
				n.log.Warn("some clients have not read all their answers; the node closes their connections")
				return
			}
		}
		if total == 0 {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// quiet is how long a client must have been silent before drain takes it for done. What the client sent before it was told to go arrives
// sooner.
const quiet = 250 * time.Millisecond

// busy counts the sessions that have something in flight, unsent or still arriving. Clients that connected when the node was already
// stopping have nothing that matters still arriving. So clients that connect again and again cannot delay the end.
func (l *loop) busy() (count int) {
	now := time.Now()
	for s := range l.sessions {
		if s.inFlight > 0 || s.requests > 0 || s.gaveWay || len(s.out) > 0 || s.unsent() > 0 || !s.whileStopping && now.Sub(s.heard) < quiet {
			count++
		}
	}
	return count
}

// peersTime is how long a node that closes waits for the other nodes. Raft stops only after each entry is committed or its leader has stepped
// down. A follower with a full disk keeps the leader from both: it answers heartbeats, and takes no entries. Without its connections, the
// leader steps down within partitionHeartbeat.
const peersTime = time.Second

// close ends what open and listen started, in the opposite order. Fields are nil if Start did not get that far.
func (n *Node) close() error {
	n.draining.Store(true)
	n.stopNATS(n.ctx)
	n.cancel()
	if n.clustered {
		defer time.AfterFunc(peersTime, n.peers.mux.Close).Stop()
	}
	var errs []error
	stopping, stopped := context.WithTimeout(context.Background(), 2*time.Second)
	errs = append(errs, n.stopHTTP(stopping))
	stopped()
	n.unlisten()
	errs = append(errs, n.stopLoops())
	n.keeping.Wait()
	n.requests.end()
	n.stopReaders()
	errs = append(errs, n.closeAll())
	n.stopTracing()
	if n.catalog != nil {
		n.catalog.Stop()
	}
	n.peers.stop()
	errs = append(errs, n.closeDisk())
	n.audit.close()
	return errors.Join(errs...)
}

// skipNumbers keeps the catalog from giving out numbers that are in use. A catalog that was restored from a copy, or has lost its end,
// could give a new stream the log of another one, or a new producer the id of another one. older says that the catalog does not reach to
// the node's last start. Numbers in use can show the same.
//
// The log names partitions on disk that the catalog does not know. The node never deletes them, as the catalog may be what is wrong.
func (n *Node) skipNumbers(ctx context.Context, older bool) error {
	names, err := n.data.fs.List("partitions")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	state := n.catalog.State()
	known := make(map[uint64]bool)
	for _, streams := range []map[uint64]*cluster.Stream{state.Streams, state.Purged} {
		for _, st := range streams {
			for _, p := range st.Partitions {
				known[p.Group] = true
			}
		}
	}
	group := uint64(cluster.CatalogGroup)
	for _, name := range names {
		g, err := strconv.ParseUint(name, 10, 63)
		if err == nil {
			group = max(group, g)
		}
		if err != nil || !known[g] {
			n.log.Warn("the catalog does not know a partition on disk; the node leaves it alone", zap.String("directory", "partitions/"+name))
		}
	}
	producer := uint64(0)
	for _, p := range n.partitions.all() {
		producer = max(producer, p.raft.HighestProducer())
	}
	if older { // ids may be in use that only deleted partitions knew
		producer = max(producer, state.NextProducer)
	}
	if group < state.NextGroup && producer < state.NextProducer {
		return nil
	}
	n.log.Warn("the catalog may be older than the data, for example because it was restored from a copy. Streams that were created since are not known. The node skips numbers that may be in use",
		zap.Uint64("next_group", state.NextGroup), zap.Uint64("highest_group", group),
		zap.Uint64("next_producer", state.NextProducer), zap.Uint64("highest_producer", producer))
	return n.catalog.Skip(ctx, group, producer)
}

// openStores opens what all logs share, and the log of the catalog. It returns the term and the vote of the catalog.
// starts is what countStart has returned, or 0.
func (n *Node) openStores(starts uint64) (_ *raft.Stable, err error) {
	if n.pool, err = storage.NewPool(n.data.fs, "pool", n.config().PoolBytes); err != nil {
		return nil, fmt.Errorf("segment pool: %w", err)
	}
	if err := n.openSpace(); err != nil {
		return nil, err
	}
	if starts > 1 { // the first start has made both files
		for _, name := range []string{"stable", "catalog"} {
			if !n.data.exists(name+".db") && !n.data.exists(name+".copy.db") {
				return nil, n.data.missing(name+".db", "the votes of this node")
			}
		}
	}
	mended := func(path string, damage error) {
		n.log.Warn("a file with this node's votes was damaged or missing. The node has restored it from its copy, and nothing is lost. Check the disk",
			zap.String("file", path), zap.Error(damage))
	}
	if n.stable, err = raft.OpenStableWith(n.data.path("stable.db"), mended); err != nil {
		return nil, err
	}
	if n.catalogStable, err = raft.OpenCatalogStableWith(n.data.path("catalog.db"), mended); err != nil {
		return nil, err
	}
	stable, err := n.catalogStable.Group(cluster.CatalogGroup)
	if err != nil {
		return nil, err
	}
	if stable.Voted() && !n.data.exists("catalog") {
		return nil, n.data.missing("catalog", "the list of streams")
	}
	if n.catalogLog, err = n.openLog("catalog", cluster.CatalogGroup, n.log.Named("catalog"), nil, new(atomic.Int64)); err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	return stable, n.compareCatalog()
}

// closeDisk closes what has been opened, and releases the data directory. The logs of partitions must be closed.
func (n *Node) closeDisk() (err error) {
	if n.catalogLog != nil {
		err = errors.Join(err, n.catalogLog.Close())
	}
	if n.catalogStable != nil {
		err = errors.Join(err, n.catalogStable.Close())
	}
	if n.stable != nil {
		err = errors.Join(err, n.stable.Close())
	}
	if n.pool != nil {
		err = errors.Join(err, n.pool.Close())
	}
	if n.data != nil {
		n.data.close()
	}
	return err
}

// connectParts lets the lower parts call the higher ones.
func (n *Node) connectParts() {
	n.addressOfPeer = n.peers.address
	n.onFull = n.handOver
	n.peers.groups, n.peers.onLost = n, n.natsLost
	n.hooks = hooks{listener: n.listener(), attach: n.newAttendance, onChange: n.tellNATS, onLead: n.wakeMembers, onCutOff: func(is bool) {
		n.admin.SetCutOff(is)
		n.natsCutOff(is)
	}}
	n.onConsumerChange = n.natsConsumerChanged
	n.door = n
}

func (n *Node) setUpEnv(cfg *Config) {
	n.cfg.Store(cfg)
	n.log, n.memory = cfg.Logger, quota.New(cfg.MemoryLimit)
	n.catalogOpen, n.failureCh = make(chan struct{}), make(chan struct{})
}

func (n *Node) setUpDisk() {
	cfg := n.config()
	n.syncs, n.hot, n.budget = storage.NewSyncLimit(concurrentSyncs), storage.NewMemory(cfg.HotMemory), raft.NewBudget(cfg.PublishMemory)
}

func (n *Node) setUpPort() {
	n.handshakes.node = n
	n.http1, n.http2 = newHandoff(n.AdminAddr), newHandoff(n.AdminAddr)
}

func (n *Node) setUpLoops() {
	n.describing = make(chan struct{}, 1)
	n.publications.New = func() any { return new(publication) }
	for i := range cores {
		n.loops = append(n.loops, newLoop(n, i))
	}
}
