package native

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// producer is the conversation that an OPEN frame binds to a partition. Only its session's loop touches it.
type producer struct {
	session *session
	corr    uint32
	*engine.Producer

	closing         bool    // CLOSE came: OK follows the last answer
	unanswered      int     // batches not yet answered
	queueOverflowed bool    // a throttled batch had no room to wait, so later ones are refused too; see session.throttle
	upload          *upload // nil: no batch is announced
	ack             wire.Ack
	ackPending      bool // ack holds a range that is not written yet

	distance time.Duration // the value in the last DISTANCE frame
}

// publication is one batch on its way to the log. It belongs to Raft from Enqueue until Raft calls
// committed, then to the loop.
type publication struct {
	engine.Batch
	producer *producer
	bytes    int64
	memory   *memory.Reservation // of a large batch, which does not count in session.inFlight
	span     *telemetry.Span     // nil: not traced
}

// doneRecovering calls done. A panic in it ends the producer's session, and no other.
func (p *producer) doneRecovering(pub *publication) {
	defer p.session.recoverPanic()
	p.done(pub)
}

// done answers the batch. It runs on the loop. Ranges that continue each other are gathered in one ACK. It is written
// when the round ends, or when the next range does not continue it.
func (p *producer) done(pub *publication) {
	s := p.session
	pub.memory.Release()
	if pub.memory == nil {
		s.inFlight -= pub.bytes
	}
	p.unanswered--
	p.count(pub)
	if pub.Err != nil {
		s.refund(amount{records: int(pub.Count), bytes: int(pub.bytes)})
	}
	if s.state != stateClosed && s.conversations[p.corr] == conversation(p) {
		if pub.Err != nil {
			// The pending ACK is for earlier batches, so it must precede the error.
			p.flushAck()
			p.refuse(pub.Sequence, pub.Err)
		} else {
			p.addAck(pub)
		}
	}
	*pub = publication{}
	s.server.publications.Put(pub)
	if p.closing && p.unanswered == 0 {
		p.finish()
	}
}

// count adds the batch to the metrics, and ends its span.
func (p *producer) count(pub *publication) {
	code := wire.Code(0)
	if pub.Err == nil {
		p.session.loop.count.Acknowledged(pub.Count, pub.bytes)
	} else if !engine.Throttled(pub.Err) {
		code = p.session.server.CodeOf(pub.Err)
		p.session.loop.count.RefusedBatch(code, pub.bytes)
	}
	pub.span.Published(code, uint64(pub.Offset))
}

// addAck adds a stored batch to the pending ACK if it continues that range. Otherwise it begins a new ACK.
func (p *producer) addAck(pub *publication) {
	p.session.hadAck = true
	a := &p.ack
	continuesRange := a.Sequence+a.Count == pub.Sequence && a.Offset+a.Count == uint64(pub.Offset)
	sameQuorum := a.Epoch == uint64(pub.Term) && a.Quorum == pub.Quorum && a.Voters == pub.Voters
	if p.ackPending && continuesRange && sameQuorum {
		a.Count += uint64(pub.Count)
		return
	}
	p.flushAck()
	*a = wire.Ack{
		Quorum:   pub.Quorum,
		Voters:   pub.Voters,
		Sequence: pub.Sequence,
		Count:    uint64(pub.Count),
		Offset:   uint64(pub.Offset),
		Epoch:    uint64(pub.Term),
	}
	p.ackPending = true
	p.session.pendingAcks = append(p.session.pendingAcks, p)
	p.session.scheduleFlush()
}

// flushAck writes the gathered ACK, if there is one.
func (p *producer) flushAck() {
	if p.ackPending {
		p.ackPending = false
		p.sendDistance()
		p.session.out = p.ack.AppendTo(p.session.output(), p.corr)
	}
}

// refuse answers the batch that begins at sequence with an error. The producer stays open.
func (p *producer) refuse(sequence uint64, err error) {
	if answer, isDuplicate := p.Duplicates(err); isDuplicate {
		answer.Sequence = sequence
		p.session.out = answer.AppendTo(p.session.output(), p.corr)
		return
	}
	s := p.session
	we := *s.server.WireErrorFor(s.side, err)
	we.About = we.Or(p.Partition().About(""))
	s.countRefusal(we.Code.String(), we.Message, we.About)
	if we.Code == wire.CodeWrongOffset || we.Code == wire.CodeKeyChanged { // all front ends send their conditions this way
		p.CountUnstored(diagnose.Conflict, 1)
	}
	if s.gateway && we.Code == wire.CodeOverloaded && !we.Transient() {
		we.Bits &^= wire.ErrorRetriable // a gateway would try again for ever, and its client would get no answer
	}
	if one, ok := errors.AsType[*engine.RecordError](err); ok && we.Code == wire.CodeDenied {
		we.Value = uint64(one.Index + 1) // which record of the batch was denied, counted from 1
	}
	we.Bits |= wire.ErrorOneBatch
	we.Sequence = sequence
	s.out = we.AppendFor(s.output(), p.corr, s.features)
}

// end implements conversation.
func (p *producer) end() {
	p.dropUpload()
	p.session.loop.count.Producers.Add(-1)
	if p.session.lastProducer == p {
		p.session.lastProducer = nil
	}
}

// close serves CLOSE. OK follows the answers to the batches in flight.
func (p *producer) close() {
	p.closing = true
	if u := p.upload; u != nil {
		p.dropUpload()
		p.refuseBatch(u.Sequence, int64(u.BodyBytes), p.checkOpen())
	}
	if p.unanswered == 0 {
		p.finish()
	}
}

// finish ends the conversation after CLOSE, and sends its OK.
func (p *producer) finish() {
	s := p.session
	if s.conversations[p.corr] != conversation(p) {
		return
	}
	p.flushAck()
	s.finish(p.corr)
	s.out = wire.AppendEmpty(s.output(), wire.OpOK, p.corr)
}

// producerOf returns the producer that a frame is for. If there is none, it tells the client. The connection continues: a
// client may send batches before it has read that its OPEN was refused.
func (s *session) producerOf(f wire.Frame) *producer {
	if s.lastProducer == nil || s.lastCorr != f.Corr {
		p, ok := s.conversations[f.Corr].(*producer)
		if !ok {
			s.refuseMisplaced(f.Corr, &wire.Error{
				Code:    wire.CodeState,
				Bits:    wire.ErrorEndsCorr,
				Message: fmt.Sprintf("%s on Corr %d: no producer is open there", f.Op, f.Corr),
			})
			return nil
		}
		s.lastProducer = p
		s.lastCorr = f.Corr
	}
	return s.lastProducer
}

// publish serves PUBLISH. An error that it returns ends the connection. An error that concerns only this batch is
// answered on the producer.
func (s *session) publish(f wire.Frame) error {
	p := s.producerOf(f)
	if p == nil {
		return nil
	}
	b, conditions, err := parsePublish(f)
	uploaded := s.arriving.Body != nil
	if err == nil && b.Large() && !uploaded {
		err = &wire.TooLargeError{What: "batch", Size: uint64(len(b.Bytes)), Limit: wire.MaxBatch}
	}
	if err != nil {
		return err
	}
	s.client.Published(int(b.Count), len(f.Body))
	s.sendRates(ifChanged)
	if size := int64(len(f.Body)); uploaded {
		// The batch has passed the throttle and the in-flight limits at its ANNOUNCE.
		u := p.takeUpload()
		// Its ANNOUNCE was charged as one record of the announced size, so charge only the difference.
		s.meter.Charge(quota.Store, int(b.Count)-1, len(f.Body)-int(u.BodyBytes))
		p.store(&b, conditions, size, u, p.checkOpen())
		// The refund does nothing if the batch was appended to the log.
		p.RefundLarge()
	} else if !s.throttle(p, f, b.Sequence, amount{records: int(b.Count), bytes: len(f.Body)}) {
		p.store(&b, conditions, size, nil, p.checkInFlight(size))
	}
	return nil
}

// refuseBatch answers a batch that does not get to the log.
func (p *producer) refuseBatch(sequence uint64, size int64, err error) {
	p.session.costly = true
	if !engine.Throttled(err) {
		p.session.loop.count.RefusedBatch(p.session.server.CodeOf(err), size)
	}
	p.flushAck() // the answers keep the order of the sequences
	p.refuse(sequence, err)
}

// store appends a batch to the log. It refuses the batch instead if refusal is not nil, or if the engine does not admit
// it. The caller has charged the quotas. u is the upload of a large batch, or nil.
func (p *producer) store(b *wire.Batch, conditions *wire.Conditions, size int64, u *upload, refusal error) {
	s := p.session
	pub := s.server.publications.Get().(*publication)
	if refusal == nil {
		refusal = p.admit(b, conditions, &pub.Batch)
	}
	if u != nil {
		pub.memory = u.memory
		pub.Buffer = u.buffer
	}
	if refusal != nil {
		pub.memory.Release()
		*pub = publication{}
		s.server.publications.Put(pub)
		s.refund(amount{records: int(b.Count), bytes: int(size)})
		p.refuseBatch(b.Sequence, size, refusal)
		return
	}
	s.costly = b.Compressed() || b.Mixed() || conditions != nil
	pub.Owner = pub
	pub.producer = p
	pub.bytes = size
	if s.server.Tracer.Sample() {
		pub.span = s.server.Tracer.Publish(p.Partition().Stream().Name, p.Partition().Number, b.Count, len(b.Bytes))
		pub.Times = &pub.span.Times
	}
	if u == nil {
		s.inFlight += pub.bytes
	}
	p.unanswered++
	s.loop.inSharedCode = true
	err := p.Append(&pub.Batch, b.Bytes)
	s.loop.inSharedCode = false
	if err != nil {
		// Raft has not taken the batch and will not report on it, so it is answered here.
		pub.Err = err
		p.done(pub)
		return
	}
	s.loop.noteEnqueued(p.Partition())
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

// checkOpen returns an error if the producer or its connection is about to end.
func (p *producer) checkOpen() error {
	switch {
	case p.closing:
		return &wire.Error{Code: wire.CodeState, Message: "PUBLISH after CLOSE"}
	case p.session.state == stateDraining:
		return env.ErrDraining
	}
	return nil
}

// checkInFlight returns an error unless the producer is open and one more batch of this size fits the in-flight limits.
func (p *producer) checkInFlight(size int64) error {
	s := p.session
	switch err := p.checkOpen(); {
	case err != nil:
		return err
	case p.unanswered >= wire.MaxInFlightBatches:
		return &wire.Error{
			Code:  wire.CodeInFlight,
			Bits:  wire.ErrorRetriable,
			Value: wire.MaxInFlightBatches,
			Message: fmt.Sprintf("%d batches of this producer in flight, limit %d: wait for an ACK", p.unanswered,
				wire.MaxInFlightBatches),
		}
	case s.inFlight+size > s.inFlightLimit():
		return &wire.Error{
			Code:  wire.CodeInFlight,
			Bits:  wire.ErrorRetriable,
			Value: uint64(s.inFlightLimit()),
			Message: fmt.Sprintf("%d bytes of batches in flight on this connection, limit %d: wait for an ACK",
				s.inFlight, s.inFlightLimit()),
		}
	}
	return nil
}

// admit has the engine decide whether the batch may be stored.
func (p *producer) admit(b *wire.Batch, conditions *wire.Conditions, into *engine.Batch) error {
	s := p.session
	if err := s.meter.MayStore(); err != nil {
		return err
	}
	return p.Admit(&s.loop.workspace, b, conditions, into)
}

// open serves OPEN.
func (s *session) open(corr uint32, o *wire.Open) error {
	opened, err := s.caller.Open(o)
	if err != nil {
		return err
	}
	opened.StreamIDs = s.forNATS
	p := &producer{session: s, corr: corr, Producer: opened}
	if !o.Idempotent || o.Producer != 0 {
		return s.confirmOpen(p)
	}
	// A new idempotent producer needs an ID first. Getting one may block, so it runs off the loop.
	return s.runOffLoop(corr, p.Mint, func() {
		if err := s.confirmOpen(p); err != nil {
			s.refuseRequest(corr, err)
		}
	})
}

// confirmOpen answers OPEN.
func (s *session) confirmOpen(p *producer) error {
	if part := p.Partition(); part.Gone.Load() {
		// The partition has just closed. session.forget may have run already, and would never release this producer.
		return s.server.replicas.GoneError(part)
	}
	if err := s.addConversation(p.corr, p); err != nil {
		return err
	}
	s.loop.count.Producers.Add(1)
	s.client.Note(roster.Use{Kind: roster.Publish, Stream: p.Partition().Stream().Name})
	a := p.Opened()
	s.out = a.AppendTo(s.output(), p.corr)
	return nil
}
