package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// memberPart is a member's state in one partition: what consumer groups and queues have in common. kind has the rest.
type memberPart struct {
	m      *member
	stream *stream
	number uint32
	start  wire.Start
	kind   partKind

	// Guarded by member.mu.
	session          *memberSession // nil: none at present
	opening          bool
	openBegan        time.Time // when it last began to open a session
	waitingSince     time.Time // since when chooseJoinModeLocked has returned false
	gone             bool      // the partition does not exist any more
	join             wire.Join // how the next CONSUME joins
	leaderCommitted  uint64    // the committed offset, as last reported by a leader
	committedTime    uint64    // all records below leaderCommitted were stored by this time, Unix ms
	consumerID       uint64    // the consumer that leaderCommitted belongs to; see wire.Stored
	sourceGeneration uint64    // see wire.Stored
	afterWaiting     bool      // its last CONSUME named a consumer that was created before any stream matched (waiting.go)

	// unconfirmed is the offset after the last processed record whose commit or ack has got no answer. It counts only
	// while it is above leaderCommitted.
	unconfirmed uint64
}

func (p *memberPart) id() PartitionID { return PartitionID{p.stream.name, p.number} }
func (p *memberPart) String() string  { return p.id().String() }

func (p *memberPart) about() About {
	return About{Stream: p.stream.name, Partition: p.number, HasPartition: true, Consumer: p.m.request.Consumer}
}

// partKind is the behavior in one partition that differs between a consumer group (consumerPart) and a queue (queuePart).
// The caller of each method holds member.mu.
type partKind interface {
	// onJoined runs when the leader has accepted the member.
	onJoined(s *memberSession)
	// onRecords decodes a frame with records. It returns nil if the application does not need them.
	onRecords(s *memberSession, f wire.Frame) (*delivered, error)
	// onOwnership handles OWNERSHIP, with which the node grants or recalls the partition.
	onOwnership(s *memberSession, o wire.Ownership) error
	// onSettled runs when the first count CONSUMED frames of the session are on stable storage.
	onSettled(s *memberSession, count uint64)
	// onRefused runs when the node has refused the CONSUMED with this number.
	onRefused(s *memberSession, number uint64)
	// confirmLoss sends c, which tells the node that the application has learned of deleted records.
	confirmLoss(s *memberSession, c wire.Consumed)
	// onSessionEnd runs when the session has ended. fenced says that the member has lost its place.
	onSessionEnd(s *memberSession, fenced bool)
	// willResend reports whether an unconfirmed commit or ack will be sent again in the next session.
	willResend() bool
	// completeConsume sets the fields of a CONSUME that are specific to the kind.
	completeConsume(q *wire.Consume)
}

// openLocked begins to open a session with the leader.
func (p *memberPart) openLocked(hint string, delay time.Duration) {
	if !p.opening && !p.gone && p.m.err == nil {
		p.openBegan = time.Now()
		p.opening = p.m.c.spawn(func() { p.open(hint, delay) })
	}
}

// open tries to open a session until it succeeds, or fails with an error that a retry cannot cure.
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
		c.cfg.logger.Debug("the leader does not accept the member",
			"consumer", p.m.request.Consumer, "partition", p, "error", err)
	}
}

// failedLocked decides what to do after a session could not be opened, or has ended. If again is true, the caller tries
// again after delay, at the leader's address hint if that is not empty.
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
		// A member that already runs must not end because of one new partition. It keeps trying that partition.
		p.m.c.cfg.logger.Warn("a queue gets no records of a new partition",
			"consumer", p.m.request.Consumer, "partition", p, "error", err)
		return streamPollInterval, "", true
	case e.Code == wire.CodeUndecided && p.m.undecidedMessage == "":
		// Warn only once. Later errors of this kind take the next case.
		p.m.undecidedMessage = e.Message
		p.m.c.cfg.logger.Warn("a member waits to join its consumer", "partition", p, "error", err)
		return e.RetryAfter, "", true
	case e.Detail == wire.DetailReplaced:
		// No other member has this name, so a CONSUME of an earlier connection has arrived late.
		return 0, "", true
	case e.Retriable && p.m.c.shouldRetry(e.Detail), e.Code == wire.CodeNotLeader:
		return e.RetryAfter, hint, true
	}
	p.m.endLocked(fmt.Errorf("consumer %s, partition %s: %w", p.m.request.Consumer, p, err))
	return 0, "", false
}

// goneLocked removes a partition whose stream was deleted. If the stream comes back, the member joins it as a new one.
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
