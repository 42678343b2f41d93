package consume

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume/prefetch"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Client is the connection of a member, as its front end implements it. Any goroutine may call its methods, some with
// Partition.mu held. They do not block, and the client gets their messages in the order of the calls.
type Client interface {
	// Deliver sends one or more DELIVER frames of a queue, and takes ownership of frames. The client then calls
	// Member.Delivered.
	Deliver(frames []byte, records uint64)
	// Claimed answers the claims of a worker, before any Deliver.
	Claimed(c *wire.Claimed)
	// Settled says how many of the member's CONSUMED frames are replicated.
	Settled(count uint64)
	// Grant gives the partition to the member, from an offset on.
	Grant(at uint64)
	// Recall asks the member to return the partition. The client then calls Member.Returned, and Member.CheckRecall
	// until then.
	Recall()
	// Warn sends an error after which the member continues.
	Warn(err *wire.Error)
	// Reconfigured says that the consumer has other settings. The client then calls Member.Authorize and
	// Member.AdoptSettings.
	Reconfigured()
	// Evict ends the member.
	Evict(err error)
}

// Member is one client's membership of a consumer in one partition: a worker of a queue, or a member of a consumer
// group.
type Member struct {
	// The client sets these before it joins. They never change.
	Client     Client
	Name       string
	Identity   *auth.Identity
	Filters    []string // that it has declared
	Corr       uint32   // the correlation ID of its DELIVER frames
	FrameLimit int
	Notices    bool // wire.FeatureNotices: the client confirms warnings of lost records
	Claims     bool // wire.FeatureRejoin: the client can claim its jobs after an election
	Large      bool // wire.FeatureLarge: the client can read large records
	Meter      *quota.Meter
	Share      *prefetch.Share // nil: the member has credit for this partition alone

	// The client raises these while it reads a partition that it owns.
	Sent    atomic.Uint64 // the member has got all records below this offset
	Skipped atomic.Uint64 // from Sent to this offset, the member wants no record

	Paused atomic.Bool // its application has paused the partition

	partition *Partition // its mu guards the fields below

	group        *group
	gone         bool   // the group has ended the member
	received     uint64 // how many CONSUMED frames it has sent
	mayHaveBelow uint64 // in a consumer group: before it joined again, it may have got the records below this offset
	settling     bool   // it is in Partition.settling
	worker       consumers.Worker
	maxInFlight  int                 // how many records the worker may hold
	awaitsTurn   bool                // its Share waits for a turn (turns.go)
	credit       int64               // without a Share: a worker's remaining credit, in bytes
	unsentBytes  int                 // bytes of the frames that are on their way to the client
	parked       bool                // the connection is backed up: no deliveries until the client has read more
	memory       *memory.Reservation // for a large frame among the unsent ones
	tooOld       error               // it cannot read a large record; it ends with this once it holds no records
	onPollDone   func()              // see Poll; nil: none

	recall      recall    // the request to return the partition, as of the last CheckRecall
	recallSince time.Time // when CheckRecall first saw that request

	rosterEntry listing // see roster.go
	claims      claims  // the jobs that it holds from an earlier leader
}

// Join makes m a member of a consumer that exists. It authorizes the client again, because the consumer may have
// changed since Prepare. A member with the same name is evicted. positionLost says that the client must forget how far
// it had read before.
func (p *Partition) Join(m *Member, q *wire.Consume, may scope.Rights) (positionLost bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m.partition = p
	m.credit = int64(q.Credit)
	c := p.state.Consumer(q.Consumer)
	switch {
	case !p.leads || p.part.Gone.Load():
		err = &raft.NotLeaderError{Group: p.part.Group}
	case p.part.Stream().RefusesConsumers() != nil:
		err = p.part.Stream().RefusesConsumers()
	case c == nil || c.Config.Kind != q.Config.Kind: // it was removed a moment ago
		err = &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf(
			"consumer %q was removed: consume again to make a new one", q.Consumer)}
	case c.Definition != q.ID || !p.syncNameLocked(c.Name):
		// The client, the partition and the catalog do not agree on the definition yet. The client should retry and
		// keep its place, so the error is not FENCED.
		err = p.part.NotLeader()
	case !definitions.Subset(m.Filters, c.Config.Filters),
		c.Definition == 0 && !slices.Equal(c.Config.Filters, m.Filters):
		// A member may declare a subset of the filters of a consumer that the catalog defines. A local consumer's
		// filters must be the same as the member's.
		err = errFilterChanged(c.Name)
	default:
		err = scope.Authorize(may, c.Name, storedScope(p.part.Stream(), c), nil)
	}
	m.gone = err != nil
	if m.gone {
		return false, err
	}
	p.currentGroupLocked(c.Name)
	g := p.groupLocked(c)
	m.group = g
	i := slices.IndexFunc(g.members, func(other *Member) bool { return other.Name == m.Name })
	g.members = append(g.members, m) // before the eviction, which would close a group without members
	if i >= 0 {
		replaced := &wire.Error{
			Code:    wire.CodeFenced,
			Detail:  wire.DetailReplaced,
			Message: fmt.Sprintf("another client has joined consumer %q as %q", c.Name, m.Name),
		}
		const asLost = true
		g.members[i].evictLocked(replaced, asLost)
	}
	if c.Config.Kind != wire.KindQueue {
		return g.joinConsumerGroupLocked(m), nil
	}
	m.maxInFlight = int(min(q.MaxInFlight, 1<<30))
	m.awaitsTurn = m.Share != nil && m.Share.Waits()
	m.worker.Max = m.maxInFlight
	m.updatePausedLocked()
	m.claims = claims{Claims: q.Claims, all: q.Claims.Jobs}
	g.joinQueueLocked(m)
	return false, nil
}

// AdoptSettings returns the settings of the member's queue; ok is false if it has none. The caller must send them to
// its client, because the queue counts on the client to follow them (see wire.FeatureSettings).
func (m *Member) AdoptSettings() (s wire.Settings, ok bool) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	if m.gone || m.group.queue == nil {
		return s, false
	}
	c := &m.group.consumer.Config
	m.worker.ReportsAll = c.MaxDeliveries > 0
	return wire.Settings{AckWait: cmp.Or(c.AckWait, consumers.DefaultAckWait), MaxDeliveries: c.MaxDeliveries}, true
}

// Stored returns the member's consumer as the partition stores it.
func (m *Member) Stored() *wire.Stored {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	c := m.group.consumer
	return &wire.Stored{
		Config:    c.Config,
		Committed: c.Floor,
		ID:        c.Definition,
		Revision:  c.Revision,
		Time:      uint64(m.partition.node.Config().Clock().UnixMilli()),
	}
}

// Poll calls done, with Partition.mu held, when the queue has delivered all that it can. It replaces an earlier Poll.
func (m *Member) Poll(done func()) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	if !m.gone && m.group.queue != nil {
		m.onPollDone = done
		m.group.pumpLocked()
	}
}

// Leave ends the member. lost: its connection has ended, or it was silent for too long.
func (m *Member) Leave(lost bool) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	m.memory.Release()
	if !m.gone {
		m.gone = true
		m.group.leaveLocked(m, lost)
	}
}

// AddCredit applies a CREDIT frame of the client.
func (m *Member) AddCredit(c wire.Credit) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	m.credit += int64(min(c.Bytes, 1<<62))
	g := m.group
	if m.gone || g.queue == nil {
		return
	}
	m.updatePausedLocked()
	if c.MaxInFlight > 0 {
		m.maxInFlight = int(min(c.MaxInFlight, 1<<30))
		m.worker.Max = m.maxInFlight
		m.worker.Ready()
		g.pumpLocked()
	}
	if c.OnDemand {
		m.worker.Ask(int(min(c.Records, wire.NoDemandLimit)))
		g.pumpLocked()
	}
}

// Delivered says that this many bytes from Client.Deliver have reached the client's connection. parked says that the
// connection is backed up. The queue then gives the member nothing, until a call in which parked is false.
func (m *Member) Delivered(bytes int, parked bool) {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	m.unsentBytes -= bytes
	if m.unsentBytes == 0 {
		m.memory.Release()
	}
	m.parked = parked
	if !m.gone {
		m.updatePausedLocked()
	}
}

// Parked reports whether the member's connection is backed up, as of the last call of Delivered.
func (m *Member) Parked() bool {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	return m.parked
}

// Returned says that the client has returned the partition.
func (m *Member) Returned() {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	if g := m.group; !m.gone && g.owner == m {
		g.owner = nil
		m.mayHaveBelow = 0
		g.balanceLocked()
	}
}

// evictLocked ends a member with an error. lost means the same as for leaveLocked.
func (m *Member) evictLocked(err error, lost bool) {
	m.gone = true
	m.group.leaveLocked(m, lost)
	m.Client.Evict(err)
}

// leaveLocked takes a member out of the group. lost: its connection has ended, or it was silent for too long.
func (g *group) leaveLocked(m *Member, lost bool) {
	g.members = slices.DeleteFunc(g.members, func(other *Member) bool { return other == m })
	if g.queue != nil {
		g.leaveQueueLocked(m, lost)
		g.startDeadLettersLocked() // also if this was the last worker
	}
	g.noteSkippedLocked()
	g.partition.flushLocked()
	if g.owner == m {
		g.owner = nil
		g.countExitLocked(m, lost)
	}
	switch {
	case len(g.members) == 0:
		g.closeUnusedLocked()
	case g.queue != nil:
		g.pumpLocked()
		if g.warned == m || g.partition.tombstones[g.consumer.ID].awaits(m) {
			// The member has left without confirming a warning, so another member has to get it.
			g.afterLocked(g.repeatWarningsLocked)
		}
	default:
		g.balanceLocked()
	}
}

func nowMs() int64 { return time.Now().UnixMilli() }

// DefaultSession is the session timeout of a member that does not set one.
const DefaultSession = 10 * time.Second
