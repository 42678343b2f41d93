package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/broker/tier"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// partition is this node's replica of one partition of a stream.
type partition struct {
	number   uint32
	group    uint64
	raft     *raft.Partition
	meta     atomic.Pointer[cluster.Stream]
	upcoming atomic.Pointer[cluster.Stream] // what meta is about to become, or has become; nil if the stream never changed
	wakers   []waker                        // what listener.wakers has returned
	gone     atomic.Bool
	moved    atomic.Bool // it is gone because its replicas are on other nodes
	count    *telemetry.Stream
	damage   damage
	written  atomic.Int64 // bytes appended to the log since the partition was opened
	traffic  traffic

	followers followers
	attached  attachment // its consumers
	erasures  erasures
	tier      *tier.Partition // its records in the object store

	latest   *latest.Keeper // nil if the stream keeps all records of each key
	learning atomic.Bool    // a goroutine runs latest.Advance for conditions on keys

	lead     leadership
	changing atomic.Bool   // a goroutine changes the members of the group
	joining  atomic.Bool   // the replica is new: clients read from others until it has arrived
	arriving atomic.Uint64 // bytes a second that a new replica gets
	arrival  arrival       // only keepMembers uses it
}

func (p *partition) stream() *cluster.Stream { return p.meta.Load() }

// tombstone is what a producer keeps of a partition that is gone. It is enough to refuse batches, and holds nothing of the log.
func (p *partition) tombstone() *partition {
	r := &partition{number: p.number, group: p.group}
	r.meta.Store(p.stream())
	r.gone.Store(true)
	r.moved.Store(p.moved.Load())
	return r
}

// advanced tells all readers that the high watermark has risen. Raft calls it once for each commit, on the goroutine of
// the state machine.
func (p *partition) advanced() {
	p.attached.advanced()
	p.followers.wake()
	for _, w := range p.wakers {
		w.advanced()
	}
}

// watch holds what one loop has to do for one partition: cursors that wait for the high watermark to rise, and batches for Raft.
type watch struct {
	loop    *loop
	cursors []*cursor // only the loop uses cursors and spare
	spare   []*cursor // for the next round
	waiting atomic.Int32
	posted  atomic.Bool
	filled  bool // only the loop uses it: the partition stands in loop.filled
}

// watchOf returns what the loop has to do for a partition.
func (l *loop) watchOf(p *partition) *watch { return p.wakers[l.index].(*watch) }

// advanced has the loop feed the cursors that wait.
func (w *watch) advanced() {
	if w.waiting.Load() > 0 && w.posted.CompareAndSwap(false, true) {
		w.loop.postAdvanced(w)
	}
}

// add has the cursor wait. The watermark may have risen before advanced could see the cursor, so add looks at it again.
func (w *watch) add(c *cursor) {
	c.watchIndex = len(w.cursors)
	w.cursors = append(w.cursors, c)
	w.waiting.Store(int32(len(w.cursors)))
	if c.readable() && w.posted.CompareAndSwap(false, true) {
		w.loop.postAdvanced(w)
	}
}

func (w *watch) remove(c *cursor) {
	i, last := c.watchIndex, len(w.cursors)-1
	if i > last || w.cursors[i] != c {
		return // feed has taken it out
	}
	w.cursors[i] = w.cursors[last]
	w.cursors[i].watchIndex = i
	w.cursors[last] = nil
	w.cursors = w.cursors[:last]
	w.waiting.Store(int32(last))
}

// feed wakes every cursor that waits.
func (w *watch) feed() {
	cursors := w.cursors
	w.cursors, w.spare = w.spare, nil
	w.waiting.Store(0)
	for i, c := range cursors {
		if c.state == cursorWaiting { // a cursor before this one may have ended it
			c.state = cursorIdle
			c.contained((*cursor).feed)
		}
		cursors[i] = nil
	}
	w.spare = cursors[:0]
}

// partitions are what this node serves. Readers take a snapshot of the set. A goroutine that starts or stops a stream holds the lock of
// that stream. Opening and closing partitions takes long, so it is done under that lock alone, and no stream waits for another.
type partitions struct {
	mu  sync.Mutex // guards replacing set, and firstStart and locks; never held for long
	set atomic.Pointer[map[partKey]*partition]

	groups sync.Map // *partition by the number of its Raft group, as soon as the group runs: other nodes ask for it before the partition serves

	firstStart map[uint64]int         // streams that start for the first time, and how many goroutines start each
	locks      map[uint64]*streamLock // by stream, while a goroutine holds the lock or waits for it
	working    sync.RWMutex           // held shared while a stream is started or stopped; close takes it alone, to wait for those
	slots      chan struct{}          // holds one item for each partition that is being started, stopped or removed
}

// streamLock is held while a stream is started or stopped.
type streamLock struct {
	held  chan struct{} // full while it is held
	users int           // goroutines that hold the lock or wait for it; guarded by partitions.mu
}

func (ps *partitions) init() {
	ps.set.Store(&map[partKey]*partition{})
	ps.firstStart = make(map[uint64]int)
	ps.locks = make(map[uint64]*streamLock)
	ps.slots = make(chan struct{}, startParallel)
}

// lock waits until no other goroutine starts or stops the stream, or until ctx ends.
func (ps *partitions) lock(ctx context.Context, stream uint64) (unlock func(), err error) {
	ps.mu.Lock()
	l := ps.locks[stream]
	if l == nil {
		l = &streamLock{held: make(chan struct{}, 1)}
		ps.locks[stream] = l
	}
	l.users++
	ps.mu.Unlock()
	leave := func() {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		if l.users--; l.users == 0 {
			delete(ps.locks, stream)
		}
	}
	select {
	case l.held <- struct{}{}:
		return func() { <-l.held; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

// work is lock for a caller that opens or closes partitions. The end of the node waits for such callers.
func (ps *partitions) work(ctx context.Context, stream uint64) (done func(), err error) {
	ps.working.RLock()
	unlock, err := ps.lock(ctx, stream)
	if err != nil {
		ps.working.RUnlock()
		return nil, err
	}
	return func() {
		unlock()
		ps.working.RUnlock()
	}, nil
}

// starting marks the stream as about to serve, until done is called.
func (ps *partitions) starting(stream uint64) (done func()) {
	add := func(n int) {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		if ps.firstStart[stream] += n; ps.firstStart[stream] == 0 {
			delete(ps.firstStart, stream)
		}
	}
	add(1)
	return func() { add(-1) }
}

// busy reports whether a goroutine starts or stops the stream, or waits to do so.
func (ps *partitions) busy(stream uint64) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.locks[stream] != nil
}

// change replaces the set with a copy that edit has changed.
func (ps *partitions) change(edit func(map[partKey]*partition)) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	next := maps.Clone(ps.all())
	edit(next)
	ps.set.Store(&next)
}

// slot calls work, which starts, stops or removes one partition, when fewer than startParallel other calls run.
func (ps *partitions) slot(ctx context.Context, work func() error) error {
	select {
	case ps.slots <- struct{}{}:
		defer func() { <-ps.slots }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

type partKey struct {
	stream uint64
	number uint32
}

func (ps *partitions) all() map[partKey]*partition { return *ps.set.Load() }

// group returns the partition of a Raft group that runs here, or nil.
func (ps *partitions) group(id uint64) *partition {
	p, _ := ps.groups.Load(id)
	found, _ := p.(*partition)
	return found
}

// find returns a partition by its numbers.
func (n *Node) find(stream uint64, number uint32) (*partition, error) {
	all := n.partitions.all()
	p := all[partKey{stream, number}]
	if p != nil && !p.gone.Load() && (!p.joining.Load() || p.raft.IsLeader()) {
		return p, nil
	}
	st := n.catalog.State().Streams[stream]
	switch {
	case st == nil || st.Deleted != 0:
		return nil, cluster.UnknownStream(fmt.Sprintf("#%d", stream), "does not exist: ask METADATA again")
	case int(number) >= len(st.Partitions):
		return nil, &wire.Error{Code: wire.CodeUnknownPart, Value: uint64(len(st.Partitions)),
			Message: fmt.Sprintf("stream %q has %d partitions, none numbered %d", st.Name, len(st.Partitions), number)}
	}
	at := &st.Partitions[number]
	if p != nil && p.joining.Load() {
		leader, _ := p.raft.Leader()
		return nil, &raft.NotLeaderError{Group: at.Group, Leader: leader}
	}
	if n.reads(at, p) { // it is starting
		return nil, &raft.NotLeaderError{Group: at.Group}
	}
	return nil, &raft.NotLeaderError{Group: at.Group, Leader: n.replicaElsewhere(at)}
}

// serves reports whether every partition of the stream that has a replica here is open.
func (n *Node) serves(st *cluster.Stream) bool {
	all := n.partitions.all()
	for i := range st.Partitions {
		if p := all[partKey{st.ID, uint32(i)}]; (p == nil || p.gone.Load()) && n.holds(&st.Partitions[i]) {
			return false
		}
	}
	return true
}

// createStream creates a stream, and returns when its partitions take publishes.
func (n *Node) createStream(ctx context.Context, spec cluster.StreamSpec, options ...cluster.Option) (*cluster.Stream, error) {
	if err := n.checkGathered(spec.Replicas); err != nil {
		return nil, err
	}
	known, err := n.roomFor(spec)
	if err != nil {
		return nil, err
	}
	st, err := n.catalog.CreateStream(ctx, spec, options...)
	known()
	if err != nil {
		return nil, err
	}
	defer n.partitions.starting(st.ID)()
	// Not under ctx: the client may go, but the stream is there for all.
	if err := n.startStream(n.ctx, st); err != nil {
		return st, err
	}
	n.awaitLeaders(ctx, st, 0)
	return st, nil
}

// awaitLeaders waits up to 3 s until the new partitions of a stream, from number first on, have leaders. Otherwise the client's first requests
// would have to be repeated. It returns what lookFrom does.
func (n *Node) awaitLeaders(ctx context.Context, st *cluster.Stream, first int) map[uint64]replicaState {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	looked := n.lookFrom(ctx, []*cluster.Stream{st}, first, true)
	for _, s := range looked {
		if s.Leader == "" {
			n.log.Info("a new partition still has no leader", zap.String("stream", st.Name), zap.Uint64("group", s.Group))
			break
		}
	}
	return looked
}

// filesPerPartition is how many files a partition may have open at a time: its active segment, one that is being sealed or created, and one
// that is being read.
const filesPerPartition = 3

// roomFor refuses a stream if the process cannot open the files of all partitions in addition to its connections. Once the catalog has the
// stream, every start needs them. The new partitions count as existing until known is called: by then the catalog has them, or never will.
func (n *Node) roomFor(spec cluster.StreamSpec) (known func(), err error) {
	if n.space.full.Load() {
		return nil, n.space.refusal()
	}
	files := openFileLimit()
	limit := (files - fileReserve(files) - n.config().MaxConnections) / filesPerPartition
	n.roomMu.Lock()
	defer n.roomMu.Unlock()
	have, more := n.pending, max(int(spec.Partitions), 1)
	for _, st := range n.catalog.State().Living() {
		have += len(st.Partitions)
	}
	if have+more > limit {
		return nil, &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Message: fmt.Sprintf(
			"stream %q with %d partitions, in addition to %d others, needs more files than the process may open (room for %d partitions): raise its limit of open files",
			spec.Name, more, have, limit)}
	}
	n.pending += more
	return func() {
		n.roomMu.Lock()
		defer n.roomMu.Unlock()
		n.pending -= more
	}, nil
}

// streamFor returns the stream that captures subject. If there is none, it creates a stream called name.
func (n *Node) streamFor(ctx context.Context, subject, name string) (*cluster.Stream, error) {
	st := n.catalog.State().StreamOf(subject)
	if st != nil {
		return st, n.startStream(ctx, st)
	}
	st, err := n.createStream(ctx, cluster.StreamSpec{Name: name})
	if !errors.Is(err, cluster.ErrStreamExists) {
		return st, err
	}
	// Another client was faster, or the stream of that name captures other subjects.
	if st := n.catalog.State().StreamOf(subject); st != nil {
		return st, n.startStream(ctx, st)
	}
	return nil, fmt.Errorf("%w; it does not capture %q", err, subject)
}

const (
	// startParallel is how many partitions the node starts, stops or removes at a time. Each waits for a few fsyncs.
	startParallel = 16
	// streamParallel is how many of those may belong to one stream. So a large stream leaves room for others, which wait for a few of its
	// partitions and not for all.
	streamParallel = startParallel / 2
	// stopParallel is how many partitions are closed at a time when the node stops. Each takes a thread while it waits for the disk, and
	// memory for its state.
	stopParallel = 64
)

// startStream opens those of the stream's partitions that are not open, and returns when all take publishes.
func (n *Node) startStream(ctx context.Context, st *cluster.Stream) error {
	unlock, err := n.partitions.work(ctx, st.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if n.ctx.Err() != nil {
		return errDraining // close has already closed all partitions
	}
	// The stream may have been deleted meanwhile. stopStream runs after the catalog has noted the deletion, and waits for the lock. So
	// either the deletion is seen here, or stopStream stops what is started here.
	now := n.catalog.State().Streams[st.ID]
	if now == nil || now.Deleted != 0 {
		return cluster.UnknownStream(st.Name, "was deleted meanwhile")
	}
	return n.startPartitions(ctx, streamParallel, now)
}

// startAll opens the partitions of all living streams that are not open. A node calls it before it serves clients, and again when it knows the
// latest catalog.
func (n *Node) startAll(ctx context.Context) error {
	n.partitions.working.RLock()
	defer n.partitions.working.RUnlock()
	living := n.catalog.State().Living()
	for _, st := range living { // stopStream may run at the same time, but holds only one lock
		unlock, err := n.partitions.lock(ctx, st.ID)
		if err != nil {
			return err
		}
		defer unlock()
	}
	now := n.catalog.State() // some may have been deleted before they were locked
	living = slices.DeleteFunc(slices.Clone(living), func(st *cluster.Stream) bool { return now.Streams[st.ID] == nil || now.Streams[st.ID].Deleted != 0 })
	return n.startPartitions(ctx, startParallel, living...)
}

// startPartitions opens the partitions of streams that are not open, parallel at a time. The caller holds the locks of the streams.
func (n *Node) startPartitions(ctx context.Context, parallel int, streams ...*cluster.Stream) error {
	var mu sync.Mutex
	started := make(map[partKey]*partition)
	all := n.partitions.all()
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for _, st := range streams {
		for i, meta := range st.Partitions {
			key := partKey{st.ID, uint32(i)}
			if all[key] != nil || !n.holds(&meta) {
				continue
			}
			g.Go(func() error {
				return n.partitions.slot(gctx, func() error {
					p, err := n.startPartition(gctx, st, key.number, &meta)
					if errors.Is(err, errNotCaughtUp) {
						return nil // startMissing follows when the catalog is known
					}
					if err != nil {
						return fmt.Errorf("stream %q partition %d: %w", st.Name, key.number, err)
					}
					mu.Lock()
					started[key] = p
					mu.Unlock()
					return nil
				})
			})
		}
	}
	err := g.Wait()
	if len(started) == 0 {
		return err
	}
	n.partitions.change(func(next map[partKey]*partition) { maps.Copy(next, started) }) // after an error too: what has started is kept
	n.erasuresChanged()
	parts := slices.Collect(maps.Values(started))
	for _, p := range parts { // an update may have come before the set had the partition
		if now := n.catalog.State().Streams[p.stream().ID]; now != nil && now.Revision > p.stream().Revision {
			n.streamUpdated(now) // waits for the loops, which never wait for a stream's lock
		}
	}
	n.hooks.listener.started(parts)
	n.hooks.onChange()
	for _, p := range parts {
		if p.joining.Load() { // clients that subscribe here read it from another node
			st := p.stream()
			n.hooks.listener.incomplete(st)
		}
	}
	return err
}

// partitionDir is the directory of a partition's log. Its name is a number, never a name that a client has chosen.
func partitionDir(group uint64) string { return fmt.Sprintf("partitions/%d", group) }

// Raft's timers for partitions, of which a node may have thousands. The detector notices a lost leader sooner than they do, and followers
// are told at once what is committed. So the timers only repair what gets lost on the way.
const (
	partitionHeartbeat = 3 * time.Second
	partitionCommit    = 5 * time.Second
)

// startPartition opens a log and its Raft group. If this replica is the only one, it leads when startPartition returns. Otherwise the group
// may still have to elect a leader.
func (n *Node) startPartition(ctx context.Context, st *cluster.Stream, number uint32, meta *cluster.Partition) (*partition, error) {
	group := meta.Group
	p := &partition{number: number, group: group}
	p.meta.Store(st)
	p.traffic.samples = []trafficSample{{at: time.Now()}}
	p.attached = n.hooks.attach(p)
	p.erasures.node, p.erasures.run = n, uint64(time.Now().UnixNano())
	p.tier = tier.NewPartition(n.tiering.cache, n.tierPrefix(st.ID, group))
	p.wakers = n.hooks.listener.wakers()
	log := n.log.With(zap.String("stream", st.Name), zap.Uint32("partition", number)) // raft adds the number of the group
	stable, err := n.stable.Group(group)
	if err != nil {
		return nil, err
	}
	if stable.Voted() && !n.data.exists(partitionDir(group)) {
		return nil, n.data.missing(partitionDir(group), fmt.Sprintf("stream %q, partition %d", st.Name, number))
	}
	data, err := n.openLog(partitionDir(group), group, log.With(zap.Uint64("group", group)), func() { n.segmentSealed(p) }, &p.written)
	if err != nil {
		return nil, err
	}
	for _, found := range data.Recovered().Damaged {
		n.foundDamage(p, found)
	}
	p.count = n.metrics.Stream(st.Name)
	cfg := raft.PartitionConfig{
		ID: group, Server: n.server, Log: data, Stable: stable, Logger: log,
		Fatal: n.fatal, Committed: func(done []*raft.Pending) { n.hooks.listener.committed(answerOwn(done)) },
		Advanced: p.advanced, Budget: n.budget, Clock: n.config().Clock,
		Observer: publishObserver{n.metrics.Partition(p.count), &p.traffic}, Attachment: (*replicated)(p), Older: p.tier, Damaged: func(c *storage.CorruptError) { n.foundDamage(p, c) },
		Leadership: func(leads bool, term storage.Term) {
			p.attached.lead(leads)
			p.followers.lead(leads, term)
			n.leadershipChanged(p, leads)
		},
	}
	isNew := data.Bounds().Last == 0
	switch {
	case n.clustered:
		if isNew && !n.caughtUp.Load() {
			return nil, errors.Join(errNotCaughtUp, data.Close())
		}
		cfg.Peers, cfg.Full, cfg.Learners = n.peers.mux, n.space.full.Load, n.moveRate
		cfg.HeartbeatTimeout, cfg.CommitTimeout = partitionHeartbeat, partitionCommit
		if len(meta.Nodes) > 1 { // the only replica of a partition begins anew if its disk was lost
			cfg.Voters = meta.Servers
			cfg.Join = meta.Moved || !slices.Contains(meta.Servers, n.server) // this replica is new, or takes the place of one that was lost
		}
		p.joining.Store(slices.Contains(meta.Joining, n.identity.Node))
		if isNew && !p.joining.Load() {
			p.lead.preferred = meta.Nodes[0] // the first leader is elected; nobody has to ask for the leadership
		}
	case len(meta.Nodes) > 1:
		return nil, errors.Join(errNoSecret, data.Close())
	}
	p.raft, err = raft.StartPartition(cfg)
	if err != nil {
		n.metrics.Release(p.count)
		return nil, errors.Join(err, data.Close())
	}
	if st.KeepLatest > 0 {
		if p.latest, err = n.newKeeper(p, st); err != nil {
			n.metrics.Release(p.count)
			return nil, errors.Join(err, n.closePartition(p))
		}
	}
	if cfg.Join && n.seeding.backups != nil {
		p.raft.UseSeed(n.seeding.backups.Partition(st.ID, number, log))
	}
	n.partitions.groups.Store(group, p)
	p.attached.opened()
	if !p.alone(n.server) {
		if isNew && !cfg.Join && n.peers.firstUp(meta.Servers) == n.server && meta.Servers[0] != n.server {
			_ = p.raft.Group().Campaign() // the replica that should lead is down; if this fails, Raft's timers decide
		}
		return p, nil
	}
	select {
	case <-p.raft.Leading():
		return p, nil
	case <-n.failureCh:
		err = n.Err()
	case <-ctx.Done():
		err = ctx.Err()
	}
	n.metrics.Release(p.count)
	return nil, errors.Join(err, n.closePartition(p))
}

// errNotCaughtUp keeps a partition without a log closed until the node knows the catalog as it is now. The catalog that the node had when it
// last stopped may place a replica here that has moved away since. It would begin a second group, with other records.
var errNotCaughtUp = errors.New("the node must know the latest catalog before it begins a new log")

// alone reports whether this server is the only member of the partition's group. Then it leads at once.
func (p *partition) alone(me raft.ServerID) bool {
	members := p.raft.Group().Members()
	return len(members) == 1 && members[0].Server == me
}

// closePartition ends the group and closes its log.
func (n *Node) closePartition(p *partition) error {
	p.raft.Close()
	if p.latest != nil {
		p.latest.Close()
	}
	n.partitions.groups.Delete(p.group)
	return p.raft.Log().Close()
}

// stopStream closes the stream's partitions on this node. With remove it also deletes their data.
func (n *Node) stopStream(st *cluster.Stream, remove bool) {
	unlock, err := n.partitions.work(n.ctx, st.ID)
	if err != nil {
		return // a node that is closing stops everything anyway
	}
	defer unlock()
	if n.ctx.Err() != nil || remove && n.catalog.State().Purged[st.ID] == nil { // another call has removed it meanwhile
		return
	}
	now := n.catalog.State().Streams[st.ID]
	lives := now != nil && now.Deleted == 0 // it was undeleted meanwhile, so partitions that are not gone are new ones
	var stopped []*partition
	n.partitions.change(func(next map[partKey]*partition) {
		for i := range st.Partitions {
			key := partKey{st.ID, uint32(i)}
			if p := next[key]; p != nil && (!lives || p.gone.Load()) {
				delete(next, key)
				p.meta.Store(st)
				p.gone.Store(true)
				stopped = append(stopped, p)
			}
		}
	})
	if len(stopped) > 0 {
		n.hooks.listener.stopped(stopped)
		n.hooks.onChange()
	}
	n.parallel(len(stopped), func(i int) {
		p := stopped[i]
		n.metrics.Release(p.count)
		if err := n.closePartition(p); err != nil {
			n.log.Error("a partition of a deleted stream did not close properly", zap.String("stream", st.Name), zap.Uint32("partition", p.number), zap.Error(err))
		}
	})
	if !remove || !n.hasData(st) {
		return
	}
	n.hooks.listener.purged(st.ID)
	var left atomic.Bool
	n.parallel(len(st.Partitions), func(i int) {
		if at := &st.Partitions[i]; !n.holds(at) && !n.leaves(at) {
			return
		}
		group := st.Partitions[i].Group
		if err := n.removeLog(partitionDir(group), group); err != nil {
			left.Store(true)
			n.log.Error("the data of a purged stream could not be removed; the node will try again",
				zap.String("stream", st.Name), zap.Int("partition", i), zap.Uint64("group", group), zap.Error(err))
		}
	})
	if left.Load() {
		return
	}
	if err := n.removeTiers(st); err != nil && n.ctx.Err() == nil {
		n.log.Error("the records of a purged stream could not be removed from the object store; the node will try again", zap.String("stream", st.Name), zap.Error(err))
		return
	}
	if err := n.pool.Erase(); err != nil { // retention has recycled some of its segments before
		n.log.Error("the data of a purged stream could not be removed from recycled files; the node will try again", zap.String("stream", st.Name), zap.Error(err))
		return
	}
	if err := n.catalog.StreamRemoved(n.ctx, st.ID); err != nil && n.ctx.Err() == nil {
		n.log.Warn("the data of a purged stream was removed, but the catalog could not note that; the node will try again", zap.String("stream", st.Name), zap.Error(err))
	}
}

// parallel calls work with 0 to count-1 and waits for all calls. At most streamParallel run at a time, within the node's slots.
func (n *Node) parallel(count int, work func(i int)) {
	var g errgroup.Group
	g.SetLimit(streamParallel)
	for i := range count {
		g.Go(func() error { // without a context that ends: a partition that has left the set must be closed
			return n.partitions.slot(context.Background(), func() error { work(i); return nil })
		})
	}
	_ = g.Wait()
}

// openLog opens a log below the data directory, and logs what recovery found. sealed is called after the log has sealed a segment; it may
// be nil. written counts the bytes that are appended.
func (n *Node) openLog(dir string, group uint64, log *zap.Logger, sealed func(), written *atomic.Int64) (*storage.Log, error) {
	l, err := storage.Open(storage.Config{
		FS: n.data.fs, Dir: dir, Cluster: n.identity.Cluster, Partition: group, SegmentBytes: n.config().SegmentBytes,
		Memory: n.hot, Pool: n.pool, Syncs: n.syncs, OnRoll: sealed, Observer: logObserver{diskObserver{n.metrics.Storage(), &n.space}, written, &n.syncTimes},
	})
	if err != nil {
		return nil, err
	}
	reportRecovery(log, l.Recovered())
	n.metrics.DamagedAtStart(len(l.Recovered().Damaged))
	return l, nil
}

// removeLog deletes the files of a log. If its directory does not exist, it was removed before.
func (n *Node) removeLog(dir string, group uint64) error {
	if !n.data.exists(dir) {
		return n.stable.Forget(group) // the node may have been killed between the two steps
	}
	l, err := storage.Open(storage.Config{FS: n.data.fs, Dir: dir, Cluster: n.identity.Cluster, Partition: group, Pool: n.pool})
	if err == nil {
		err = l.Remove()
	}
	if err != nil && !errors.Is(err, storage.ErrRemoved) { // ErrRemoved: Open has finished a removal that a crash had interrupted
		return err
	}
	return n.stable.Forget(group)
}

// closeAll closes all partitions and the object stores. The node's context must have ended.
func (n *Node) closeAll() error {
	if n.tiering.cache != nil {
		n.tiering.cache.Close()
	}
	n.partitions.working.Lock() // a stream that would start later finds that the context has ended
	defer n.partitions.working.Unlock()
	var closing errgroup.Group
	closing.SetLimit(stopParallel)
	all := slices.Collect(maps.Values(n.partitions.all()))
	errs := make([]error, len(all))
	for i, p := range all {
		closing.Go(func() error {
			errs[i] = n.closePartition(p)
			return nil
		})
	}
	_ = closing.Wait()
	objects.Release(n.tiering.store)
	objects.Release(n.seeding.store)
	return errors.Join(errs...)
}
