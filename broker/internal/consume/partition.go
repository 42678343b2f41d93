package consume

import (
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

	mu         sync.Mutex
	state      consumers.State
	leads      bool
	groups     map[string]*group                        // by the name of the consumer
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

	committing bool // a member in settling has committed or acked

	follower follower // how far the partition has applied the catalog
	inheritance
}

// Attach returns the consumers of a partition that is being opened.
func (cs *Consumers) Attach(p *replica.Partition) replica.Attachment {
	return &Partition{node: cs, part: p}
}

// Of returns the consumers of a partition.
func Of(p *replica.Partition) *Partition { return p.Attached.(*Partition) }

// Apply implements raft.Attachment.
func (a *Partition) Apply(data []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.noteFenceLocked(a.state.Fence())
	a.noteUnstartedLocked()
	err := a.state.ApplyPlacing(data, a.notePlacedLocked)
	for name := range a.follower.due { // apply new filters before any later record is delivered
		a.currentGroupLocked(name)
	}
	return err
}

// Skip implements raft.Skipper.
func (a *Partition) Skip() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state.Skip()
}

// Snapshot implements raft.Attachment.
func (a *Partition) Snapshot() []byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.Snapshot()
}

// Restore implements raft.Attachment.
func (a *Partition) Restore(data []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.noteFenceLocked(a.state.Fence())
	return a.state.Restore(data)
}

// noteFenceLocked copies the stream revision that Fence has stored to the replica, if it differs from before.
func (a *Partition) noteFenceLocked(before uint64) {
	if now := a.state.Fence(); now != before {
		a.part.Fence.Store(now)
	}
}

// Fence applies the current role of the stream, such as standby or read-only, to the members. It also stores the
// stream's revision, so that no later leader serves with an older one.
func (a *Partition) Fence() error {
	return a.Command(func(out *consumers.Commands) {
		st := a.part.Stream()
		for _, g := range a.groups {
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
func (a *Partition) Lead(leads bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.leads = leads
	a.fences = nil
	a.follower.catalogConfirmed = false
	if leads {
		a.election = holdersOf(&a.state)
		a.takeover = time.Now()
	} else {
		a.resetLocked(&raft.NotLeaderError{Group: a.part.Group})
	}
	a.followLocked()
	a.inheritLocked()
	a.resumeLettersLocked()
}

// resetLocked ends all members with err.
func (a *Partition) resetLocked(err error) {
	for _, g := range a.groups {
		g.endLocked(err)
	}
	for _, w := range a.waiting {
		w <- err
	}
	a.commands = consumers.Commands{}
	a.settling = nil
	a.waiting = nil
	a.afterFlush = nil
	a.rosters = nil
}

// Command calls add, with a.mu held, to add commands. It replicates them, and returns when they are applied. It must
// not be called on an event loop.
func (a *Partition) Command(add func(*consumers.Commands)) error {
	done := make(chan error, 1)
	a.mu.Lock()
	if !a.leads {
		a.mu.Unlock()
		return &raft.NotLeaderError{Group: a.part.Group, Leader: a.part.Raft.Group().Leader()}
	}
	add(&a.commands)
	a.waiting = append(a.waiting, done)
	a.flushLocked()
	flushing := a.flushing
	a.mu.Unlock()
	if !flushing {
		return env.ErrDraining
	}
	return <-done
}

// Advanced wakes the queues that wait for later records. The goroutine of the state machine calls it after each commit.
func (a *Partition) Advanced() {
	if a.caughtUp.Load() > 0 && a.waking.CompareAndSwap(false, true) {
		a.node.Requests.Go(func() {
			a.waking.Store(false)
			a.mu.Lock()
			defer a.mu.Unlock()
			for _, g := range a.groups {
				if g.caughtUp {
					g.pumpLocked()
				}
			}
		})
	}
}

// Replica returns the replica to which these consumers belong.
func (a *Partition) Replica() *replica.Partition { return a.part }

// Led yields the partitions that this node leads.
func (cs *Consumers) Led(yield func(*Partition) bool) {
	for _, p := range cs.replicas.Partitions.All() {
		if !p.Gone.Load() && p.Raft.IsLeader() && !yield(Of(p)) {
			return
		}
	}
}
