package client

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// memberSession is the conversation of a member with the leader of one partition.
type memberSession struct {
	p      *memberPart
	cn     *conn
	corr   uint32
	result chan error // the answer to CONSUME; buffered

	// Guarded by member.mu.
	live       bool        // neither side has ended the conversation
	ready      bool        // the node has accepted the member
	paused     bool        // the node knows of a pause
	gotStored  bool        // the leader has sent STORED
	rewinds    int         // unanswered requests to send dropped records again (parkLocked); until then, frames are ignored
	uncredited int64       // processed bytes for which the node has no new credit yet
	sent       uint64      // how many CONSUMED were sent
	answered   uint64      // how many of them the node has confirmed with SETTLED
	frames     uint64      // how many frames with records have arrived
	newest     int64       // when the newest of their records was stored, Unix ms
	end        uint64      // the offset after that record
	polls      uint64      // the number of the last POLL that was sent
	polled     uint64      // the number of the last POLL that was answered
	allowance  *allowance  // the node's part of the member's window
	parked     []delivered // frames of a paused partition; they come before those in member.queue

	// Of a queue, from CLAIMED.
	ticketed   bool   // the next leader takes claims for the records of this session
	generation uint64 // changes when the queue forgets its acks, as in a seek back; 0: unknown
}

// openOn opens a session on a connection: it reserves the first credit, sends CONSUME, and waits for the answer.
func (p *memberPart) openOn(cn *conn) error {
	m := p.m
	own := &allowance{m: m, cn: cn}
	s := &memberSession{p: p, cn: cn, allowance: own, result: make(chan error, 1)}
	m.mu.Lock()
	s.awaitDeclarationLocked()
	if m.err != nil {
		m.mu.Unlock()
		return m.err
	}
	if !p.chooseJoinModeLocked() {
		m.mu.Unlock()
		return errDefinitionUnknown
	}
	cn.mu.Lock()
	limit := cn.welcome.CreditLimit
	own.granted = min(firstCredit, int64(min(limit, 1<<62))-cn.credit)
	var err error
	if own.granted < 1 {
		err = &Error{
			Code: wire.CodeLimit,
			Message: fmt.Sprintf(
				"the other subscriptions use up the %d bytes the node sends ahead on one connection: give them a smaller Window, or use another client",
				limit),
			Value: limit,
		}
	} else {
		s.corr, err = cn.openLocked(s)
	}
	if err == nil {
		cn.credit += own.granted
		cn.calls++ // without the answer, the member would not know whether it still has its place
		if cn.minSession == 0 || m.request.Session < cn.minSession {
			cn.minSession = m.request.Session
		}
	}
	cn.mu.Unlock()
	if err != nil {
		m.mu.Unlock()
		return err
	}
	s.live = true
	p.session = s
	q := p.prepareConsumeLocked(uint64(own.granted))
	cn.out.add(q.AppendTo(nil, s.corr)) // under the lock, so that an UNSUBSCRIBE comes after it
	m.mu.Unlock()
	defer s.addPendingCalls(-1)
	cn.out.writeNow()
	select {
	case err := <-s.result:
		return err
	case <-m.done:
		return m.err
	}
}

// frame implements handler.
func (s *memberSession) frame(cn *conn, f wire.Frame, own *buffer) error {
	m := s.p.m
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case f.Op == wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		return s.errorLocked(&e)
	case f.Op == wire.OpOK && !s.ready:
		s.ready = true
		s.p.join = wire.JoinAgain
		if s.live {
			m.joined = true
			_, at := s.p.stream.placeOf(s.p.number)
			s.p.stream.setLeader(s.p.number, cn.welcome.Node, at.epoch)
			s.joinAllowanceLocked()
			s.p.kind.onJoined(s)
			m.changedLocked()
		}
		s.result <- nil
		return nil
	case !s.ready:
		// Only OK or ERROR may come before the node has accepted the member. Any other frame is a protocol error.
	case f.Op == m.recordsOp():
		s.frames++
		if m.polling > 0 {
			m.changedLocked()
		}
		return s.recordsLocked(f, own)
	case f.Op == wire.OpPoll:
		var poll wire.Poll
		err := poll.Decode(f.Body)
		s.polled = poll.Number
		m.changedLocked()
		return err
	case f.Op == wire.OpOwner:
		var o wire.Ownership
		if err := o.Decode(f.Body); err != nil || !s.live {
			return err
		}
		return s.p.kind.onOwnership(s, o)
	case f.Op == wire.OpSettings && m.request.Config.Kind == wire.KindQueue:
		var settings wire.Settings
		if err := settings.Decode(f.Body); err != nil || !s.live {
			return err
		}
		s.p.kind.(*queuePart).adoptLocked(settings)
		return nil
	case f.Op == wire.OpClaimed && m.request.Config.Kind == wire.KindQueue:
		var claimed wire.Claimed
		if err := claimed.Decode(f.Body); err != nil || !s.live {
			return err
		}
		s.p.kind.(*queuePart).claimedLocked(s, &claimed)
		return nil
	case f.Op == wire.OpStored:
		var stored wire.Stored
		if err := stored.DecodeVersion(f.Body, f.Version); err != nil || !s.live {
			return err
		}
		s.handleStoredLocked(&stored)
		return nil
	case f.Op == wire.OpSettled:
		var settled wire.Settled
		if err := settled.Decode(f.Body); err != nil || !s.live {
			return err
		}
		if settled.Count <= s.answered || settled.Count > s.sent {
			return protocolError("SETTLED %d after %d of %d", settled.Count, s.answered, s.sent)
		}
		s.answered = settled.Count
		if s.answered == s.sent {
			s.addPendingCalls(-1)
		}
		s.p.kind.onSettled(s, settled.Count)
		m.changedLocked()
		return nil
	}
	return protocolError("%s to a member of a consumer", f.Op)
}

// recordsOp returns the op of the frames that bring this member its records.
func (m *member) recordsOp() wire.Op {
	if m.request.Config.Kind == wire.KindPositions {
		return wire.OpRecords
	}
	return wire.OpDeliver
}

// recordsLocked queues a frame with records for the application.
func (s *memberSession) recordsLocked(f wire.Frame, own *buffer) error {
	size := int64(wire.HeaderBytes + len(f.Body))
	if own == nil {
		own = getBuffer(len(f.Body))
		copy(own.b, f.Body)
		f.Body = own.b
	} else {
		s.cn.bufferKept = true
	}
	if !s.live {
		own.free()
		return nil
	}
	d, err := s.p.kind.onRecords(s, f)
	if err != nil || d == nil {
		own.free()
		// The application does not get this frame, so return its credit now.
		s.creditLocked(size)
		return err
	}
	d.cost, err = s.p.m.memory.take(d.runs)
	if err != nil {
		own.free()
		s.p.m.flushLocked()
		s.p.m.endLocked(err)
		return nil
	}
	d.session = s
	d.buf = own
	d.body = f.Body
	d.size = size
	d.arrived = time.Now()
	s.p.m.addLocked(*d)
	return nil
}

// noteRunsLocked notes how far the records of a frame reach. The iteration reports runs that do not decode.
func (s *memberSession) noteRunsLocked(d *delivered) {
	for rest := d.runs; len(rest) > 0; {
		run, more, err := wire.NextRun(rest)
		if err != nil {
			return
		}
		s.newest = max(s.newest, int64(run.Time))
		rest = more
	}
	s.end = max(s.end, d.header.Next)
	s.p.committedTime = max(s.p.committedTime, uint64(s.newest))
}

// consumedLocked sends a CONSUMED: a commit, or the outcome for records of a queue.
func (s *memberSession) consumedLocked(c wire.Consumed) {
	s.addConsumedLocked(c)
	s.cn.out.writeSoon()
}

// addConsumedLocked queues a CONSUMED in the outbox. The caller must start the write.
func (s *memberSession) addConsumedLocked(c wire.Consumed) {
	c.Stream = s.p.stream.id
	c.Partition = s.p.number
	if s.sent == s.answered {
		s.addPendingCalls(1)
	}
	s.sent++
	s.cn.out.add(c.AppendTo(nil, s.corr))
}

// addPendingCalls adds n to the answers that the node owes on the connection. While it owes any, the client gives up
// sooner on a silent node, and keeps a draining connection open.
func (s *memberSession) addPendingCalls(n int) {
	s.cn.mu.Lock()
	s.cn.calls += n
	s.cn.mu.Unlock()
	if n < 0 {
		s.cn.finishDrain()
	}
}

// errorLocked handles an ERROR. It may concern the connection, single records, or the whole session.
func (s *memberSession) errorLocked(e *wire.Error) error {
	err := fromWire(e)
	switch {
	case e.Bits&wire.ErrorEndsConnection != 0:
		return err // lost handles the rest
	case isChangeNotice(e):
		s.p.m.noteChangeLocked(e.Message)
		return nil
	case s.ready && e.Bits&wire.ErrorEndsCorr == 0:
		// The session continues. NOT_HELD refuses one CONSUMED; any other error goes to the application, in order.
		if s.live && e.Code == wire.CodeNotHeld {
			s.p.kind.onRefused(s, e.Value)
		} else if s.live {
			d := delivered{session: s, err: err}
			if e.Code == wire.CodeOffsetRange {
				d.lostBelow = e.Value
			}
			s.p.m.addLocked(d)
		}
		return nil
	}
	// The node has ended the conversation. If it had not accepted the member yet, openOn gets the error and decides.
	if e.Code == wire.CodeNotLeader {
		s.p.stream.clearLeader(s.p.number, s.cn.welcome.Node)
	}
	live := s.live
	if live {
		s.detachLocked(e.Code == wire.CodeFenced)
		s.leaveAllowanceLocked()
	}
	s.cn.end(s.corr)
	why := error(err)
	if e.Leader != "" {
		why = &redirect{error: err, leader: e.Leader}
	}
	if !s.ready {
		s.result <- why
	} else if live {
		if delay, hint, again := s.p.failedLocked(why); again {
			s.p.openLocked(hint, delay)
		}
	}
	return nil
}

func (s *memberSession) lost(_ *conn, err error) {
	s.p.m.mu.Lock()
	defer s.p.m.mu.Unlock()
	live := s.live
	if live {
		s.detachLocked(!s.ready) // the node may have accepted the member, and told it that it has lost its place
		s.leaveAllowanceLocked()
	}
	if !s.ready {
		s.result <- err
	} else if live {
		s.p.openLocked("", 0)
	}
}

// detachLocked removes a session from its partition. The application does not get what has arrived, because the node
// sends it again.
func (s *memberSession) detachLocked(fenced bool) {
	s.live = false
	s.p.session = nil
	if s.sent > s.answered {
		s.addPendingCalls(-1)
	}
	s.dropLocked()
	s.p.kind.onSessionEnd(s, fenced)
	s.p.m.changedLocked()
}

// unsubscribeLocked ends a live session from this side.
func (s *memberSession) unsubscribeLocked(fenced bool) {
	// Before UNSUBSCRIBE: the application must get no more records once the node can give them to another.
	s.detachLocked(fenced)
	s.cn.sendClose(wire.OpUnsub, s.corr)
	s.leaveAllowanceLocked() // after UNSUBSCRIBE: a subscription that takes this credit must reach the node later
}

// restartLocked makes the member join again in this partition.
func (s *memberSession) restartLocked(fenced bool) {
	if s.live {
		s.unsubscribeLocked(fenced)
		s.p.openLocked("", s.p.m.c.cfg.backoff(0))
	}
}

// requeueLocked puts frames that were read before at the front of the queue, and the parked frames after them.
func (s *memberSession) requeueLocked(frames ...delivered) {
	if len(frames)+len(s.parked) == 0 {
		return
	}
	m := s.p.m
	for i := range s.parked {
		s.allowance.parked -= int64(len(s.parked[i].runs))
	}
	m.queue = slices.Concat(frames, s.parked, m.queue)
	s.parked = nil
	// Their credit was returned when they were first read, and the application may still hold their buffers.
	for i := range frames {
		d := &m.queue[i]
		d.buf = nil
		d.size = 0
		d.cost = 0
	}
	m.signalLocked()
}

// dropLocked removes the session's frames.
func (s *memberSession) dropLocked() {
	s.requeueLocked()
	s.dropQueuedLocked()
}

// dropQueuedLocked removes the session's frames from the member's queue, but not its parked ones.
func (s *memberSession) dropQueuedLocked() {
	s.p.m.queue = slices.DeleteFunc(s.p.m.queue, func(d delivered) bool {
		// Errors stay in the queue, because the application must still get them.
		if d.session != s || d.err != nil {
			return false
		}
		d.buf.free()
		d.doneLocked()
		return true
	})
}

// delivered is one frame with records, or an error that came instead.
type delivered struct {
	session    *memberSession
	buf        *buffer
	body       []byte // of the frame, in buf
	header     wire.RecordsHeader
	runs       []byte // in buf
	deliveries uint32 // for a queue: how often the records have been delivered
	anew       spans  // for a queue: acked records that a redrive has reopened; see queuePart.settledAcksLocked
	count      int    // with OnDemand: number of records
	size       int64
	cost       int64 // the bytes that it counts in member.memory
	arrived    time.Time
	err        error
	lostBelow  uint64 // if not 0, err reports deleted records below this offset, and the node waits for a confirmation
}

// doneLocked counts the frame as processed.
func (d *delivered) doneLocked() {
	d.session.p.m.memory.release(d.cost)
	d.session.creditLocked(d.size)
}
