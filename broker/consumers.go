package broker

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// attendance is the consumers of one partition. Every replica has their state, which it gets through Raft. Only the leader has groups: the
// members that are connected, and what they do.
//
// Loops and other goroutines call it. It never blocks, and calls nothing that may need mu while it holds mu.
type attendance struct {
	node *Node
	part *partition

	hungry atomic.Int32 // queues that wait for later records
	waking atomic.Bool  // a goroutine is about to wake them

	counts counts
	pace   pace

	redriving sync.Mutex // held while dead letters in this partition are published again; taken before mu

	mu       sync.Mutex
	state    consumers.State
	leads    bool
	groups   map[string]*group // by the name of the consumer
	commands consumers.Commands
	settling []*member      // have sent CONSUMED frames to which the commands belong
	waiting  []chan<- error // wait until the commands are replicated
	after    []func()       // are called then, with mu
	flushing bool
	unused   map[uint64]time.Time // since when consumers that expire have no members, by their ID
	earlier  earlierHolders

	inheritance
}

// newAttendance returns the consumers of a partition that is being opened.
func (n *Node) newAttendance(p *partition) attachment { return &attendance{node: n, part: p} }

// consumersOf returns the consumers of a partition.
func consumersOf(p *partition) *attendance { return p.attached.(*attendance) }

// Apply implements raft.Attachment.
func (a *attendance) Apply(data []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.Apply(data)
}

// Snapshot implements raft.Attachment.
func (a *attendance) Snapshot() []byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.Snapshot()
}

// Restore implements raft.Attachment.
func (a *attendance) Restore(data []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.Restore(data)
}

// lead is called when this node begins to lead the partition, and when it stops.
func (a *attendance) lead(leads bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.leads = leads
	if leads {
		a.earlier = holdersOf(&a.state)
	} else {
		a.resetLocked(&raft.NotLeaderError{Group: a.part.group})
	}
	a.inheritLocked()
}

// resetLocked ends all members with err. What they had not settled comes again.
func (a *attendance) resetLocked(err error) {
	for _, g := range a.groups {
		g.endLocked(err)
	}
	for _, w := range a.waiting {
		w <- err
	}
	a.commands, a.settling, a.waiting, a.after = consumers.Commands{}, nil, nil, nil
}

// flushLocked has the commands go to Raft. While an entry is under way, the next one gathers.
func (a *attendance) flushLocked() {
	if !a.flushing && len(a.commands.Entries())+len(a.settling)+len(a.waiting)+len(a.after) > 0 {
		a.flushing = a.node.requests.Go(a.flush)
	}
}

// settlement is how many CONSUMED frames of a member the commands of one entry cover.
type settlement struct {
	member *member
	count  uint64
}

func (a *attendance) flush() {
	var answers []settlement
	for {
		a.mu.Lock()
		entries, waiting, after := a.commands.Entries(), a.waiting, a.after
		answers = answers[:0]
		for _, m := range a.settling {
			m.settling = false
			answers = append(answers, settlement{m, m.received})
		}
		a.commands, a.settling, a.waiting, a.after = consumers.Commands{}, nil, nil, nil
		a.flushing = len(entries)+len(answers)+len(waiting)+len(after) > 0
		done := !a.flushing
		a.mu.Unlock()
		if done {
			return
		}
		var err error
		for i := 0; i < len(entries) && err == nil; i++ {
			err = a.part.raft.Control(entries[i])
		}
		for _, w := range waiting {
			w <- err
		}
		if err != nil {
			a.failed(err)
			continue
		}
		for _, s := range answers {
			s.member.client.settled(s.count)
		}
		a.mu.Lock()
		for _, do := range after {
			do()
		}
		a.mu.Unlock()
	}
}

// failed ends all members after their commands were not replicated, as the groups have gone on without them.
func (a *attendance) failed(err error) {
	if !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrUnknownOutcome) && !errors.Is(err, raft.ErrClosed) {
		a.node.log.Error("what consumers have done could not be stored", zap.String("stream", a.part.stream().Name), zap.Uint32("partition", a.part.number), zap.Error(err))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.resetLocked(err)
}

// command replicates commands, and returns when they are applied. It must not be called on a loop.
func (a *attendance) command(add func(*consumers.Commands)) error {
	done := make(chan error, 1)
	a.mu.Lock()
	if !a.leads {
		a.mu.Unlock()
		return &raft.NotLeaderError{Group: a.part.group, Leader: a.part.raft.Group().Leader()}
	}
	add(&a.commands)
	a.waiting = append(a.waiting, done)
	a.flushLocked()
	flushing := a.flushing
	a.mu.Unlock()
	if !flushing {
		return errDraining
	}
	return <-done
}

// advanced wakes the queues that wait for later records. The goroutine of the state machine calls it after each commit.
func (a *attendance) advanced() {
	if a.hungry.Load() > 0 && a.waking.CompareAndSwap(false, true) {
		a.node.requests.Go(func() {
			a.waking.Store(false)
			a.mu.Lock()
			defer a.mu.Unlock()
			for _, g := range a.groups {
				if g.hungry {
					g.pumpLocked()
				}
			}
		})
	}
}

// expireConsumers removes the consumers that had no members for as long as they say. After a change of the leader, the time begins anew.
func (n *Node) expireConsumers(now time.Time) {
	for _, p := range n.partitions.all() {
		consumersOf(p).expire(now)
	}
}

func (a *attendance) expire(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.leads {
		a.unused = nil
		return
	}
	unused := make(map[uint64]time.Time)
	for _, c := range a.state.Consumers() {
		if g := a.groups[c.Name]; g != nil && c.Floor < uint64(a.part.raft.LogStart()) {
			g.noteSkippedLocked()
		}
		if c.Config.Expire == 0 || a.groups[c.Name] != nil {
			continue
		}
		since, known := a.unused[c.ID]
		if !known {
			since = now
		}
		if unused[c.ID] = since; now.Sub(since) >= c.Config.Expire {
			a.commands.Remove(c.ID)
		}
	}
	a.unused = unused
	a.flushLocked()
}

// group is a consumer with members in one partition. attendance.mu guards it.
type group struct {
	attendance *attendance
	consumer   *consumers.Consumer
	filters    []string // all members have joined with them
	members    []*member
	told       *member // has last been told of lost records; nil: nobody
	ended      bool
	timer      *time.Timer // ends a reservation, or calls pumpLocked when a queue has to do something by itself

	// With positions:
	owner    *member   // reads the partition; nil: nobody
	reserved string    // only the member with this name may get the partition; "": any
	recalled bool      // the owner has to return it
	granting bool      // the owner does not know yet that it is one
	grants   uint64    // how often the partition has got an owner
	position uint64    // the owner has committed it; it may not be replicated yet
	stalled  time.Time // since then, the owner has had records and finished none; zero: it makes progress

	// A queue:
	queue   *consumers.Queue
	pumping bool // a goroutine runs pump
	again   bool // it has to look again
	hungry  bool // it has ended, and waits for later records
	burying bool // a goroutine publishes dead letters
}

// groupLocked returns the group of a consumer. It makes one if no member was connected.
func (a *attendance) groupLocked(c *consumers.Consumer) *group {
	if g := a.groups[c.Name]; g != nil {
		return g
	}
	if a.groups == nil {
		a.groups = make(map[string]*group)
	}
	g := &group{attendance: a, consumer: c, filters: c.Config.Filters, position: c.Floor}
	a.groups[c.Name] = g
	return g
}

// afterLocked has do called, with attendance.mu, when the state has all commands so far, unless the group has ended by then.
func (g *group) afterLocked(do func()) {
	a := g.attendance
	a.after = append(a.after, func() {
		if !g.ended {
			do()
		}
	})
	a.flushLocked()
}

// checkFiltersLocked ends the group if the consumer has got other filters than its members have the right to. They join again, or are refused.
func (g *group) checkFiltersLocked() {
	if !g.ended && !slices.Equal(g.filters, g.consumer.Config.Filters) {
		g.endLocked(filterChanged(g.consumer.Name))
	}
}

func filterChanged(consumer string) error {
	return &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("consumer %q has got another filter: consume again", consumer)}
}

// endLocked ends all members of the group with err.
func (g *group) endLocked(err error) {
	members := g.members
	g.members, g.owner = nil, nil
	for _, m := range members {
		m.gone = true
		m.client.evict(err)
	}
	g.closeLocked()
}

// closeUnusedLocked forgets the group if it has no members left, and no dead letters to publish.
func (g *group) closeUnusedLocked() {
	if len(g.members) == 0 && !g.burying && !g.ended {
		g.closeLocked()
	}
}

// closeLocked forgets the group, which has no members left.
func (g *group) closeLocked() {
	g.ended = true
	g.setHungry(false)
	if g.timer != nil {
		g.timer.Stop()
	}
	if g.attendance.groups[g.consumer.Name] == g {
		delete(g.attendance.groups, g.consumer.Name)
	}
}

func (g *group) setHungry(hungry bool) {
	if g.hungry == hungry {
		return
	}
	g.hungry = hungry
	if hungry {
		g.attendance.hungry.Add(1)
	} else {
		g.attendance.hungry.Add(-1)
	}
}
