package client

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// recovery collects what the producer must do because the node has refused batches: wait, reconnect, or get a new
// identity. The producer acts on it when nothing is in flight any more, and then sends the batches again.
type recovery struct {
	paused  bool   // send nothing
	expired bool   // the producer needs a new identity
	reopen  bool   // the producer needs a new session
	limited bool   // the stream is at its rate limit, which does not count as a stall (stall.go)
	hint    string // address of the leader, if a node has named it
	delay   time.Duration
	rounds  int // how often batches were sent again since the last ack
}

// throttledAcks is the number of acks for which a producer sends one batch at a time, after it has hit a rate limit.
const throttledAcks = 16

// refused handles an ERROR about one batch.
//
// The node then also refuses the later batches of an idempotent producer (SEQUENCE_GAP), perhaps after ACKs
// of earlier batches. So the producer sends nothing until every batch in flight has its answer. Then it sends
// the remaining batches again, in order. This way it cannot mistake an answer for one to an earlier attempt.
func (p *producer) refused(s *session, e *wire.Error) error {
	p.mu.Lock()
	defer s.cn.sendWaiting()
	defer p.mu.Unlock()
	if p.session != s {
		return nil
	}
	i := p.findLocked(e.Sequence)
	if i < 0 {
		return protocolError("%s about sequence %d, which is not in flight", e.Code, e.Sequence)
	}
	b := p.queue.at(i)
	p.answeredLocked(s, b)
	p.paused = true
	// If the error names the leader, the producer goes there at once, so RetryAfter does not apply.
	if e.Leader == "" {
		p.delay = max(p.delay, e.RetryAfter)
	}
	// The batch is sent again, unless a case below fails it.
	b.resend = true
	b.maybeStored = b.maybeStored && !isSourceVerdict(e)
	code := e.Code
	if code == wire.CodeSubjectMismatch && e.Value == wire.SubjectRemoved { // another stream may have the subject now
		p.c.topology.forget(p.stream.id)
		code = wire.CodeUnknownStream
	}
	switch code {
	case wire.CodeSequenceGap:
		// Normally an earlier batch was refused, and resending fixes the gap. e.Value is the sequence that the node
		// expects.
		if e.Value < p.expected {
			p.expired = true // the node has forgotten what it acknowledged
		}
	case wire.CodeUnknownOutcome:
		b.maybeStored = true
		// Without idempotence, resending could store the batch twice.
		if !p.c.cfg.idempotent {
			p.finishLocked(b, Ack{}, fromWire(e))
			p.removeFinishedLocked()
		}
	case wire.CodeWrongOffset:
		if c := b.conditions; c != nil && e.Value < c.Offset && p.rounds < deposedRounds {
			break // the node may be a deposed leader that lacks the records before this one
		}
		// The node looks at the sequence first, so no earlier attempt has stored the batch.
		b.resend = false
		p.gaps = true
		p.rounds = 0
		p.finishLocked(b, Ack{}, fromWire(e))
		p.removeFinishedLocked()
	case wire.CodeKeyChanged:
		// The node checks the sequence before the condition, so no earlier attempt has stored the batch. KV decides
		// whether to try again.
		b.resend = false
		p.gaps = true
		p.rounds = 0
		p.finishLocked(b, Ack{}, fromWire(e))
		p.removeFinishedLocked()
	case wire.CodeProducerExpired, wire.CodeProducerFenced:
		p.expired = true
	case wire.CodeNotLeader, wire.CodeStaleMap, wire.CodeShutdown, wire.CodeUnknownStream: // the stream may be back by now
		p.reopen = true
		p.hint = cmp.Or(e.Leader, p.hint)
	case wire.CodeInFlight:
		// Too much was in flight. Resending after the pause is enough.
	case wire.CodeOverloaded:
		r := &refusal{message: e.Message, detail: e.Detail, at: time.Now()}
		p.refusal.Store(r)
		if e.Detail == wire.DetailRateLimit {
			p.c.throttle.Store(r)
			p.throttled = throttledAcks
			p.limited = true
		}
		fallthrough
	default:
		waits := e.Retriable() && p.c.shouldRetry(e.Detail)
		corruptedInTransit := e.Code == wire.CodeBadChecksum && p.rounds < 3 // the client's copy is good
		if waits || corruptedInTransit {
			break
		}
		if p.dropRefusedLocked(i, b, e) {
			break
		}
		// The refusal is final, and fails the entire batch.
		b.resend = false
		if e.Code == wire.CodeBadSequence { // the node cannot use these sequences
			p.expired = p.c.cfg.idempotent
		}
		err := fromWire(e)
		if e.Code == wire.CodeDenied {
			p.rounds = 0  // the later batches need not wait
			err.Value = 0 // it is a place in the batch, which the caller does not know
		}
		switch {
		case !p.c.cfg.idempotent:
			// Without idempotence, the node does not check sequences, so the later batches can keep theirs.
		case b.maybeStored: // an earlier attempt may have stored it, so later batches must not use its sequence
			err.Err = ErrUnknownOutcome
			p.expired = true
		default:
			// The partition still expects the sequence of this batch, so all later batches need lower ones.
			p.shiftSequencesLocked(i+1, b.count)
		}
		p.finishLocked(b, Ack{}, err)
		p.removeFinishedLocked()
	}
	p.resendLocked(s)
	p.retireLocked()
	return nil
}

// resendLocked sends all remaining batches again if nothing is in flight any more.
func (p *producer) resendLocked(s *session) {
	if !p.paused || p.inFlight > 0 {
		return
	}
	plan := p.recovery
	p.recovery = recovery{rounds: plan.rounds + 1}
	p.compactLocked()
	// The first resend is immediate. If it brings no ack either, the producer backs off.
	if plan.delay == 0 && plan.rounds > 0 {
		plan.delay = p.c.cfg.backoff(plan.rounds - 1)
	}
	switch {
	case plan.expired:
		p.dropIdentityLocked(nil)
		p.reopenLocked(s, plan.hint, plan.delay)
	case plan.reopen:
		p.reopenLocked(s, plan.hint, plan.delay)
	case plan.delay > 0:
		p.paused = true
		if plan.limited {
			p.endStallLocked()
		} else if p.queue.len() > 0 {
			p.beginStallLocked()
		}
		p.c.spawn(func() {
			if p.c.sleep(p.c.ctx, 0, plan.delay) == nil {
				p.resume(s)
			}
		})
	default:
		p.endStallLocked()
		p.resumeLocked()
	}
}

// resume ends the pause after a backoff, unless the session has changed meanwhile.
func (p *producer) resume(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session != s {
		return
	}
	p.paused = false
	p.resumeLocked()
	s.cn.out.writeNow()
}

func (p *producer) resumeLocked() {
	p.renumberLocked()
	p.sendLocked()
}

// compactLocked removes the finished batches from the queue, and counts all others as not sent.
func (p *producer) compactLocked() {
	p.queue.compact(p.c.batches.put)
	p.sent = 0
	p.inFlight = 0
	p.bytes = 0
	p.announced = announcement{}
	p.sentEnd = p.expected
	p.flushedLocked()
}

// shiftSequencesLocked lowers the sequences of all batches from index i on
// by records, because that many records before them will never be stored.
func (p *producer) shiftSequencesLocked(i int, records uint32) {
	for ; i < p.queue.len(); i++ {
		p.queue.at(i).shift += uint64(records)
	}
	p.next -= uint64(records)
}

// renumberLocked gives the batches after dropped records their new sequences.
// All others keep their sequences and bytes, because they may be stored.
func (p *producer) renumberLocked() {
	for i := range p.queue.len() {
		b := p.queue.at(i)
		b.renumber(b.first - b.shift)
		b.shift = 0
	}
}

// restartSequenceLocked numbers all queued records from first on, for a partition that knows none of them.
func (p *producer) restartSequenceLocked(first uint64) {
	p.expected = first
	p.next = first
	p.sentEnd = first
	p.gaps = false
	for i := range p.queue.len() {
		b := p.queue.at(i)
		b.renumber(p.next)
		b.shift = 0
		p.next += uint64(b.count)
	}
}

// dropIdentityLocked gives up the identity. Batches that may be stored under it fail, because sending
// them under another identity could store them twice. All others will be sent under the next identity.
func (p *producer) dropIdentityLocked(cause *Error) {
	p.c.forgetIdentity(p.identity)
	p.identity = identity{}
	if cause == nil {
		cause = &Error{Code: wire.CodeProducerExpired, Message: "the node forgot this producer before it answered"}
	}
	err := *cause
	err.Err = ErrUnknownOutcome
	for i := range p.queue.len() {
		if b := p.queue.at(i); b.maybeStored && !b.finished {
			p.finishLocked(b, Ack{}, &err)
		}
	}
	p.compactLocked()
	p.restartSequenceLocked(0)
}

// failMaybeStoredLocked fails the batches that were sent and will get no answer, so they may be stored.
func (p *producer) failMaybeStoredLocked(err error) {
	unsure := fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	someFailed := false
	for i := range p.queue.len() {
		b := p.queue.at(i)
		inFlight := i < p.sent && !b.resend && b != p.announced.batch
		inDoubt := b.maybeStored || inFlight
		if inDoubt && !b.finished {
			someFailed = true
			b.buf = nil // an outbox may still use the bytes
			p.finishLocked(b, Ack{}, unsure)
		}
	}
	p.compactLocked()
	if someFailed {
		// The producer does not know which sequence the partition expects now, so it cannot keep its identity.
		p.c.forgetIdentity(p.identity)
		p.identity = identity{}
		p.expected = 0
	}
}

// failLocked fails every record that has no answer.
func (p *producer) failLocked(err error) {
	p.failMaybeStoredLocked(err)
	for i := range p.queue.len() {
		p.finishLocked(p.queue.at(i), Ack{}, err)
	}
	p.compactLocked()
	if p.building() {
		b := p.open
		p.open = nil
		b.count = uint32(p.builder.Count())
		b.buf = nil
		p.finishLocked(b, Ack{}, err)
	}
	p.next = p.expected
	p.gaps = false
	p.flushedLocked()
}
