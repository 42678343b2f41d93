package native

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// producer is a Corr that OPEN bound to a partition. Only its session's loop touches it.
type producer struct {
	session *session
	corr    uint32
	part    *replica.Partition
	id      uint64 // 0: not idempotent
	epoch   uint16

	opened  bool
	closing bool // CLOSE came: OK follows the last answer
	waiting int  // batches not yet answered
	ack     wire.Ack
	gather  bool // ack holds a range that is not written yet

	subject       []byte          // the last subject that was found to be captured and allowed
	subjectStream *cluster.Stream // the stream as it was then
	subjectRules  *access.Rules   // the rules as they were then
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
	s.server.publications.Put(pub)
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
		code = p.session.server.CodeOf(pub.Err)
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
	we := *p.session.server.WireError(err)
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
		code := s.server.CodeOf(err)
		s.costly = true
		s.loop.count.RefusedBatch(code, int64(len(f.Body)))
		p.flushAck() // the answers keep the order of the sequences
		p.refuse(b.Sequence, err)
		return nil
	}
	s.costly = s.costly || conditions != nil
	pub := s.server.publications.Get().(*publication)
	*pub = publication{Pending: raft.Pending{Producer: p.id, Epoch: p.epoch, Sequence: b.Sequence, Count: b.Count, If: conditions, Keys: keys},
		producer: p, bytes: int64(len(f.Body))}
	pub.Owner = pub
	if s.server.Tracer.Sample() {
		pub.span = s.server.Tracer.Publish(p.part.Stream().Name, p.part.Number, b.Count, len(b.Bytes))
		pub.Times = &pub.span.Times
	}
	s.inFlight += pub.bytes
	p.waiting++
	s.loop.shared = true
	err = p.part.Raft.Enqueue(&pub.Pending, b.Bytes)
	s.loop.shared = false
	if err != nil {
		if conditions != nil && conditions.Key != 0 && errors.Is(err, raft.ErrUndecided) {
			s.server.replicas.LearnKeys(p.part)
		}
		pub.Err = err
		p.done(pub)
		return nil
	}
	s.server.disk.Space.CountWrite(pub.bytes) // after Enqueue has counted the batch in the budget: so no look at the disk misses it in both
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
		return nil, base.ErrDraining
	case p.part.Gone.Load():
		return nil, s.server.replicas.GoneError(p.part)
	case s.server.disk.Space.Full.Load():
		if err := p.part.CheckLeads(); err != nil { // this node has handed the leadership over, and the client must follow it
			return nil, err
		}
		return nil, s.server.disk.Space.Refusal()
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
		return nil, base.BadBatch(err)
	}
	if err := b.Check(raw); err != nil {
		return nil, base.BadBatch(err)
	}
	if b.Mixed() {
		if err := p.allowAll(b.Iterate(raw)); err != nil {
			return nil, err
		}
	}
	if b.Headers() && !p.part.Erasures.Expire.Load() && wire.MayExpire(raw) {
		if err := p.part.ExpectExpiry(); err != nil {
			return nil, err
		}
	}
	if conditions != nil {
		if conditions.IDs = s.loop.subjectIDs(b, raw, conditions.IDs, s.forNATS); len(conditions.IDs) > 0 {
			if err := s.server.AllRead(cluster.FormatIDs); err != nil {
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
	filters, matches, remember := len(p.part.Stream().Subjects)+p.session.caller.Filters(), 0, mixedSubjects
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
	st, rules := p.part.Stream(), p.session.server.guard.Rules()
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

// keysOf returns what conditions on keys need to know of a batch; nil if nobody uses them in this partition. raw has the records of b. The
// result is valid until the next call.
func (p *producer) keysOf(b *wire.Batch, raw []byte, c *wire.Conditions) (*raft.Keys, error) {
	conditional, l := c != nil && c.Key != 0, p.session.loop
	switch {
	case conditional && p.part.Latest == nil:
		return nil, &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q keeps all records: only a stream that keeps the newest "+
			"records of each key can compare them", p.part.Stream().Name)}
	case !conditional && (p.part.Latest == nil || !p.part.Raft.TracksKeys()):
		return nil, nil
	}
	l.keys = raft.Keys{Records: l.keys.Records[:0]}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		subject := b.Subject
		if b.Mixed() {
			subject = rec.Subject
		}
		l.keys.Records = append(l.keys.Records, raft.Key{Hash: replica.HashOfKey(rec.Key, subject), Deletes: latest.Deletes(&rec)})
		if !conditional {
			continue
		}
		var known bool
		if l.keys.Stored, l.keys.Known, known = p.part.Latest.Newest(rec.Key, subject); !known {
			p.session.server.replicas.LearnKeys(p.part)
			return nil, &raft.UndecidedError{RetryAfter: parkRetry}
		}
		if p.part.Raft.HighWatermark() > l.keys.Known+replica.FarBehind {
			p.session.server.replicas.LearnKeys(p.part)
		}
	}
	return &l.keys, nil
}

// open serves OPEN.
func (s *session) open(corr uint32, o *wire.Open) error {
	if err := s.mayKnow(o.Stream); err != nil {
		return err
	}
	part, err := s.server.replicas.Find(o.Stream, o.Partition)
	if err != nil {
		return err
	}
	st := part.Stream()
	if now := s.server.Catalog.State().Streams[o.Stream]; now != nil { // part takes over an update a moment later
		st = now
	}
	if st.Restoring {
		return replica.RestoringError(st)
	}
	if v := st.MapVersion; o.MapVersion != v {
		return &wire.Error{Code: wire.CodeStaleMap, Bits: wire.ErrorRetriable, Value: v,
			Message: fmt.Sprintf("map version %d of stream %q is out of date, the current one is %d: ask METADATA again", o.MapVersion, st.Name, v)}
	}
	if err := part.CheckLeads(); err != nil {
		return err
	}
	if o.Producer != 0 && !s.server.Catalog.Minted(o.Producer) {
		return &wire.Error{Code: wire.CodeProducerExpired,
			Message: fmt.Sprintf("this cluster has not given out the producer id %d: open with producer 0 to get one", o.Producer)}
	}
	if epoch, _, known := part.Raft.NextSequence(o.Producer); known && o.Epoch < epoch {
		return &wire.Error{Code: wire.CodeProducerFenced,
			Message: fmt.Sprintf("producer %d has epoch %d here: another program has taken over from epoch %d", o.Producer, epoch, o.Epoch)}
	}
	p := &producer{session: s, corr: corr, part: part, id: o.Producer, epoch: o.Epoch}
	if !o.Idempotent || o.Producer != 0 {
		if err := s.converse(corr, p); err != nil {
			return err
		}
		s.opened(p)
		return nil
	}
	return s.later(corr, func(ctx context.Context) (err error) {
		p.id, err = s.server.Catalog.MintProducer(ctx)
		return err
	}, func() {
		if part.Gone.Load() { // since a moment ago, and session.forget has not seen this producer
			s.refuseRequest(corr, s.server.replicas.GoneError(part))
			return
		}
		if err := s.converse(corr, p); err != nil {
			s.refuseRequest(corr, err)
			return
		}
		s.opened(p)
	})
}

// opened answers OPEN.
func (s *session) opened(p *producer) {
	p.opened = true
	s.loop.count.Producers.Add(1)
	a := wire.Opened{Producer: p.id, Epoch: p.epoch, LeaderEpoch: uint64(p.part.Raft.Group().Term())}
	if epoch, next, known := p.part.Raft.NextSequence(p.id); known && p.id != 0 && epoch == p.epoch {
		a.NextSequence = next
	}
	s.out = a.AppendTo(s.output(), p.corr)
}
