package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// memberPart is one partition of a member.
type memberPart struct {
	m      *member
	stream *stream
	number uint32
	start  wire.Start
	kind   partKind

	// Guarded by member.mu.
	session      *memberSession // nil: none at present
	opening      bool
	since        time.Time // when it last began to open a session
	waits        time.Time // since when mayJoinLocked has said no
	gone         bool      // the partition does not exist any more
	join         wire.Join // of the next CONSUME
	floor        uint64    // the committed offset, as a leader has last told it
	valid        uint64    // all records below floor were stored by this time, Unix ms
	consumerID   uint64    // to which floor belongs; see wire.Stored
	afterWaiting bool      // its last CONSUME had the ID from declareWaiting

	// unconfirmed is the offset after the last processed record whose commit or ack has got no answer. It counts only
	// while it is above floor.
	unconfirmed uint64
}

func (p *memberPart) id() PartitionID { return PartitionID{p.stream.name, p.number} }
func (p *memberPart) String() string  { return p.id().String() }

func (p *memberPart) about() About {
	return About{Stream: p.stream.name, Partition: p.number, HasPartition: true, Consumer: p.m.ask.Consumer}
}

// partKind is what a consumer or a queue knows of one partition. All methods are called with the lock of the member.
type partKind interface {
	joined(s *memberSession)                                    // the leader has accepted the member
	records(s *memberSession, f wire.Frame) (*delivered, error) // a frame with records; nothing if the application does not need it
	owner(s *memberSession, o wire.Ownership) error             // the partition comes or goes
	settled(s *memberSession, count uint64)                     // the first count answers of the session are on stable storage
	refused(s *memberSession, number uint64)                    // the node refused an answer
	noted(s *memberSession, c wire.Consumed)                    // sends c, which says that the application knows of lost records
	left(s *memberSession, fenced bool)                         // the session has ended
	resends() bool                                              // it will send the unconfirmed commit again
	ask(q *wire.Consume)                                        // sets what CONSUME needs besides member.ask
}

// openLocked begins to open a session with the leader.
func (p *memberPart) openLocked(hint string, delay time.Duration) {
	if !p.opening && !p.gone && p.m.err == nil {
		p.since = time.Now()
		p.opening = p.m.c.spawn(func() { p.open(hint, delay) })
	}
}

// open tries to open a session until it succeeds, or until it is of no use.
func (p *memberPart) open(hint string, delay time.Duration) {
	c := p.m.c
	for attempt := 0; ; attempt++ {
		if c.prepareAttempt(p.stream, p.number, attempt, hint, delay) != nil {
			return
		}
		cn, err := c.leader(c.ctx, p.stream, p.number, hint)
		if err == nil {
			err = p.openOn(cn)
		}
		p.m.mu.Lock()
		again := false
		if err != nil && c.ctx.Err() == nil && p.m.err == nil {
			delay, hint, again = p.failedLocked(err)
		}
		if !again {
			p.opening = false
			if err == nil && p.session == nil { // it was lost again meanwhile
				p.openLocked("", 0)
			}
			p.m.mu.Unlock()
			return
		}
		p.m.mu.Unlock()
		c.cfg.logger.Debug("the leader does not accept the member", "consumer", p.m.ask.Consumer, "partition", p, "error", err)
	}
}

// failedLocked decides what to do after a session could not be opened, or has ended.
func (p *memberPart) failedLocked(err error) (delay time.Duration, hint string, again bool) {
	var e *Error
	if errors.Is(err, ErrDisconnected) || !errors.As(err, &e) {
		return 0, "", true // no connection
	}
	if r, ok := errors.AsType[*redirect](err); ok {
		hint = r.leader
	}
	switch {
	case e.Code == wire.CodeUnknownStream, e.Code == wire.CodeUnknownPart:
		p.goneLocked(unknownStream("stream %s was deleted", p.stream.name))
		return 0, "", false
	case e.Code == wire.CodeConsumerExists && p.afterWaiting:
		p.m.declareAgainLocked()
		return 0, "", true
	case e.Code == wire.CodeNoDeadLetters && p.m.joined:
		p.m.c.cfg.logger.Warn("a queue gets no records of a new partition", "consumer", p.m.ask.Consumer, "partition", p, "error", err)
		return lookInterval, "", true
	case e.Code == wire.CodeUndecided && p.m.undecided == "":
		p.m.undecided = e.Message
		p.m.c.cfg.logger.Warn("a member waits to join its consumer", "partition", p, "error", err)
		return e.RetryAfter, "", true
	case e.Retriable && p.m.c.outwaits(e.Detail), e.Code == wire.CodeNotLeader:
		return e.RetryAfter, hint, true
	}
	p.m.endLocked(fmt.Errorf("consumer %s, partition %s: %w", p.m.ask.Consumer, p, err))
	return 0, "", false
}

// goneLocked removes a partition whose stream was deleted. If the stream comes back, look finds it.
func (p *memberPart) goneLocked(err error) {
	p.gone = true
	p.dropClaimsLocked()
	delete(p.m.parts, partitionKey{p.stream.id, p.number})
	p.m.changedLocked()
	for key := range p.m.parts {
		if key.stream == p.stream.id {
			return // the last partition reports the error
		}
	}
	p.m.addLocked(delivered{err: err})
}
