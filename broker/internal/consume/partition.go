package consume

import (
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/raft"
)

// Partition has the consumers of one partition. Every replica has their state, which it gets through Raft. Only the
// leader has groups: the members that are connected, and what they do.
//
// Event loops and other goroutines call it. While it holds mu, it never blocks, and calls nothing that may need mu.
type Partition struct {
	node *Consumers // the node-wide state
	part *replica.Partition

	// A request claims (locks) a name to create, change, move or remove its consumer here. The state reflects a command
	// only after Raft has applied it. So without the lock, two requests could both be authorized against the state from
	// before either.
	NameLocks

	caughtUp atomic.Int32 // how many queues wait for later records
	waking   atomic.Bool  // a goroutine is about to wake them

	counts counts // the cached lag of each consumer
	pace   pace   // how fast each consumer processes records

	mu     sync.Mutex
	state  consumers.State
	leads  bool
	groups map[string]*group // by the name of the consumer
	// commands and the three lists after it collect the work for the next round of flush, which takes them all at once.
	// The groups act on a command before it is replicated, so all members end if replication fails (failMembers).
	commands   consumers.Commands                       // for the next log entry
	settling   []*Member                                // the members whose CONSUMED frames those commands cover
	waiting    []chan<- error                           // get the result of replicating the commands
	afterFlush []func()                                 // are called after that, with mu held
	flushing   bool                                     // a goroutine runs flush
	unused     map[uint64]time.Time                     // since when consumers that expire have no members, by their ID
	election   earlierHolders                           // when this node became leader, and the members of that time
	lossCounts map[uint64]lossCount                     // records lost to retention, by the ID of the consumer
	natsStatus map[string]*atomic.Pointer[external.Use] // of NATS consumers, by name
	commits    map[string]lastCommit                    // by the name of the consumer
	fences     map[string]fence                         // by the name of the consumer

	tombstones       map[uint64]*tombstones // by the ID of the consumer
	unstartedNotedAt time.Time              // see noteUnstartedLocked

	takeover time.Time // when workers last had to join again through no fault of their own
	rosters  []*group  // their rosters have changed since the last entry

	pruning pruning

	committing bool // a member in settling has committed or acked

	catalogSync catalogSync // how far the partition has applied the catalog
	inheritance
}

// Attach returns the consumers of a partition that is being opened.
func (cs *Consumers) Attach(p *replica.Partition) replica.Attachment {
	return &Partition{node: cs, part: p}
}

// Of returns the consumers of a partition.
func Of(p *replica.Partition) *Partition { return p.Attached.(*Partition) }

// Apply implements raft.Attachment.
func (p *Partition) Apply(data []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.noteFenceLocked(p.state.Fence())
	p.noteUnstartedLocked()
	placed := func(c, before *consumers.Consumer) {
		p.notePlacedLocked(c, before)
		if before == nil {
			p.node.stored.Add(1)
			p.inheritLossCountLocked(c)
		}
	}
	err := p.state.ApplyWatched(data, consumers.Watcher{Placed: placed, Reopened: p.noteReopenedLocked})
	for name := range p.catalogSync.due { // apply new filters before any later record is delivered
		p.currentGroupLocked(name)
	}
	return err
}

// Skip implements raft.Skipper.
func (p *Partition) Skip() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.Skip()
}

// Snapshot implements raft.Attachment.
func (p *Partition) Snapshot() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Snapshot()
}

// Restore implements raft.Attachment.
func (p *Partition) Restore(data []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.noteFenceLocked(p.state.Fence())
	err := p.state.Restore(data)
	p.node.stored.Add(p.countStoredLocked())
	return err
}

// noteFenceLocked copies the stream revision that Fence has stored to the replica, if it differs from before.
func (p *Partition) noteFenceLocked(before uint64) {
	if now := p.state.Fence(); now != before {
		p.part.Fence.Store(now)
	}
}

// Fence applies the current role of the stream, such as standby or read-only, to the members. It also stores the
// stream's revision, so that no later leader serves with an older one.
func (p *Partition) Fence() error {
	return p.Command(func(out *consumers.Commands) {
		st := p.part.Stream()
		for _, g := range p.groups {
			if err := st.RefusesConsumers(); err != nil {
				g.endLocked(err)
			} else {
				g.followPauseLocked()
			}
		}
		out.Fence(st.Revision)
	})
}

// Lead is called when this node begins to lead the partition, and when it stops.
func (p *Partition) Lead(leads bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leads = leads
	p.fences = nil
	p.catalogSync.catalogConfirmed = false
	if leads {
		p.election = holdersOf(&p.state)
		p.takeover = time.Now()
	} else {
		p.resetLocked(&raft.NotLeaderError{Group: p.part.Group})
	}
	p.followLocked()
	p.inheritLocked()
	p.resumeLettersLocked()
}

// resetLocked ends all members with err.
func (p *Partition) resetLocked(err error) {
	for _, g := range p.groups {
		g.endLocked(err)
	}
	for _, w := range p.waiting {
		w <- err
	}
	p.commands = consumers.Commands{}
	p.settling = nil
	p.waiting = nil
	p.afterFlush = nil
	p.rosters = nil
}

// Command calls add, with p.mu held, to add commands. It replicates them, and returns when they are applied. It must
// not be called on an event loop.
func (p *Partition) Command(add func(*consumers.Commands)) error {
	done := make(chan error, 1)
	p.mu.Lock()
	if !p.leads {
		p.mu.Unlock()
		return &raft.NotLeaderError{Group: p.part.Group, Leader: p.part.Raft.Group().Leader()}
	}
	add(&p.commands)
	p.waiting = append(p.waiting, done)
	p.flushLocked()
	flushing := p.flushing
	p.mu.Unlock()
	if !flushing {
		// The node is stopping and starts no goroutine, so nothing would ever send to done.
		return env.ErrDraining
	}
	return <-done
}

// Advanced wakes the queues that wait for later records. The goroutine of the state machine calls it after each commit.
func (p *Partition) Advanced() {
	// waking merges the commits that arrive before the goroutine runs. The goroutine clears it before it looks at the
	// queues, so that a later commit starts another one and no wake-up is lost.
	if p.caughtUp.Load() > 0 && p.waking.CompareAndSwap(false, true) {
		p.node.Requests.Go(func() {
			p.waking.Store(false)
			p.mu.Lock()
			defer p.mu.Unlock()
			for _, g := range p.groups {
				if g.caughtUp {
					g.pumpLocked()
				}
			}
		})
	}
}

// Replica returns the replica to which these consumers belong.
func (p *Partition) Replica() *replica.Partition { return p.part }

// Led yields the partitions that this node leads.
func (cs *Consumers) Led(yield func(*Partition) bool) {
	for _, p := range cs.replicas.Partitions.All() {
		if !p.Gone.Load() && p.Raft.IsLeader() && !yield(Of(p)) {
			return
		}
	}
}

// LedIn yields the partitions of some streams that this node leads.
func (cs *Consumers) LedIn(streams ...uint64) iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) {
		state := cs.Catalog.State()
		for _, id := range streams {
			st := state.Streams[id]
			for n := 0; st != nil && n < len(st.Partitions); n++ {
				p := cs.replicas.Partitions.Get(replica.Key{Stream: id, Number: uint32(n)})
				leads := p != nil && !p.Gone.Load() && p.Raft.IsLeader()
				if leads && !yield(Of(p)) {
					return
				}
			}
		}
	}
}
