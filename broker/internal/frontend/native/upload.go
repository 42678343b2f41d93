package native

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/proto/wire"
)

// uploads are the large batches that a client has announced. The node must have memory for a large batch before it
// arrives, because gnet reads whatever a client sends. So the client sends ANNOUNCE, and waits for CONTINUE before it
// sends the PUBLISH. The batches arrive one at a time, each directly in the buffer that becomes its Raft entry.
type uploads struct {
	announced    []*upload  // oldest first; only the first can have memory
	arriving     wire.Frame // its Body has the bytes so far; nil if the node drops them
	missingBytes int        // bytes of that body that have yet to arrive
}

// upload is one announced batch.
type upload struct {
	wire.Announce
	producer   *producer
	memory     *memory.Reservation // until the batch has its answer
	buffer     *engine.LargeBuffer // nil before CONTINUE
	readySince time.Time           // when the client could have begun to send
	consumed   int64               // progress.consumed at that time
}

func (s *session) knowsLarge() bool { return s.features&wire.FeatureLarge != 0 }

// announce serves ANNOUNCE. An error that it returns ends the connection.
func (s *session) announce(f wire.Frame) error {
	var a wire.Announce
	if err := a.Decode(f.Body); err != nil {
		return err
	}
	if p := s.producerOf(f); p != nil && !s.throttle(p, f, a.Sequence, amountOf(a)) {
		p.queueUpload(a, p.checkInFlight(0)) // a large batch does not count in session.inFlight
	}
	return nil
}

// amountOf returns the charge for an announced batch. It counts as one record until the batch has arrived.
func amountOf(a wire.Announce) amount { return amount{records: 1, bytes: int(a.BodyBytes)} }

// queueUpload has a large batch wait for memory. It refuses the batch instead if refusal is not nil, or if the batch
// may not be stored. The caller has charged the quotas.
func (p *producer) queueUpload(a wire.Announce, refusal error) {
	if refusal == nil && p.upload != nil {
		refusal = &wire.Error{Code: wire.CodeState, Message: "ANNOUNCE before the batch of the last one"}
	}
	if err := cmp.Or(refusal, p.mayUpload(a)); err != nil {
		p.session.refund(amountOf(a))
		p.refuseBatch(a.Sequence, int64(a.BodyBytes), err)
		return
	}
	p.unanswered++
	p.upload = &upload{Announce: a, producer: p}
	p.session.announced = append(p.session.announced, p.upload)
	p.session.reserveUpload()
}

func (p *producer) mayUpload(a wire.Announce) error {
	return cmp.Or(p.session.meter.MayStore(), p.Expect(wire.Size{Record: int(a.RecordBytes), Batch: int(a.BodyBytes)}))
}

// reserveUpload asks for the memory of the first upload, unless it has done so.
func (s *session) reserveUpload() {
	if len(s.announced) == 0 || s.announced[0].memory != nil || s.state >= stateClosing {
		return
	}
	u := s.announced[0]
	u.memory = s.server.Memory.LargeIn.Reserve(int(u.BodyBytes), func() {
		go func() {
			// Zeroing a buffer of this size takes milliseconds, which is too long for the loop.
			buffer := engine.NewLargeBuffer(int(u.BodyBytes))
			s.loop.post(func() { s.runRecovering(func(*session) { u.allow(buffer) }) })
		}()
	})
}

// allow checks the batch again after its wait for memory, and sends CONTINUE or a refusal.
func (u *upload) allow(buffer *engine.LargeBuffer) {
	p := u.producer
	s := u.producer.session
	if p.upload != u || s.state >= stateClosing {
		return // the upload was dropped during the wait, or the session is ending
	}
	err := cmp.Or(p.checkOpen(), p.mayUpload(u.Announce))
	if err == nil {
		err = p.PayLarge(int(u.BodyBytes))
	}
	if err != nil {
		p.dropUpload()
		p.refuseBatch(u.Sequence, int64(u.BodyBytes), err)
		return
	}
	u.buffer = buffer
	u.readySince = time.Now()
	u.consumed = s.progress.consumed
	s.out = wire.AppendEmpty(s.output(), wire.OpContinue, p.corr)
}

// takeUpload removes the producer's upload from the session, and lets the next one begin.
func (p *producer) takeUpload() *upload {
	s := p.session
	u := p.upload
	if s.announced[0] == u {
		// Only the first upload can be arriving. If bytes of it are still missing, receive now drops them.
		s.arriving.Body = nil
	}
	p.upload = nil
	p.unanswered--
	s.announced = slices.DeleteFunc(s.announced, func(other *upload) bool { return other == u })
	s.reserveUpload()
	return u
}

// dropUpload gives up the producer's upload, if it has one. The client may still send the batch.
func (p *producer) dropUpload() {
	if p.upload == nil {
		return
	}
	u := p.takeUpload()
	u.memory.Release()
	p.session.refund(amountOf(u.Announce))
	p.RefundLarge()
}

// beginUpload consumes the header of a large PUBLISH that has got its CONTINUE. If the producer has ended meanwhile,
// the body will be dropped. For any other frame, beginUpload consumes nothing.
func (s *session) beginUpload(b []byte) (n int, err error) {
	f, body, err := wire.DecodeHeader(b, wire.DefaultFrameLimit+wire.MaxLargeBatch)
	if err != nil || f.Op != wire.OpPublish {
		return 0, err
	}
	if p, open := s.conversations[f.Corr].(*producer); open {
		if p.upload == nil || p.upload.buffer == nil || body > int(p.upload.BodyBytes) {
			// The client had no CONTINUE for a batch of this size. step decodes it as an ordinary frame, under the
			// ordinary size limit.
			return 0, nil
		}
		f.Body = p.upload.buffer.Bytes()[:0]
	}
	s.arriving = f
	s.missingBytes = body
	return wire.HeaderBytes, nil
}

// receive takes the next bytes of the frame that beginUpload has begun, and serves the frame when it is complete.
func (s *session) receive(b []byte) (n int, err error) {
	n = min(len(b), s.missingBytes)
	if n == 0 {
		return 0, wire.ErrShort
	}
	if s.arriving.Body != nil {
		s.arriving.Body = append(s.arriving.Body, b[:n]...)
	}
	s.missingBytes -= n
	if s.missingBytes > 0 {
		return n, nil
	}
	return n, s.frame(s.arriving)
}

// uploadLate reports whether the client leaves the memory of an upload unused. Other frames may be ahead of the batch.
func (s *session) uploadLate(now time.Time, limit time.Duration) bool {
	if len(s.announced) == 0 || s.announced[0].buffer == nil {
		return false
	}
	u := s.announced[0]
	if s.missingBytes == 0 && s.unsent() > 0 {
		// CONTINUE may still be in the unsent output, so the client's time has not begun.
		u.readySince = now
		u.consumed = s.progress.consumed
	}
	// Other frames count as progress, because the batch may be queued after them. They count only up to the in-flight
	// limit, or a client could hold the memory for ever by sending other frames.
	arrived := min(s.progress.consumed-u.consumed, int64(u.BodyBytes)+s.inFlightLimit())
	age := now.Sub(u.readySince)
	silent := min(now.Sub(s.lastHeard), age)
	return tooSlow(arrived, age, silent, limit, s.server.Memory.LargeIn.Crowded())
}
