package broker

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// positionsReader is what a member needs to read the partition that it owns. Only its session's loop uses it.
type positionsReader struct {
	cursor     *cursor       // nil while it does not own the partition
	reserved   int64         // bytes that a read under way may return
	starving   bool          // the cursor waits for credit
	sent       atomic.Uint64 // the member has got all records below this offset
	skipped    atomic.Uint64 // from sent to this offset, the member wants no record
	recalledAt time.Time
}

// joinPositionsLocked adds a member to a consumer with positions. It runs on the member's loop.
//
// A member that joins again may continue after the last record that its program got, but only if no other member has had the partition since.
// That one may have repeated older records, and then the later ones have to follow once more.
func (g *group) joinPositionsLocked(m *member) {
	g.awaitHolderLocked()
	g.balanceLocked()
	a := g.attendance
	if !m.notices {
		return
	}
	if g.owner == m && a.notesHolders() && g.consumer.Holder() == m.name {
		m.had = uint64(a.part.raft.HighWatermark())
		return
	}
	m.session.out = wire.Ownership{Change: wire.OwnershipLost}.AppendTo(m.session.output(), m.corr)
}

// notesHolders reports whether every leader of the partition notes who gets it. All versions can read these notes.
func (a *attendance) notesHolders() bool {
	return a.node.catalog.State().AllRead(cluster.FormatHolders) == nil
}

// grantLocked gives the partition to a member. The member begins when all replicas would name it as the holder, and when the commits of the
// earlier owner have arrived.
func (g *group) grantLocked(m *member) {
	g.owner, g.recalled, g.granting, g.stalled = m, false, true, time.Time{}
	g.grants++
	grant := g.grants
	if a := g.attendance; a.notesHolders() {
		a.commands.Grant(g.consumer.ID, m.name)
	}
	g.afterLocked(func() {
		if g.grants != grant || g.owner != m {
			return
		}
		at := g.finishedLocked()
		g.position, g.granting, g.told = at, false, nil
		g.retellLocked()
		m.tell(func() { m.begin(at) })
		g.balanceLocked()
	})
}

// finishedLocked returns the offset below which the consumer needs no record.
func (g *group) finishedLocked() uint64 { return max(g.position, g.consumer.Floor) }

// balanceLocked gives the partition to the member that should have it. If another one has it, that one has to return it first.
func (g *group) balanceLocked() {
	if len(g.members) == 0 || g.ended {
		return
	}
	best := g.nextOwnerLocked()
	switch {
	case best == nil:
	case g.owner == nil:
		g.grantLocked(best)
	case g.owner != best && !g.recalled && !g.granting:
		g.recalled = true
		if a := g.attendance; a.notesHolders() { // a new leader must not reserve the partition for a member that has to return it
			a.commands.Grant(g.consumer.ID, "")
			a.flushLocked()
		}
		owner := g.owner
		owner.tell(owner.recall)
	}
}

// balance looks whether the partition should move.
func (m *member) balance() {
	a := &m.part.consumers
	a.mu.Lock()
	defer a.mu.Unlock()
	if !m.gone && m.group.queue == nil {
		m.group.balanceLocked()
	}
}

// commitLocked notes that the member has finished with all records below to.
func (g *group) commitLocked(m *member, to uint64) bool {
	if g.owner != m || to < g.position || to > max(m.sent.Load(), m.had) {
		return false
	}
	if to > g.position {
		g.position, g.stalled = to, time.Time{}
		g.attendance.commands.Done(g.consumer.ID, consumers.Range{Start: 0, End: to})
	}
	return true
}

// tell has the member's loop call do, unless the member has ended.
func (m *member) tell(do func()) {
	m.session.loop.post(func() {
		s := m.session
		defer s.contain()
		if s.state < stateClosing && s.conversations[m.corr] == conversation(m) {
			do()
		}
	})
}

// begin tells the client that the partition belongs to it, and begins to read.
func (m *member) begin(at uint64) {
	s := m.session
	s.out = wire.Ownership{Change: wire.OwnershipGranted, Offset: at}.AppendTo(s.output(), m.corr)
	m.recalledAt, m.starving = time.Time{}, false
	if start := uint64(m.part.raft.LogStart()); at < start {
		m.lose(consumers.Range{Start: at, End: start})
		at = start
	}
	m.skipped.Store(at)
	m.sent.Store(at)
	c := &cursor{session: s, part: m.part, sink: m, corr: m.corr, filter: filterOf(m.filters), start: wire.Start{From: wire.FromOffset, Value: at}}
	c.located, c.next, c.announced = true, at, at
	c.reader = m.part.raft.Reader(storage.Offset(at))
	m.cursor = c
	s.cursors++
	c.feed()
}

// recall asks the client for the partition.
func (m *member) recall() {
	m.stop()
	m.recalledAt = time.Now()
	m.session.out = wire.Ownership{Change: wire.OwnershipRecalled}.AppendTo(m.session.output(), m.corr)
}

// stop ends reading.
func (m *member) stop() {
	if m.cursor != nil {
		m.cursor.end()
		m.cursor = nil
		m.session.cursors--
	}
}

// ownership serves OWNERSHIP.
func (s *session) ownership(f wire.Frame) error {
	var o wire.Ownership
	if err := o.Decode(f.Body); err != nil {
		return err
	}
	m, ok := s.conversations[f.Corr].(*member)
	if !ok || o.Change != wire.OwnershipReturned {
		s.misplaced(f.Corr, &wire.Error{Code: wire.CodeState, Bits: wire.ErrorEndsCorr, Message: "OWNERSHIP: there is nothing to return"})
		return nil
	}
	m.stop()
	m.recalledAt = time.Time{}
	a := &m.part.consumers
	a.mu.Lock()
	defer a.mu.Unlock()
	if g := m.group; !m.gone && g.owner == m {
		g.owner, m.had = nil, 0
		g.balanceLocked()
	}
	return nil
}

// open implements sink.
func (m *member) open() bool { return m.credit > 0 }

// room implements sink.
func (m *member) room() int { return int(max(m.credit-m.reserved, 0)) }

// starved implements sink.
func (m *member) starved(*cursor) { m.starving = true }

// reserve implements sink.
func (m *member) reserve(bytes int) { m.reserved += int64(bytes) }

// release implements sink.
func (m *member) release(bytes int) { m.reserved -= int64(bytes) }

// woken implements sink.
func (m *member) woken() { m.feed() }

// feed has the cursor go on after it got credit.
func (m *member) feed() {
	if c := m.cursor; c != nil && m.starving && c.state == cursorStarved && m.room() > 0 {
		m.starving, c.state = false, cursorIdle
		c.feed()
	}
}

// ready implements sink.
func (m *member) ready(c *cursor, size int) bool {
	m.spend(size)
	m.sent.Store(max(m.sent.Load(), c.next))
	return true
}

// spend counts a frame that was sent.
func (m *member) spend(size int) {
	m.session.spend(min(int64(size), max(m.credit, 0)))
	m.credit -= int64(size)
}

// caughtUp implements sink.
func (m *member) caughtUp(c *cursor) bool {
	m.skipped.Store(c.next)
	return true
}

// failed implements sink. The client is told of records that cannot be read, and the cursor goes on after them.
func (m *member) failed(c *cursor, err error, passed bool) bool {
	s := m.session
	we := *s.node.readError(c, err)
	if elsewhere, ok := errors.AsType[*goodCopyElsewhereError](err); ok { // the next leader goes on with these records
		s.node.yieldDamaged(m.part, elsewhere)
		we = wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: we.Message}
		passed = false
	}
	if !passed {
		s.finish(m.corr)
		s.refuseRequest(m.corr, &we)
		return false
	}
	m.sent.Store(max(m.sent.Load(), c.next))
	if errors.Is(err, storage.ErrOutOfRange) {
		m.lose(consumers.Range{Start: c.failedAt, End: c.next})
	} else {
		s.out = we.AppendTo(s.output(), m.corr)
	}
	return true
}

// owners remembers who owns the partitions of consumers with several members: the partitions of one stream ask one after the other.
type owners struct {
	mu    sync.Mutex
	known map[string]*owned // by the name of the consumer
}

// owned is who owns the partitions of one consumer.
type owned struct {
	catalog *cluster.State
	members string
	filters string
	by      map[partKey]string // the member's name
}

// mostOwned bounds the consumers that owners remembers.
const mostOwned = 1024

// of returns the member that should own the partition of the group.
func (o *owners) of(g *group) *member {
	if len(g.members) == 1 {
		return g.members[0]
	}
	names := make([]string, len(g.members))
	for i, m := range g.members {
		names[i] = m.name
	}
	slices.Sort(names)
	a := g.attendance
	catalog, members, filters := a.node.catalog.State(), strings.Join(names, "\x00"), strings.Join(g.consumer.Config.Filters, "\n")
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.known[g.consumer.Name]
	if k == nil || k.catalog != catalog || k.members != members || k.filters != filters {
		k = &owned{catalog, members, filters, make(map[partKey]string)}
		var parts []wire.PartitionRef
		for _, st := range catalog.Living() {
			if slices.ContainsFunc(g.consumer.Config.Filters, func(f string) bool { return overlaps(st, f) }) {
				for i := range st.Partitions {
					parts = append(parts, wire.PartitionRef{Stream: st.ID, Partition: uint32(i)})
				}
			}
		}
		for i, owner := range consumers.Owners(names, parts) {
			k.by[partKey{parts[i].Stream, parts[i].Partition}] = names[owner]
		}
		if o.known == nil || len(o.known) >= mostOwned {
			o.known = make(map[string]*owned)
		}
		o.known[g.consumer.Name] = k
	}
	name := k.by[partKey{a.part.stream().ID, a.part.number}]
	for _, m := range g.members {
		if m.name == name {
			return m
		}
	}
	return g.members[0] // this node does not know of a change of the stream yet
}
