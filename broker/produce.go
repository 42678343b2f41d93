package broker

import (
	"errors"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// producer is a Corr that OPEN bound to a partition. Only its session's loop touches it.
type producer struct {
	session *session
	corr    uint32
	part    *partition
	id      uint64 // 0: not idempotent
	epoch   uint16

	opened  bool
	closing bool // CLOSE came: OK follows the last answer
	waiting int  // batches not yet answered
	ack     wire.Ack
	gather  bool // ack holds a range that is not written yet

	subject       []byte          // the last subject that was found to be captured and allowed
	subjectStream *cluster.Stream // the stream as it was then
	subjectRules  *access         // the rules as they were then
}

// publication is one batch on its way to the log. It belongs to Raft from Enqueue until Raft calls committed, then to the loop.
type publication struct {
	raft.Pending
	producer *producer
	bytes    int64
	span     *telemetry.Span // nil: not traced
}

// contained calls done. A panic in it ends the producer's session, and no other.
func (p *producer) contained(pub *publication) {
	defer p.session.contain()
	p.done(pub)
}

// done answers the batch. It runs on the loop. Ranges that continue each other are gathered in one ACK. It is written when the round ends,
// or when the next range does not continue it.
func (p *producer) done(pub *publication) {
	s := p.session
	s.inFlight -= pub.bytes
	p.waiting--
	p.count(pub)
	if s.state != stateClosed && s.conversations[p.corr] == conversation(p) {
		if pub.Err != nil {
			p.flushAck()
			p.refuse(pub.Sequence, pub.Err)
		} else {
			p.acked(pub)
		}
	}
	*pub = publication{}
	s.node.publications.Put(pub)
	if p.closing && p.waiting == 0 {
		p.finish()
	}
}

// count adds the batch to the metrics, and ends its span.
func (p *producer) count(pub *publication) {
	code := wire.Code(0)
	if pub.Err == nil {
		p.session.loop.count.Acknowledged(pub.Count, pub.bytes)
	} else {
		code = p.session.node.codeOf(pub.Err)
		p.session.loop.count.RefusedBatch(code, pub.bytes)
	}
	pub.span.Published(code, uint64(pub.Offset))
}

func (p *producer) acked(pub *publication) {
	a := &p.ack
	if p.gather && a.Sequence+a.Count == pub.Sequence && a.Offset+a.Count == uint64(pub.Offset) &&
		a.Epoch == uint64(pub.Term) && a.Quorum == pub.Quorum && a.Voters == pub.Voters {
		a.Count += uint64(pub.Count)
		return
	}
	p.flushAck()
	*a = wire.Ack{Quorum: pub.Quorum, Voters: pub.Voters, Sequence: pub.Sequence, Count: uint64(pub.Count),
		Offset: uint64(pub.Offset), Epoch: uint64(pub.Term)}
	p.gather = true
	p.session.gathered = append(p.session.gathered, p)
	p.session.touch()
}

// flushAck writes the gathered ACK, if there is one.
func (p *producer) flushAck() {
	if p.gather {
		p.gather = false
		p.session.out = p.ack.AppendTo(p.session.output(), p.corr)
	}
}

// refuse answers the batch that begins at sequence with an error. The producer stays open.
func (p *producer) refuse(sequence uint64, err error) {
	if dup, ok := errors.AsType[*raft.DuplicateError](err); ok {
		p.duplicates(sequence, dup)
		return
	}
	we := *p.session.node.wireError(err)
	we.Bits |= wire.ErrorOneBatch
	we.Sequence = sequence
	p.session.out = we.AppendTo(p.session.output(), p.corr)
}

// duplicates says which records of a batch are stored already.
func (p *producer) duplicates(sequence uint64, dup *raft.DuplicateError) {
	answer := wire.Duplicates{Quorum: dup.Quorum, Voters: dup.Voters, Sequence: sequence, Records: make([]wire.Duplicate, len(dup.Records))}
	for i, r := range dup.Records {
		answer.Records[i] = wire.Duplicate{Index: r.Index, Offset: uint64(r.Offset)}
	}
	p.session.out = answer.AppendTo(p.session.output(), p.corr)
}

// end implements conversation.
func (p *producer) end() {
	if p.opened {
		p.session.loop.count.Producers.Add(-1)
	}
	if p.session.last == p {
		p.session.last = nil
	}
}

// close serves CLOSE. OK follows the answers to the batches in flight.
func (p *producer) close() {
	p.closing = true
	if p.waiting == 0 {
		p.finish()
	}
}

func (p *producer) finish() {
	s := p.session
	if s.conversations[p.corr] != conversation(p) {
		return
	}
	p.flushAck()
	s.finish(p.corr)
	s.out = wire.AppendEmpty(s.output(), wire.OpOK, p.corr)
}

// publish serves PUBLISH. An error that it returns ends the connection. An error that concerns only this batch is answered on the producer.
func (s *session) publish(f wire.Frame) error {
	p := s.last
	if p == nil || s.lastCorr != f.Corr {
		var ok bool
		if p, ok = s.conversations[f.Corr].(*producer); !ok || !p.opened {
			// The connection goes on: a client may send batches before it has read that its OPEN was refused.
			s.misplaced(f.Corr, &wire.Error{Code: wire.CodeState, Bits: wire.ErrorEndsCorr,
				Message: fmt.Sprintf("PUBLISH on Corr %d: no producer is open there", f.Corr)})
			return nil
		}
		s.last, s.lastCorr = p, f.Corr
	}
	b, conditions, err := parsePublish(f)
	if err != nil {
		return err
	}
	keys, err := p.admit(&b, conditions, int64(len(f.Body)))
	if err != nil {
		code := s.node.codeOf(err)
		s.costly = true
		s.loop.count.RefusedBatch(code, int64(len(f.Body)))
		p.flushAck() // the answers keep the order of the sequences
		p.refuse(b.Sequence, err)
		return nil
	}
	s.costly = s.costly || conditions != nil
	pub := s.node.publications.Get().(*publication)
	*pub = publication{Pending: raft.Pending{Producer: p.id, Epoch: p.epoch, Sequence: b.Sequence, Count: b.Count, If: conditions, Keys: keys},
		producer: p, bytes: int64(len(f.Body))}
	pub.Owner = pub
	if s.node.tracer.Sample() {
		pub.span = s.node.tracer.Publish(p.part.stream().Name, p.part.number, b.Count, len(b.Bytes))
		pub.Times = &pub.span.Times
	}
	s.inFlight += pub.bytes
	p.waiting++
	s.loop.shared = true
	err = p.part.raft.Enqueue(&pub.Pending, b.Bytes)
	s.loop.shared = false
	if err != nil {
		if conditions != nil && conditions.Key != 0 && errors.Is(err, raft.ErrUndecided) {
			s.node.learnKeys(p.part)
		}
		pub.Err = err
		p.done(pub)
		return nil
	}
	s.node.space.countWrite(pub.bytes) // after Enqueue has counted the batch in the budget: so no look at the disk misses it in both
	s.loop.enqueued(p.part)
	return nil
}

// parsePublish decodes a PUBLISH. A batch of version 0 has no conditions.
func parsePublish(f wire.Frame) (wire.Batch, *wire.Conditions, error) {
	if f.Version == 0 {
		b, err := wire.ParsePublish(f.Body)
		return b, nil, err
	}
	b, conditions, err := wire.ParseConditional(f.Body, f.Version)
	return b, &conditions, err
}

// admit decides whether the batch may go on. It runs on the loop, once for each batch. It reads the records once, to see that they are as
// the header says. It returns their keys if Raft needs them.
func (p *producer) admit(b *wire.Batch, conditions *wire.Conditions, size int64) (*raft.Keys, error) {
	s := p.session
	switch {
	case p.closing:
		return nil, &wire.Error{Code: wire.CodeState, Message: "PUBLISH after CLOSE"}
	case s.state == stateDraining:
		return nil, errDraining
	case p.part.gone.Load():
		return nil, s.node.goneError(p.part)
	case s.node.space.full.Load():
		if err := p.part.checkLeads(); err != nil { // this node has handed the leadership over, and the client must follow it
			return nil, err
		}
		return nil, s.node.space.refusal()
	case p.waiting >= wire.MaxInFlightBatches:
		return nil, &wire.Error{Code: wire.CodeInFlight, Bits: wire.ErrorRetriable, Value: wire.MaxInFlightBatches,
			Message: fmt.Sprintf("%d batches of this producer in flight, limit %d: wait for an ACK", p.waiting, wire.MaxInFlightBatches)}
	case s.inFlight+size > s.inFlightLimit():
		return nil, &wire.Error{Code: wire.CodeInFlight, Bits: wire.ErrorRetriable, Value: uint64(s.inFlightLimit()),
			Message: fmt.Sprintf("%d bytes of batches in flight on this connection, limit %d: wait for an ACK", s.inFlight, s.inFlightLimit())}
	}
	if err := b.Verify(); err != nil {
		return nil, err
	}
	if !b.Mixed() {
		if err := p.allow(b.Subject); err != nil {
			return nil, err
		}
	}
	// A compressed batch is stored as it came. It is opened here once, up to MaxBatch, since records that do not decode would fail at every
	// reader.
	s.costly = b.Compressed() || b.Mixed()
	if b.Compressed() {
		if s.loop.scratch == nil {
			s.loop.scratch = make([]byte, 0, wire.MaxBatch)
		}
	}
	raw, err := b.Raw(s.loop.scratch)
	if err != nil {
		return nil, badBatch(err)
	}
	if err := b.Check(raw); err != nil {
		return nil, badBatch(err)
	}
	if b.Mixed() {
		if err := p.allowAll(b.Iterate(raw)); err != nil {
			return nil, err
		}
	}
	if b.Headers() && !p.part.erasures.expire.Load() && wire.MayExpire(raw) {
		if err := p.part.expectExpiry(); err != nil {
			return nil, err
		}
	}
	if conditions != nil {
		if conditions.IDs = s.loop.subjectIDs(b, raw, conditions.IDs, s.forNATS); len(conditions.IDs) > 0 {
			if err := s.node.allRead(cluster.FormatIDs); err != nil {
				return nil, err
			}
		}
	}
	return p.keysOf(b, raw, conditions)
}

const (
	// mixedSubjects is how many allowed subjects of a mixed batch are remembered if the stream has few filters. Other subjects are compared
	// again whenever they come.
	mixedSubjects = 1024
	// mostMatches is how many comparisons of a subject with a filter one mixed batch may cost the loop. They take 7 to 15 ms. With up to 16
	// filters no batch needs as many.
	mostMatches = 1 << 20
)

// allowAll decides for each record of a mixed batch, but only once for each subject: a few bytes can hold tens of thousands of records.
func (p *producer) allowAll(it wire.Iterator) error {
	l := p.session.loop
	if l.subjects == nil {
		l.subjects = make(map[string]struct{})
	}
	filters, matches, remember := len(p.part.stream().Subjects)+len(p.session.answers.filters), 0, mixedSubjects
	if filters*math.MaxUint16 > mostMatches {
		remember = mostMatches / filters // enough for all subjects, so each is counted once
	}
	defer func() {
		if len(l.subjects) > mixedSubjects {
			l.subjects = nil // a map never shrinks
		}
	}()
	clear(l.subjects)
	for rec := (wire.Record{}); it.Next(&rec); {
		if _, known := l.subjects[string(rec.Subject)]; known {
			continue
		}
		if matches += filters; matches > mostMatches {
			return &wire.Error{Code: wire.CodeLimit, Value: uint64(mostMatches / filters),
				Message: fmt.Sprintf("more than %d subjects in one batch, for %d filters of the stream and of the access rules: send smaller batches", mostMatches/filters, filters)}
		}
		if err := p.allow(rec.Subject); err != nil {
			return err
		}
		if len(l.subjects) < remember {
			l.subjects[string(rec.Subject)] = struct{}{}
		}
	}
	return nil
}

// allow decides whether a record of this subject may be published here.
func (p *producer) allow(subject []byte) error {
	st, rules := p.part.stream(), p.session.node.rules()
	if p.subjectStream == st && p.subjectRules == rules && string(p.subject) == string(subject) {
		return nil
	}
	name := string(subject)
	if err := wire.ValidSubject(name); err != nil {
		return err
	}
	if !st.Captures(name) {
		return &wire.Error{Code: wire.CodeSubjectMismatch,
			Message: fmt.Sprintf("subject %q is not captured by stream %q (%q): ask METADATA for its stream", name, st.Name, st.Subjects)}
	}
	if err := p.session.authorize(auth.Publish, "", name); err != nil {
		return err
	}
	p.subject, p.subjectStream, p.subjectRules = append(p.subject[:0], subject...), st, rules
	return nil
}

func badBatch(err error) error {
	return &wire.Error{Code: wire.CodeBadBatch, Message: err.Error() + ": encode the batch again"}
}

// committed posts publications that are done to their loops. Raft calls it once for each commit, on the goroutine of the state machine.
func (e loopListener) committed(done []*raft.Pending) {
	for i := 0; i < len(done); {
		// One lock for each run of publications of the same loop. Owners are read before they are posted, as they belong to the loop after
		// that.
		l := done[i].Owner.(*publication).producer.session.loop
		all := i == 0
		l.mu.Lock()
		for ; i < len(done); i++ {
			pub := done[i].Owner.(*publication)
			if pub.producer.session.loop != l {
				break
			}
			l.mail.done = append(l.mail.done, pub)
		}
		if all && i == len(done) {
			l.wakeLocked()
			return
		}
		l.mu.Unlock()
	}
	for _, l := range e.n.loops { // each loop is woken once, for all that it has
		l.mu.Lock()
		if len(l.mail.done) > 0 {
			l.wakeLocked()
		} else {
			l.mu.Unlock()
		}
	}
}
