package replica

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// MaxIDs is how many ids of records a partition remembers.
const MaxIDs = raft.MaxIDs

// Set holds the partitions that this node serves. While it does not change, readers need no lock. A goroutine that
// starts or stops a stream holds the lock of that stream. Opening and closing partitions is slow, so it happens under
// that lock alone, and no stream waits for another.
type Set struct {
	mu      sync.Mutex // guards current, firstStart and locks, and replacing snapshot; never held for long
	current map[Key]*Partition
	// snapshot is a copy of current. It is nil from a change until the next call of All, so that starting many streams
	// does not copy the set for each.
	snapshot atomic.Pointer[map[Key]*Partition]

	// groups has each *Partition by the ID of its Raft group. It is set as soon as the group runs, because other nodes
	// ask for it before the partition serves.
	groups sync.Map

	firstStart map[uint64]int         // streams that start for the first time, and how many goroutines start each
	locks      map[uint64]*streamLock // by stream, while a goroutine holds the lock or waits for it
	// working is held for reading while a stream is started or stopped. Replicas.Close holds it for writing, to wait
	// for those.
	working sync.RWMutex
	slots   chan struct{} // holds one item for each partition that is being started, stopped or removed
}

// streamLock is held while a stream is started or stopped.
type streamLock struct {
	held  chan struct{} // full while it is held
	users int           // goroutines that hold the lock or wait for it; guarded by Set.mu
}

func (ps *Set) init() {
	ps.current = make(map[Key]*Partition)
	ps.firstStart = make(map[uint64]int)
	ps.locks = make(map[uint64]*streamLock)
	ps.slots = make(chan struct{}, StartParallel)
}

// Lock waits until no other goroutine starts or stops the stream, or until ctx ends.
func (ps *Set) Lock(ctx context.Context, stream uint64) (unlock func(), err error) {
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
		l.users--
		if l.users == 0 {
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

// LockForChange does what Lock does, for a caller that opens or closes partitions. Replicas.Close waits for such
// callers.
func (ps *Set) LockForChange(ctx context.Context, stream uint64) (done func(), err error) {
	ps.working.RLock()
	unlock, err := ps.Lock(ctx, stream)
	if err != nil {
		ps.working.RUnlock()
		return nil, err
	}
	return func() {
		unlock()
		ps.working.RUnlock()
	}, nil
}

// Starting marks the stream as about to serve, until done is called.
func (ps *Set) Starting(stream uint64) (done func()) {
	add := func(n int) {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.firstStart[stream] += n
		if ps.firstStart[stream] == 0 {
			delete(ps.firstStart, stream)
		}
	}
	add(1)
	return func() { add(-1) }
}

// Busy reports whether a goroutine starts or stops the stream, or waits to do so.
func (ps *Set) Busy(stream uint64) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.locks[stream] != nil
}

// LockUsers returns how many goroutines hold the lock of the stream or wait for it.
func (ps *Set) LockUsers(stream uint64) int {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if l := ps.locks[stream]; l != nil {
		return l.users
	}
	return 0
}

// LockCount returns how many streams have a lock that a goroutine holds or waits for.
func (ps *Set) LockCount() int {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(ps.locks)
}

// Change lets edit change the set. edit must not keep the map, or call a method of the Set.
func (ps *Set) Change(edit func(map[Key]*Partition)) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	edit(ps.current)
	ps.snapshot.Store(nil)
}

// withSlot waits until fewer than StartParallel other calls run, and then calls work, which starts, stops or removes
// one partition.
func (ps *Set) withSlot(ctx context.Context, work func() error) error {
	select {
	case ps.slots <- struct{}{}:
		defer func() { <-ps.slots }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Key identifies a partition by the ID of its stream and its number.
type Key struct {
	Stream uint64
	Number uint32
}

// All returns a snapshot of the set. The caller must not change the map.
func (ps *Set) All() map[Key]*Partition {
	if all := ps.snapshot.Load(); all != nil {
		return *all
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.snapshot.Load() == nil {
		ps.snapshot.Store(new(maps.Clone(ps.current)))
	}
	return *ps.snapshot.Load()
}

// Get returns one partition, or nil. Unlike All, it never copies the set.
func (ps *Set) Get(key Key) *Partition {
	if all := ps.snapshot.Load(); all != nil {
		return (*all)[key]
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.current[key]
}

// Len returns the number of partitions.
func (ps *Set) Len() int {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(ps.current)
}

// Group returns the partition of a Raft group that runs here, or nil.
func (ps *Set) Group(id uint64) *Partition {
	p, _ := ps.groups.Load(id)
	found, _ := p.(*Partition)
	return found
}

// Find returns this node's replica of a partition. If the replica is elsewhere or does not serve yet, it returns a
// *raft.NotLeaderError.
func (rs *Replicas) Find(stream uint64, number uint32) (*Partition, error) {
	p := rs.Partitions.Get(Key{stream, number})
	// A joining replica serves no clients, unless it is the leader: clients then have nowhere else to go.
	if p != nil && !p.Gone.Load() && (!p.Joining.Load() || p.Raft.IsLeader()) {
		return p, nil
	}
	// The partition cannot be served here. The rest finds the error that tells the client where to go.
	st := rs.Catalog.State().Streams[stream]
	switch {
	case st == nil || st.Deleted != 0:
		return nil, catalog.UnknownStream(fmt.Sprintf("#%d", stream), "does not exist: ask METADATA again")
	case int(number) >= len(st.Partitions):
		return nil, &wire.Error{
			Code:         wire.CodeUnknownPart,
			Value:        uint64(len(st.Partitions)),
			Stream:       st.Name,
			Partition:    number,
			HasPartition: true,
			Message: fmt.Sprintf("stream %q has %d partitions, none numbered %d", st.Name, len(st.Partitions),
				number),
		}
	}
	at := &st.Partitions[number]
	if p != nil && p.Joining.Load() {
		leader, _ := p.Raft.Leader()
		return nil, &raft.NotLeaderError{Group: at.Group, Leader: leader}
	}
	if rs.readableHere(at, p) { // it is starting
		return nil, &raft.NotLeaderError{Group: at.Group}
	}
	return nil, &raft.NotLeaderError{Group: at.Group, Leader: rs.replicaElsewhere(at)}
}

// Serves reports whether every partition of the stream that has a replica here is open.
func (rs *Replicas) Serves(st *catalog.Stream) bool {
	for i := range st.Partitions {
		if p := rs.Partitions.Get(Key{st.ID, uint32(i)}); (p == nil || p.Gone.Load()) && rs.Holds(&st.Partitions[i]) {
			return false
		}
	}
	return true
}

// Arrived returns the partitions from which clients read. The caller must not change the map.
func (ps *Set) Arrived() map[Key]*Partition {
	all := ps.All()
	joining := func(_ Key, p *Partition) bool { return p.Joining.Load() }
	// Copy the map only if a partition has to be left out.
	for key, p := range all {
		if joining(key, p) {
			some := maps.Clone(all)
			maps.DeleteFunc(some, joining)
			return some
		}
	}
	return all
}

// Groups returns all Raft groups that run here.
func (rs *Replicas) Groups() []*raft.Group {
	parts := rs.Partitions.All()
	all := append(make([]*raft.Group, 0, 1+len(parts)), rs.Catalog.Group())
	for _, p := range parts {
		all = append(all, p.Raft.Group())
	}
	return all
}

// FindLed returns a partition that this node leads. Errors: those of Find; *raft.NotLeaderError.
func (rs *Replicas) FindLed(stream uint64, number uint32) (*Partition, error) {
	p, err := rs.Find(stream, number)
	if err != nil {
		return nil, err
	}
	return p, p.CheckLeads()
}

// Group returns a Raft group; nil if this node does not have it at present.
func (rs *Replicas) Group(id uint64) *raft.Group {
	if id == catalog.CatalogGroup {
		if rs.Catalog == nil {
			return nil
		}
		return rs.Catalog.Group()
	}
	if p := rs.Partitions.Group(id); p != nil {
		return p.Raft.Group()
	}
	return nil
}

// EachPartition calls f for every partition of every living stream that has a replica here. p is nil if the partition
// is not open. A partition that is just being created or undeleted is left out, until it serves or could not be
// started.
func (rs *Replicas) EachPartition(f func(stream string, number int, p *Partition)) {
	rs.Partitions.mu.Lock()
	starting := maps.Clone(rs.Partitions.firstStart)
	rs.Partitions.mu.Unlock()
	all := rs.Partitions.All() // read after firstStart: streams that are missing there have started, and are in all
	for _, st := range rs.Catalog.State().Living() {
		for i := range st.Partitions {
			p := all[Key{st.ID, uint32(i)}]
			if !rs.readableHere(&st.Partitions[i], p) { // a new replica serves nobody yet
				continue
			}
			if p != nil || starting[st.ID] == 0 {
				f(st.Name, i, p)
			}
		}
	}
}

// WriteAge is how long the oldest write under way has been running. The write of a term or vote counts half,
// because it needs two syncs.
func (rs *Replicas) WriteAge() time.Duration {
	oldest := rs.disk.CatalogLog.WriteAge()
	if g := rs.Group(catalog.CatalogGroup); g != nil {
		oldest = max(oldest, g.BallotWriteAge()/2)
	}
	for _, p := range rs.Partitions.All() {
		oldest = max(oldest, p.Raft.Log().WriteAge(), p.Raft.Group().BallotWriteAge()/2)
	}
	return oldest
}
