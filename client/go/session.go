package client

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// session is the conversation of a producer on one connection, from OPEN on. A producer has at most one current session
// (producer.session). Frames of an earlier session can still arrive, so its handlers first compare the two.
type session struct {
	p      *producer
	cn     *conn
	corr   uint32
	ready  bool       // OPENED arrived; guarded by conn.dispatching
	result chan error // the answer to OPEN; buffered
}

// frame implements handler.
func (s *session) frame(cn *conn, f wire.Frame, _ *buffer) error {
	switch {
	case f.Op == wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		return s.error(&e)
	case f.Op == wire.OpOpened && !s.ready:
		var o wire.Opened
		if err := o.Decode(f.Body); err != nil {
			return err
		}
		s.ready = true
		s.result <- s.p.opened(s, &o)
		return nil
	case f.Op == wire.OpAck && s.ready:
		var a wire.Ack
		if err := a.Decode(f.Body); err != nil {
			return err
		}
		return s.p.acked(s, &a)
	case f.Op == wire.OpContinue && s.ready:
		return cmp.Or(wire.DecodeEmpty(f), s.p.continued(s))
	case f.Op == wire.OpDistance && s.ready:
		var d wire.Distance
		if err := d.Decode(f.Body); err != nil {
			return err
		}
		s.p.setDistance(s, time.Duration(d.Microseconds)*time.Microsecond)
		return nil
	case f.Op == wire.OpDups && s.ready:
		var d wire.Duplicates
		if err := d.Decode(f.Body); err != nil {
			return err
		}
		return s.p.duplicates(s, &d)
	}
	return protocolError("%s to a producer", f.Op)
}

// error handles an ERROR. It may concern the connection, the OPEN, one batch, or the whole session.
func (s *session) error(e *wire.Error) error {
	if e.Code == wire.CodeNotLeader {
		s.p.stream.clearLeader(s.p.partition, s.cn.welcome.Node)
	}
	switch {
	case e.Bits&wire.ErrorEndsConnection != 0:
		// Returning the error closes the connection. If OPEN is still unanswered, openOn needs its result first.
		if !s.ready {
			s.result <- fmt.Errorf("%w: %w", ErrDisconnected, fromWire(e))
			s.ready = true // so that lost does not send another result
		}
		return fromWire(e)
	case !s.ready:
		// The node has refused the OPEN.
		s.cn.end(s.corr)
		s.result <- s.redirected(e)
	case e.Bits&wire.ErrorOneBatch != 0:
		return s.p.refused(s, e)
	default:
		// The node has ended the session, but the connection stays usable.
		s.cn.end(s.corr)
		s.p.ended(s, e)
	}
	return nil
}

// redirected converts e to an error, which is a redirect if e names the leader.
func (s *session) redirected(e *wire.Error) error {
	err := error(fromWire(e))
	if e.Leader != "" {
		err = &redirect{error: err, leader: e.Leader}
	}
	return err
}

func (s *session) lost(_ *conn, err error) {
	if !s.ready {
		s.result <- err
		return
	}
	s.p.lost(s, err)
}

// ignored handles a conversation that the client has ended, until the node ends it too.
type ignored struct{ corr uint32 }

func (i ignored) frame(cn *conn, f wire.Frame, _ *buffer) error {
	switch f.Op {
	case wire.OpOK:
		cn.end(i.corr)
	case wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		if e.Bits&wire.ErrorEndsCorr != 0 {
			cn.end(i.corr)
		}
	}
	return nil
}

func (ignored) lost(*conn, error) {}

// sendClose ends a conversation from this side. op is CLOSE or UNSUBSCRIBE.
func (cn *conn) sendClose(op wire.Op, corr uint32) {
	cn.mu.Lock()
	if _, there := cn.table[corr]; there {
		cn.table[corr] = ignored{corr}
	}
	cn.mu.Unlock()
	cn.out.add(wire.AppendEmpty(nil, op, corr))
	cn.out.writeSoon()
}

// startLocked begins to open a session. It returns false if the client is closed.
func (p *producer) startLocked() bool {
	return p.c.register(p) && p.openSessionLocked("", 0)
}

func (p *producer) openSessionLocked(hint string, delay time.Duration) bool {
	if p.opening {
		return true
	}
	p.opening = p.c.spawn(func() { p.openSession(hint, delay) })
	if p.opening {
		p.beginStallLocked()
	}
	return p.opening
}

// hasRecordsLocked reports whether any record is queued or in the open batch.
func (p *producer) hasRecordsLocked() bool { return p.queue.len() > 0 || p.building() }

// lost handles the loss of the connection of a session.
func (p *producer) lost(s *session, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session != s {
		return
	}
	p.markMaybeStoredLocked(err)
	p.recovery = recovery{rounds: p.rounds}
	p.detachLocked(s)
	if p.hasRecordsLocked() {
		p.openSessionLocked("", 0)
	}
	p.retireLocked()
}

// markMaybeStoredLocked marks the batches in flight, because no answer will say whether
// they are stored. Without idempotence they fail, because they cannot be sent again.
func (p *producer) markMaybeStoredLocked(err error) {
	for i := range p.sent {
		// A batch that is finished or waits to be resent has had its answer. Of an announced batch, only the size was
		// sent.
		if b := p.queue.at(i); !b.finished && !b.resend && b != p.announced.batch {
			b.maybeStored = true
			if !p.c.cfg.idempotent {
				p.finishLocked(b, Ack{}, fmt.Errorf("%w: %w", ErrUnknownOutcome, err))
			}
		}
	}
}

// detachLocked removes the session. The batches keep their sequences.
func (p *producer) detachLocked(s *session) {
	s.cn.unacked.Add(-int64(p.bytes))
	p.session = nil
	p.attached.Store(false)
	p.waitsForRoom = false
	p.compactLocked()
}

// ended handles an ERROR that ends the conversation.
func (p *producer) ended(s *session, e *wire.Error) {
	p.mu.Lock()
	defer s.cn.sendWaiting()
	defer p.mu.Unlock()
	if p.session != s {
		return
	}
	// The outbox may still use the bytes of the batches in flight, and sending them again can change these bytes.
	for i := range p.sent {
		if b := p.queue.at(i); !b.finished && !b.resend {
			b.buf = bytes.Clone(b.buf)
		}
	}
	p.markMaybeStoredLocked(fromWire(e))
	p.recovery = recovery{rounds: p.rounds + 1}
	p.detachLocked(s)
	if delay, hint, ok := p.openFailedLocked(s.redirected(e)); ok && p.hasRecordsLocked() {
		p.openSessionLocked(hint, delay)
	}
}

// reopenLocked replaces a session by a new one. Nothing may be in flight on it.
func (p *producer) reopenLocked(s *session, hint string, delay time.Duration) {
	p.detachLocked(s)
	s.cn.sendClose(wire.OpClose, s.corr)
	if p.hasRecordsLocked() {
		p.openSessionLocked(hint, delay)
	}
}

// openSession opens a session. It tries again until it succeeds, or until openFailedLocked says that it is of no use.
func (p *producer) openSession(hint string, delay time.Duration) {
	for attempt := 0; ; attempt++ {
		if p.c.prepareAttempt(p.stream, p.partition, attempt, hint, delay) != nil {
			return
		}
		cn, err := p.c.leader(p.c.ctx, p.stream, p.partition, hint)
		if err == nil {
			err = p.openOn(cn)
		}
		if err == nil || p.c.ctx.Err() != nil {
			return
		}
		p.c.cfg.logger.Debug("no session with the partition's leader",
			"stream", p.stream.name, "partition", p.partition, "error", err)
		p.mu.Lock()
		again := false
		delay, hint, again = p.openFailedLocked(err)
		if !again {
			p.opening = false
			p.endStallLocked()
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
	}
}

// openOn sends OPEN on a connection, and waits for the answer.
func (p *producer) openOn(cn *conn) error {
	s := &session{p: p, cn: cn, result: make(chan error, 1)}
	p.mu.Lock()
	id := p.identity
	p.mu.Unlock()
	if id.id == 0 {
		id = p.c.sharedIdentity()
	}
	mapVersion, _ := p.stream.placeOf(p.partition)
	o := wire.Open{
		Stream:     p.stream.id,
		Partition:  p.partition,
		MapVersion: mapVersion,
		Idempotent: p.c.cfg.idempotent,
		Producer:   id.id,
		Epoch:      id.epoch,
	}
	cn.mu.Lock()
	corr, err := cn.openLocked(s)
	s.corr = corr // under the lock, before the reader goroutine can find s
	cn.mu.Unlock()
	if err != nil {
		return err
	}
	cn.opening.Add(1)
	defer cn.opening.Add(-1)
	cn.out.add(o.AppendTo(nil, corr))
	cn.out.writeNow()
	return <-s.result // always comes, from an answer or from lost
}

// errDeposed is the result of an OPENED from a node that led the partition before the node that sent the last
// ack. The old leader does not know yet that it was replaced, and does not know what was acknowledged since.
var errDeposed = &Error{
	Code:      wire.CodeNotLeader,
	Retriable: true,
	Transient: true,
	Message:   "the node led the partition in the past",
}

var errExpired = &Error{Code: wire.CodeProducerExpired, Message: "the node does not remember what this producer published"}

// opened starts to use a session, and sends everything that is not acknowledged.
func (p *producer) opened(s *session, o *wire.Opened) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed != nil {
		return ErrClosed
	}
	if p.stream.deleted.Load() { // if the stream is back, another producer with the same identity publishes to it
		s.cn.sendClose(wire.OpClose, s.corr)
		return errStreamGone
	}
	// A restored stream has the same id, and counts its epochs anew.
	if created := p.stream.created.Load(); created != p.created {
		p.created = created
		p.epoch = 0
	}
	if _, at := p.stream.placeOf(p.partition); o.LeaderEpoch < p.epoch && len(at.replicas) > 1 {
		// This node leads in an older epoch than that of the last ack; see errDeposed.
		s.cn.sendClose(wire.OpClose, s.corr)
		p.stream.clearLeader(p.partition, s.cn.welcome.Node)
		return errDeposed
	}
	p.stream.setLeader(p.partition, s.cn.welcome.Node, o.LeaderEpoch)
	if p.c.cfg.idempotent {
		got := identity{id: o.Producer, epoch: o.Epoch}
		if p.identity.id == got.id && got.id != 0 {
			// The node knows this producer. It must expect a sequence between the last ack and the next record. Any
			// other sequence means that the two disagree on what is stored, so the producer needs a new identity.
			if o.NextSequence < p.expected || o.NextSequence > p.next {
				s.cn.sendClose(wire.OpClose, s.corr)
				return errExpired
			}
		} else {
			// The identity is new to this producer, so no queued batch is stored under it, and all can be renumbered.
			p.restartSequenceLocked(o.NextSequence)
			p.c.shareIdentity(got)
		}
		p.identity = got
	}
	p.session = s
	p.attached.Store(true)
	// The measured latencies were those of the previous session, which may have had another leader.
	p.pipeline.replication = 0
	p.pipeline.latency = 0
	p.opening = false
	p.endStallLocked()
	p.recovery = recovery{rounds: p.rounds}
	p.compactLocked()
	p.resumeLocked()
	return nil
}

// openFailedLocked decides what to do after a session could not be opened, or has ended.
// If again is true, the producer must try again after delay, at the address hint if there
// is one. Otherwise the queued records have failed or are moving to another stream.
func (p *producer) openFailedLocked(err error) (delay time.Duration, hint string, again bool) {
	if p.closed != nil {
		return 0, "", false
	}
	if p.stream.deleted.Load() {
		p.streamGoneLocked(unknownStream("stream %s was deleted", p.stream.name))
		return 0, "", false
	}
	var e *Error
	if errors.Is(err, ErrDisconnected) || !errors.As(err, &e) {
		return 0, "", true // no connection
	}
	if r, ok := errors.AsType[*redirect](err); ok {
		hint = r.leader
	}
	why := fmt.Errorf("stream %s, partition %d: %w", p.stream.name, p.partition, err)
	switch e.Code {
	case wire.CodeNotLeader, wire.CodeStaleMap:
		if hint != "" {
			return 0, hint, true
		}
		return e.RetryAfter, "", true
	case wire.CodeProducerExpired, wire.CodeProducerFenced:
		p.dropIdentityLocked(e)
		return 0, "", true
	case wire.CodeUnknownStream:
		p.c.topology.forget(p.stream.id)
		p.streamGoneLocked(why)
	default:
		if e.Retriable {
			return e.RetryAfter, "", true
		}
		p.failLocked(why)
	}
	return 0, "", false
}

// retire ends a producer whose stream was deleted, at once or after its last
// answer. The returned channel is closed when the producer has no records left.
func (p *producer) retire() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drained = make(chan struct{})
	if p.closed != nil && p.queue.len() == 0 {
		close(p.drained)
	}
	p.retireLocked()
	return p.drained
}

// retireLocked ends the producer if its stream was deleted and it has no records left.
func (p *producer) retireLocked() {
	busy := p.opening || p.hasRecordsLocked()
	if !p.stream.deleted.Load() || p.closed != nil || busy {
		return
	}
	if s := p.session; s != nil {
		p.detachLocked(s)
		s.cn.sendClose(wire.OpClose, s.corr)
	}
	p.streamGoneLocked(errStreamGone)
}

// register adds a producer to those that Flush and Close handle. It returns false if the client is closed.
func (c *Client) register(p *producer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.producers == nil {
		return false
	}
	c.producers[p] = struct{}{}
	return true
}

func (c *Client) sharedIdentity() identity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.producer
}

func (c *Client) shareIdentity(id identity) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.producer.id == 0 {
		c.producer = id
	}
}

func (c *Client) forgetIdentity(id identity) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.producer == id {
		c.producer = identity{}
	}
}
