package broker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// defaultSession is how long a member may be silent if it does not say it.
const defaultSession = 10 * time.Second

// member is a Corr that CONSUME made: a client's part in a consumer, in one partition. Its session's loop owns it, except for the fields
// that attendance.mu guards.
type member struct {
	session  *session
	corr     uint32
	name     string
	part     *partition
	filters  []string
	patience time.Duration  // how long its connection may be silent
	notices  bool           // the client has FeatureNotices
	leaving  bool           // the client has sent UNSUBSCRIBE
	credit   int64          // bytes that may still be sent; the last frame may exceed them
	catalog  *cluster.State // the streams when the members' shares were last looked at
	positionsReader

	// attendance.mu guards these.
	group    *group
	gone     bool // the group has ended the member
	received uint64
	had      uint64 // with positions: before it joined again, it may have got the records below this offset
	settling bool   // it stands in attendance.settling
	worker   consumers.Worker
	budget   int64 // credit of a queue's worker, less the frames that are on their way to the loop
	posted   int   // bytes of the frames that are on their way to the loop
	parked   bool  // its client has to read first
}

// consume serves CONSUME.
func (s *session) consume(corr uint32, q *wire.Consume) error {
	if err := s.node.allRead(cluster.FormatConsumers); err != nil {
		return err
	}
	p, err := s.node.consumable(q)
	if err != nil {
		return err
	}
	if err := s.mayConsume(q); err != nil {
		return err
	}
	if err := s.grant(q.Credit); err != nil { // before the consumer is made; join grants it
		return err
	}
	s.spend(int64(q.Credit))
	if err := p.checkLeads(); err != nil {
		return err
	}
	a := &p.consumers
	a.mu.Lock()
	c := a.state.Consumer(q.Consumer)
	ownDead := q.Config.DeadLetter
	if c != nil {
		keepSettings(&q.Config, &c.Config)
	}
	// The client that chose the subject for dead letters may be able to read them, but had to have the right only to the old filters.
	leaks := q.Config.DeadLetter != ownDead && s.node.byRules() && !coversFilters(c.Config.Filters, q.Config.Filters)
	known := c != nil && sameConfig(&c.Config, &q.Config)
	dead := q.Config.DeadLetter
	if c != nil && c.Config.DeadLetter == dead {
		dead = "" // if its stream was deleted since, the queue keeps its dead letters until there is one again
	}
	kind := q.Config.Kind
	if c != nil {
		kind = c.Config.Kind
	}
	inheriting, other := a.inheriting, a.otherFilterLocked(q)
	a.mu.Unlock()
	switch {
	case kind != q.Config.Kind:
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"consumer %q exists and is %s: choose another name, or remove it", q.Consumer, kindNames[kind])}
	case other != nil:
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"program %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name", other.name, q.Consumer, other.filters, q.Config.Filters)}
	case leaks:
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"queue %q has a subject for dead letters that was chosen for a narrower filter: give the settings of the queue, or choose another name", q.Consumer)}
	case dead != "" && s.node.catalog.State().StreamOf(dead) == nil:
		return &wire.Error{Code: wire.CodeNoDeadLetters, Message: fmt.Sprintf(
			"no stream captures the subject %q of the dead letters of queue %q: create one first", dead, q.Consumer)}
	case known:
		return s.join(corr, p, q)
	case c == nil && inheriting: // the consumer may exist in other partitions, and then begins here with the first record
		return &raft.NotLeaderError{Group: p.group}
	}
	if err := s.mayConsume(q); err != nil { // with the settings that the consumer keeps
		return err
	}
	return s.later(corr, func(context.Context) error { return a.configure(q) }, func() {
		err := s.mayConsume(q) // the rules may have changed
		if err == nil {
			err = s.join(corr, p, q)
		}
		if err != nil {
			s.refuseRequest(corr, err)
		}
	})
}

// otherFilterLocked returns a member of the consumer that reads with another filter than q asks for. Each would pass over records that only the
// other one wants, and a queue would give it records that only the other one may read.
func (a *attendance) otherFilterLocked(q *wire.Consume) *member {
	g := a.groups[q.Consumer]
	if g == nil {
		return nil
	}
	i := slices.IndexFunc(g.members, func(m *member) bool { return m.name != q.Member && !slices.Equal(m.filters, q.Config.Filters) })
	if i < 0 {
		return nil
	}
	return g.members[i]
}

var kindNames = map[wire.ConsumerKind]string{wire.KindPositions: "one with positions", wire.KindQueue: "a queue"}

// errNoConsumers refuses the frames for consumers.
var errNoConsumers = &wire.Error{Code: wire.CodeUnsupported, Bits: wire.ErrorEndsCorr, Message: "the client has not announced the feature for consumers in HELLO"}

func (s *session) knowsConsumers() bool { return s.features&wire.FeatureConsumers != 0 }

// consumable returns the partition of a CONSUME, if the consumer makes sense there.
func (n *Node) consumable(q *wire.Consume) (*partition, error) {
	if err := wire.ValidConsumerName(q.Consumer); err != nil {
		return nil, err
	}
	for _, f := range q.Config.Filters {
		if err := wire.ValidFilter(f); err != nil {
			return nil, err
		}
	}
	p, err := n.find(q.Stream, q.Partition)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(q.Config.Filters, func(f string) bool { return overlaps(p.stream(), f) }) {
		return nil, &wire.Error{Code: wire.CodeSubjectMismatch, Message: fmt.Sprintf(
			"stream %q captures nothing that consumer %q wants (%q)", p.stream().Name, q.Consumer, q.Config.Filters)}
	}
	dead := q.Config.DeadLetter
	if dead == "" {
		return p, nil
	}
	if err := wire.ValidSubject(dead); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(q.Config.Filters, func(f string) bool { return wire.Match(f, dead) }); i >= 0 {
		return nil, &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"dead letters with subject %q would come back to the queue, which wants %q: choose another subject", dead, q.Config.Filters[i])}
	}
	return p, nil
}

// mayConsume returns an error if the client may not read all that the consumer wants, or not publish its dead letters.
func (s *session) mayConsume(q *wire.Consume) error {
	if err := s.mayKnow(q.Stream); err != nil {
		return err
	}
	if err := s.authorize(auth.Read, "", q.Config.Filters...); err != nil {
		return err
	}
	if q.Config.DeadLetter != "" {
		return s.authorize(auth.Publish, "", q.Config.DeadLetter)
	}
	return nil
}

// keepSettings gives a consumer that exists its own settings if the client has set none.
func keepSettings(asked, has *wire.ConsumerConfig) {
	if asked.AckWait == 0 && asked.MaxDeliveries == 0 && len(asked.Backoff) == 0 && asked.DeadLetter == "" && asked.Expire == 0 && asked.Kind == has.Kind {
		filters := asked.Filters
		*asked = *has
		asked.Filters = filters
	}
}

func sameConfig(a, b *wire.ConsumerConfig) bool {
	return a.Kind == b.Kind && slices.Equal(a.Filters, b.Filters) && a.AckWait == b.AckWait && a.MaxDeliveries == b.MaxDeliveries &&
		slices.Equal(a.Backoff, b.Backoff) && a.DeadLetter == b.DeadLetter && a.Expire == b.Expire
}

// configure makes the consumer, or changes its settings.
func (a *attendance) configure(q *wire.Consume) error {
	at, err := a.part.resolve(q.Start)
	if err != nil {
		return err
	}
	return a.command(func(c *consumers.Commands) { c.Configure(q.Consumer, at, &q.Config) })
}

// resolve returns the offset for a starting point. It may read the disk.
func (p *partition) resolve(start wire.Start) (uint64, error) {
	high, first := uint64(p.raft.HighWatermark()), uint64(p.raft.LogStart())
	switch start.From {
	case wire.FromLast:
		return max(first, high-min(high, 1)), nil
	case wire.FromNext:
		return high, nil
	case wire.FromOffset:
		if start.Value > high {
			return 0, &wire.Error{Code: wire.CodeOffsetRange, Value: high, Message: fmt.Sprintf("offset %d is above the high watermark %d", start.Value, high)}
		}
		return max(first, start.Value), nil
	case wire.FromTime:
		at, err := p.findTime(start.Value)
		return uint64(min(at, storage.Offset(high))), err
	}
	return first, nil
}

// join makes the client a member of a consumer that exists.
func (s *session) join(corr uint32, p *partition, q *wire.Consume) error {
	if err := s.grant(q.Credit); err != nil {
		return err
	}
	m := &member{session: s, corr: corr, name: q.Member, part: p, filters: q.Config.Filters, credit: int64(q.Credit), budget: int64(q.Credit),
		patience: max(cmp.Or(q.Session, defaultSession), sweepInterval), notices: s.features&wire.FeatureNotices != 0}
	a := &p.consumers
	s.loop.shared = true
	defer func() { s.loop.shared = false }()
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.state.Consumer(q.Consumer)
	var err error
	switch {
	case !a.leads || p.gone.Load():
		err = &raft.NotLeaderError{Group: p.group}
	case c == nil || c.Config.Kind != q.Config.Kind: // it was removed a moment ago
		err = &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("consumer %q was removed: consume again to make a new one", q.Consumer)}
	case !slices.Equal(c.Config.Filters, m.filters):
		err = filterChanged(c.Name)
	default:
		err = s.converse(corr, m)
	}
	if err != nil {
		s.spend(int64(q.Credit))
		return err
	}
	s.members++
	s.loop.count.Subscriptions.Add(1)
	s.out = wire.AppendEmpty(s.output(), wire.OpOK, corr)
	if g := a.groups[c.Name]; g != nil {
		g.checkFiltersLocked()
	}
	g := a.groupLocked(c)
	m.group = g
	i := slices.IndexFunc(g.members, func(other *member) bool { return other.name == m.name })
	g.members = append(g.members, m)
	if i >= 0 {
		other := g.members[i]
		g.leaveLocked(other, true)
		other.gone = true
		other.evict(&wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf("another program has joined consumer %q as %q", c.Name, m.name)})
	}
	if c.Config.Kind == wire.KindQueue {
		m.worker.Max, m.worker.Paused = int(min(q.MaxInFlight, 1<<30)), m.budget <= 0
		g.joinQueueLocked(m)
	} else {
		g.joinPositionsLocked(m)
	}
	return nil
}

// leaveLocked takes a member out of the group. lost: its connection has ended, or it was silent for too long.
func (g *group) leaveLocked(m *member, lost bool) {
	g.members = slices.DeleteFunc(g.members, func(other *member) bool { return other == m })
	if g.queue != nil {
		g.queue.Leave(&m.worker, lost, nowMs(), &g.attendance.commands)
	}
	g.noteSkippedLocked()
	g.attendance.flushLocked()
	if g.owner == m {
		g.owner = nil
	}
	switch {
	case len(g.members) == 0:
		g.closeUnusedLocked()
	case g.queue != nil:
		g.pumpLocked()
		if g.told == m {
			g.afterLocked(g.retellLocked)
		}
	default:
		g.balanceLocked()
	}
}

func nowMs() int64 { return time.Now().UnixMilli() }

// evict has the member's loop end it with err.
func (m *member) evict(err error) {
	m.session.loop.post(func() {
		s := m.session
		defer s.contain()
		if s.state != stateClosed && s.conversations[m.corr] == conversation(m) {
			s.finish(m.corr)
			s.refuseRequest(m.corr, err)
		}
	})
}

// end implements conversation.
func (m *member) end() {
	s := m.session
	s.members--
	s.loop.count.Subscriptions.Add(-1)
	if m.credit > 0 {
		s.spend(m.credit)
	}
	m.stop()
	a := &m.part.consumers
	a.mu.Lock()
	defer a.mu.Unlock()
	if !m.gone {
		m.gone = true
		m.group.leaveLocked(m, !m.leaving)
	}
}

// consumed serves CONSUMED.
func (s *session) consumed(f wire.Frame) error {
	var c wire.Consumed
	if err := c.DecodeVersion(f.Body, f.Version); err != nil {
		return err
	}
	m, ok := s.conversations[f.Corr].(*member)
	if !ok {
		s.misplaced(f.Corr, &wire.Error{Code: wire.CodeState, Bits: wire.ErrorEndsCorr,
			Message: fmt.Sprintf("CONSUMED on Corr %d: no member of a consumer is there", f.Corr)})
		return nil
	}
	a := &m.part.consumers
	a.mu.Lock()
	if m.gone { // the error that ends the member is on its way
		a.mu.Unlock()
		return nil
	}
	s.loop.shared = true
	m.received++
	number, held := m.received, false
	if c.Stream == m.part.stream().ID && c.Partition == m.part.number {
		if g := m.group; c.Outcome == wire.OutcomeNoted {
			held = true
			g.notedLocked(m, c.Offset+c.Count)
		} else if g.queue != nil {
			held = g.queue.Settle(&m.worker, consumers.Range{Start: c.Offset, End: c.Offset + c.Count}, &c, nowMs(), &a.commands)
			g.pumpLocked()
			g.buryLocked()
		} else {
			held = c.Outcome == wire.OutcomeDone && g.commitLocked(m, c.Offset+c.Count)
		}
	}
	if !m.settling {
		m.settling = true
		a.settling = append(a.settling, m)
	}
	a.flushLocked()
	a.mu.Unlock()
	s.loop.shared = false
	if !held {
		s.refuse(f.Corr, &wire.Error{Code: wire.CodeNotHeld, Value: number, Message: fmt.Sprintf(
			"the member does not hold all records from offset %d to %d: it took too long, or has answered them before", c.Offset, c.Offset+c.Count-1)})
	}
	return nil
}

// tellSettled sends SETTLED. It may be called on any goroutine.
func (m *member) tellSettled(count uint64) {
	m.session.loop.post(func() {
		s := m.session
		defer s.contain()
		if s.state != stateClosed && s.conversations[m.corr] == conversation(m) {
			s.out = wire.Settled{Count: count}.AppendTo(s.output(), m.corr)
		}
	})
}

// more takes credit that the client gives.
func (m *member) more(c wire.Credit) error {
	bytes := c.Bytes
	owed := uint64(max(-m.credit, 0)) // credit first pays back what was overdrawn
	if bytes > owed {
		if err := m.session.grant(bytes - owed); err != nil {
			return err
		}
	}
	m.credit += int64(min(bytes, 1<<62))
	m.feed()
	a := &m.part.consumers
	a.mu.Lock()
	defer a.mu.Unlock()
	m.budget += int64(min(bytes, 1<<62))
	if g := m.group; !m.gone && g.queue != nil {
		m.pauseLocked()
		if c.MaxInFlight > 0 {
			m.worker.Max = int(min(c.MaxInFlight, 1<<30))
			m.worker.Ready()
			g.pumpLocked()
		}
		if c.OnDemand {
			m.worker.Ask(int(min(c.Records, 1<<30)))
			g.pumpLocked()
		}
	}
	return nil
}

// checkMembers ends the members of a connection that was silent for too long, and lets partitions move after streams have changed.
func (s *session) checkMembers(now time.Time) {
	if s.members == 0 || s.state >= stateClosing {
		return
	}
	silent, catalog := now.Sub(s.heard), s.node.catalog.State()
	for corr, conv := range s.conversations {
		m, ok := conv.(*member)
		switch {
		case !ok:
		case silent > m.patience:
			s.finish(corr)
			s.refuseRequest(corr, &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable,
				Message: fmt.Sprintf("nothing came for %s: send PING more often, or ask for a longer session", m.patience)})
		case !m.recalledAt.IsZero() && now.Sub(m.recalledAt) > m.patience:
			s.finish(corr)
			s.refuseRequest(corr, &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable,
				Message: fmt.Sprintf("the partition was not returned within %s", m.patience)})
		case m.catalog != catalog:
			m.catalog = catalog
			m.balance()
		}
	}
}

// filterOf returns the filter for cursors of the member; "" if it gets all records.
func filterOf(filters []string) string {
	if slices.Contains(filters, ">") {
		return ""
	}
	return strings.Join(filters, "\n")
}

// lost ends a member after its stream was deleted, or after the partition has moved to other nodes.
func (m *member) lost() {
	s := m.session
	s.finish(m.corr)
	s.refuseRequest(m.corr, s.node.goneError(m.part))
}
