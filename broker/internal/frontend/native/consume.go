package native

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// consumption is the conversation that a CONSUME frame opens: one member of a consumer in one partition.
// It implements consume.Client. Only its session's loop touches it.
type consumption struct {
	member         consume.Member
	session        *session
	corr           uint32
	part           *replica.Partition
	sessionTimeout time.Duration // how long its connection may be silent
	leaving        bool          // the client has sent UNSUBSCRIBE
	credit         int64         // bytes that may still be sent; the last frame may exceed them
	mapVersion     uint64        // the catalog's MapVersion at the last rebalance
	waitsForClient bool          // a queue delivers nothing to it until the client has read more of its output
	uncount        func()        // removes it from the client's quotas
	about          wire.About    // for its errors
	groupReader
}

// consume serves CONSUME.
func (s *session) consume(corr uint32, q *wire.Consume) error {
	if q.Stream == 0 && s.features&wire.FeatureRejoin != 0 {
		return s.declareWaiting(corr, q)
	}
	p, err := s.server.consumers.Consumable(q)
	if err != nil {
		return err
	}
	if err := s.mayKnow(q.Stream); err != nil {
		return err
	}
	// Check the credit limit without keeping the credit, so that a refusal comes before the consumer is created. join
	// grants the credit.
	if err := s.grantCredit(q.Credit); err != nil {
		return err
	}
	s.releaseCredit(int64(q.Credit))
	partition := consume.Of(p)
	about := aboutConsumer(p, q)
	ready, err := partition.Prepare(q, s.caller.Applicant())
	if err != nil {
		return env.Concerning(err, about)
	}
	if ready {
		return env.Concerning(s.join(corr, p, q), about)
	}
	// The consumer has to be created or changed first, which waits for Raft.
	var changed string // describes the change of its settings, if any
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		caller := s.callerOffLoop()
		changed, err = partition.Configure(ctx, q, caller.Applicant())
		if changed != "" {
			changed = joiningChanges(q, changed)
			caller.Acted(auth.ChangeConsumer, p.Stream().Name, fmt.Sprintf("in partition %d, %s", p.Number, changed), err)
		}
		return env.Concerning(err, about)
	}, func() {
		s.notifyOfChange(corr, about, changed)
		if err := s.join(corr, p, q); err != nil {
			s.refuseRequest(corr, env.Concerning(err, about))
		}
	})
}

// declareWaiting serves a CONSUME without a stream. It only defines the consumer, which then waits for a matching stream.
func (s *session) declareWaiting(corr uint32, q *wire.Consume) error {
	var stored wire.Stored
	var changed string
	about := wire.About{Consumer: q.Consumer}
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		caller := s.callerOffLoop()
		stored, changed, err = s.server.consumers.Definer.DeclareWaiting(ctx, q, caller.Applicant())
		if changed != "" {
			changed = joiningChanges(q, changed)
			caller.Acted(auth.ChangeConsumer, q.Consumer, changed, err)
		}
		return env.Concerning(err, about)
	}, func() {
		s.notifyOfChange(corr, about, changed)
		s.out = stored.AppendTo(s.output(), corr)
	})
}

// joiningChanges returns the message which says that a joining member has changed the consumer's settings.
func joiningChanges(q *wire.Consume, how string) string {
	return fmt.Sprintf("joining changes consumer %q: %s", q.Consumer, how)
}

// notifyOfChange tells a member how its CONSUME has changed the consumer's settings, if it has.
func (s *session) notifyOfChange(corr uint32, about wire.About, changed string) {
	if changed != "" && s.features&wire.FeatureChanges != 0 {
		notice := &wire.Error{Code: wire.CodeConsumerExists, About: about, Message: changed}
		s.out = notice.AppendFor(s.output(), corr, s.features)
	}
}

func aboutConsumer(p *replica.Partition, q *wire.Consume) wire.About {
	return p.About("").Or(wire.About{Consumer: q.Consumer})
}

// errNoConsumers refuses the frames for consumers.
var errNoConsumers = &wire.Error{
	Code:    wire.CodeUnsupported,
	Bits:    wire.ErrorEndsCorr,
	Message: "the client has not announced the feature for consumers in HELLO",
}

func (s *session) knowsConsumers() bool { return s.features&wire.FeatureConsumers != 0 }

// join makes the client a member of a consumer that exists.
func (s *session) join(corr uint32, p *replica.Partition, q *wire.Consume) error {
	if err := s.grantCredit(q.Credit); err != nil {
		return err
	}
	m := &consumption{
		session:        s,
		corr:           corr,
		part:           p,
		about:          aboutConsumer(p, q),
		credit:         int64(q.Credit),
		sessionTimeout: max(cmp.Or(q.Session, consume.DefaultSession), sweepInterval),
	}
	m.rebalanceTimeout = cmp.Or(q.Rebalance, m.sessionTimeout)
	m.member = consume.Member{
		Client:     m,
		Name:       q.Member,
		Filters:    q.Config.Filters,
		Corr:       corr,
		FrameLimit: s.frameLimit,
		Notices:    s.features&wire.FeatureNotices != 0,
		Claims:     s.features&wire.FeatureRejoin != 0,
		Large:      s.knowsLarge(),
		Meter:      s.readMeter,
		Identity:   &s.identity,
	}
	if err := s.addCountedConversation(s.meter, corr, m, &m.uncount); err != nil {
		s.releaseCredit(m.credit)
		return err
	}
	if q.Shared {
		// The credit becomes the size of the budget that the member's partitions share. This conversation keeps none.
		m.member.Share = s.budgets.Join(q.Consumer, q.Member, m.credit, sharedBudget{m})
		m.spendCredit(int(m.credit))
	}
	s.members++
	s.loop.count.Subscriptions.Add(1)
	s.loop.inSharedCode = true
	lost, err := consume.Of(p).Join(&m.member, q, s.caller.MayIndirectly)
	s.loop.inSharedCode = false
	if err != nil {
		s.finish(corr)
		return err
	}
	s.client.Note(roster.Use{Kind: roster.Consume, Stream: p.Stream().Name, Consumer: q.Consumer})
	s.out = wire.AppendEmpty(s.output(), wire.OpOK, corr)
	if lost {
		s.out = wire.Ownership{Change: wire.OwnershipLost}.AppendTo(s.output(), corr)
	}
	m.sendSettings()
	return nil
}

// sendSettings tells a member the settings of its consumer.
func (m *consumption) sendSettings() {
	if s := m.session; s.features&wire.FeatureSettings != 0 {
		if settings, ok := m.member.AdoptSettings(); ok {
			s.out = settings.AppendTo(s.output(), m.corr)
		}
	}
	if s := m.session; s.features&wire.FeatureRejoin != 0 {
		stored := m.member.Stored()
		if s.knowsSources() {
			stored.Generation = m.member.Generation()
		}
		s.out = stored.AppendTo(s.output(), m.corr)
	}
}

// post runs do on the session's loop, unless the conversation has ended by then.
func (m *consumption) post(do func()) {
	s := m.session
	s.loop.post(func() {
		defer s.recoverPanic()
		if s.state < stateClosing && s.conversations[m.corr] == conversation(m) {
			do()
		}
	})
}

// Evict implements consume.Client.
func (m *consumption) Evict(err error) { m.post(func() { m.fail(err) }) }

// fail ends the conversation with an error.
func (m *consumption) fail(err error) {
	m.session.finish(m.corr)
	m.session.refuseRequest(m.corr, env.Concerning(err, m.about))
}

// Reconfigured implements consume.Client.
func (m *consumption) Reconfigured() {
	m.post(m.recheck)
	m.post(m.sendSettings)
}

// Warn implements consume.Client.
func (m *consumption) Warn(err *wire.Error) {
	m.post(func() { m.session.out = err.AppendFor(m.session.output(), m.corr, m.session.features) })
}

// Deliver implements consume.Client.
func (m *consumption) Deliver(frame []byte, records uint64) {
	m.post(func() {
		s := m.session
		if s.endIfDenied(m.corr) {
			return
		}
		if !s.writeLarge(frame) {
			s.write(frame)
			memory.ReuseFrame(frame)
		}
		m.spendCredit(len(frame))
		s.updateOutbound()
		s.loop.count.Pushed.Add(1, records, uint64(len(frame)))
		s.countRead(int(records), len(frame))
		m.part.Count.Delivered.Add(1, records, uint64(len(frame)))
		if !m.waitsForClient && !s.mayRead() {
			m.park()
		}
		m.member.Delivered(len(frame), m.waitsForClient)
	})
}

// park stops a queue's deliveries to this member, and polls until the client has read enough of its output.
func (m *consumption) park() {
	m.waitsForClient = true
	time.AfterFunc(parkRetry, func() {
		m.post(func() {
			m.session.updateOutbound()
			if !m.session.mayRead() {
				m.park()
				return
			}
			m.waitsForClient = false
			m.member.Delivered(0, m.waitsForClient)
		})
	})
}

// end implements conversation.
func (m *consumption) end() {
	s := m.session
	s.members--
	m.uncount()
	s.loop.count.Subscriptions.Add(-1)
	if m.credit > 0 {
		s.releaseCredit(m.credit)
	}
	m.stop()
	m.member.Leave(!m.leaving)
	s.budgets.Leave(m.member.Share)
}

// consumed serves CONSUMED.
func (s *session) consumed(f wire.Frame) error {
	var c wire.Consumed
	if err := c.DecodeVersion(f.Body, f.Version); err != nil {
		return err
	}
	m, ok := s.conversations[f.Corr].(*consumption)
	if !ok {
		s.refuseMisplaced(f.Corr, &wire.Error{
			Code:    wire.CodeState,
			Bits:    wire.ErrorEndsCorr,
			Message: fmt.Sprintf("CONSUMED on Corr %d: no member of a consumer is there", f.Corr),
		})
		return nil
	}
	s.loop.inSharedCode = true
	err := m.member.Acknowledge(&c)
	s.loop.inSharedCode = false
	if err != nil {
		s.refuse(f.Corr, err)
	}
	return nil
}

// poll serves POLL.
func (s *session) poll(f wire.Frame) error {
	s.costly = true
	var p wire.Poll
	if err := p.Decode(f.Body); err != nil {
		return err
	}
	if m, ok := s.conversations[f.Corr].(*consumption); ok { // otherwise it has ended meanwhile
		m.member.Poll(func() { m.post(func() { s.out = p.AppendTo(s.output(), m.corr) }) })
	}
	return nil
}

// pausedFrame serves PAUSED.
func (s *session) pausedFrame(f wire.Frame) error {
	s.costly = true
	var p wire.Paused
	err := p.Decode(f.Body)
	if m, ok := s.conversations[f.Corr].(*consumption); ok && err == nil {
		m.member.Paused.Store(p.Paused)
		if m.member.Share != nil {
			sharedBudget{m}.pause(p.Paused)
		}
	}
	return err
}

// lag serves LAG. It needs no permission, because the node ends a member that loses one.
func (s *session) lag(corr uint32, q wire.Lag) error {
	m, ok := s.conversations[q.Member].(*consumption)
	if !ok {
		return &wire.Error{
			Code:    wire.CodeFenced,
			Bits:    wire.ErrorRetriable,
			Message: fmt.Sprintf("Corr %d is not a member of a consumer", q.Member),
		}
	}
	var backlog wire.Backlog
	return s.runOffLoop(corr, func(context.Context) (err error) {
		backlog, err = m.member.Backlog()
		return err
	}, func() { s.out = backlog.AppendTo(s.output(), corr) })
}

// Claimed implements consume.Client.
func (m *consumption) Claimed(c *wire.Claimed) {
	m.post(func() { m.session.out = c.AppendTo(m.session.output(), m.corr) })
}

// Settled implements consume.Client.
func (m *consumption) Settled(count uint64) {
	m.post(func() { m.session.out = wire.Settled{Count: count}.AppendTo(m.session.output(), m.corr) })
}

// addCredit serves CREDIT for a member.
func (m *consumption) addCredit(c wire.Credit) error {
	if m.member.Share != nil {
		sharedBudget{m}.addCredit(c)
		return nil
	}
	bytes := c.Bytes
	// The last frame may have overdrawn the credit. New credit first pays that back, and only the rest counts against
	// the connection's limit.
	overdrawn := uint64(max(-m.credit, 0))
	if bytes > overdrawn {
		if err := m.session.grantCredit(bytes - overdrawn); err != nil {
			return err
		}
	}
	m.credit += int64(min(bytes, 1<<62))
	m.feed()
	m.member.AddCredit(c)
	return nil
}

// checkMembers ends the members of a connection that was silent for too long, and lets partitions move
// after streams have changed.
func (s *session) checkMembers(now time.Time) {
	if s.members == 0 || s.state >= stateClosing {
		return
	}
	s.budgets.Sweep()
	silence := now.Sub(s.lastHeard)
	catalogState := s.server.Catalog.State()
	for corr, conv := range s.conversations {
		m, ok := conv.(*consumption)
		switch {
		case !ok: // the conversation is not a member of a consumer
		case silence > m.sessionTimeout:
			s.finish(corr)
			s.refuseRequest(corr, &wire.Error{
				Code: wire.CodeFenced,
				Bits: wire.ErrorRetriable,
				Message: fmt.Sprintf("nothing came for %s: send PING more often, or ask for a longer session",
					m.sessionTimeout),
			})
		case m.mapVersion != catalogState.MapVersion:
			m.mapVersion = catalogState.MapVersion
			m.member.Balance()
			// The dead-letter subject may belong to a KV bucket now, so the member's permissions are checked again.
			m.recheck()
		}
		if ok && m.recalled {
			if err := m.member.CheckRecall(now, m.rebalanceTimeout); err != nil {
				m.fail(err)
			}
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
