package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/proto/wire"
)

// Code is the number of an error in the protocol. docs/protocol.md lists all codes.
type Code = wire.Code

// About names the stream, partition, subject and consumer of an error, and has a Detail such as wire.DetailDiskFull.
type About = wire.About

// Error is a failure with a code. Either a node sent it, or the client found the fault itself and uses the
// code that the node would have used. To recognise a kind of error, use errors.Is with the variables below.
type Error struct {
	Code       Code
	Message    string        // what happened and what to do, in words
	Retriable  bool          // the same call may succeed later
	RetryAfter time.Duration // how long to wait before trying again; 0: the node did not say
	// Depends on the code: the limit that was exceeded, the log start, or the first offset after a loss.
	Value uint64
	Err   error // the cause, or nil

	// Transient says to wait and repeat the call: the cause passes by itself, as the start of a node does. A full disk
	// and a connection quota are Retriable, but not Transient.
	Transient bool
	About
}

func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Code.String())
	if e.Message != "" {
		b.WriteString(": ")
		b.WriteString(e.Message)
	}
	if e.Err != nil {
		b.WriteString(": ")
		b.WriteString(e.Err.Error())
	}
	return b.String()
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether target is an *Error with the same code.
func (e *Error) Is(target error) bool {
	if target == bearer.ErrLate { // the command-line tool checks for this: a later token may be accepted
		return e.Code == wire.CodeAuth && e.Retriable
	}
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

func sentinel(c Code) error { return &Error{Code: c} }

// The kinds of error that an application may need to tell apart, for errors.Is.
var (
	ErrUnknownStream    = sentinel(wire.CodeUnknownStream)  // no stream captures the subject or has the name
	ErrUnknownPartition = sentinel(wire.CodeUnknownPart)    // the stream has no such partition
	ErrStreamExists     = sentinel(wire.CodeStreamExists)   // CreateStream: the name is taken
	ErrSubjectOverlap   = sentinel(wire.CodeSubjectOverlap) // CreateStream: another stream captures one of the subjects
	ErrBadName          = sentinel(wire.CodeBadName)        // the subject, filter or stream name is not valid
	ErrTooLarge         = sentinel(wire.CodeTooLarge)       // a record or header exceeds a limit; Value is the limit
	// ErrOverloaded: the node has no room at the moment; RetryAfter says when to try again.
	ErrOverloaded   = sentinel(wire.CodeOverloaded)
	ErrLimit        = sentinel(wire.CodeLimit)        // a configured limit is reached; Value is the limit
	ErrAuth         = sentinel(wire.CodeAuth)         // the node does not know the identity of the client
	ErrDenied       = sentinel(wire.CodeDenied)       // the client is not allowed to do this
	ErrWrongCluster = sentinel(wire.CodeWrongCluster) // the node belongs to another cluster
	ErrNotLeader    = sentinel(wire.CodeNotLeader)    // the partition has no leader at the moment
	// ErrOffsetRange: no record has this offset; Value is the log start or the high watermark.
	ErrOffsetRange = sentinel(wire.CodeOffsetRange)
	// ErrDataLoss: records are corrupt in every copy, or lost in a recovery; Value is the first offset after them.
	ErrDataLoss    = sentinel(wire.CodeDataLoss)
	ErrChecksum    = sentinel(wire.CodeBadChecksum) // a batch arrived corrupt
	ErrMalformed   = sentinel(wire.CodeMalformed)   // the bytes do not decode
	ErrUnsupported = sentinel(wire.CodeUnsupported) // the node does not support this
	// ErrProducerExpired: the records were unacknowledged for so long that the node forgot the producer.
	ErrProducerExpired = sentinel(wire.CodeProducerExpired)
	ErrProducerFenced  = sentinel(wire.CodeProducerFenced) // another producer took over the producer id
	ErrConsumerExists  = sentinel(wire.CodeConsumerExists) // the name belongs to a consumer of the other kind
	ErrNoDeadLetters   = sentinel(wire.CodeNoDeadLetters)  // no stream captures the subject of DeadLetter: create one first
	ErrFenced          = sentinel(wire.CodeFenced)         // the consumer was removed
	// ErrNotHeld: another member of the consumer has the records by now, and repeats them.
	ErrNotHeld        = sentinel(wire.CodeNotHeld)
	ErrUnknownOutcome = sentinel(wire.CodeUnknownOutcome) // the record may or may not be stored
	// ErrUnexpectedOffset is the error of PublishAt if the record would get another offset. Value is that offset.
	ErrUnexpectedOffset = sentinel(wire.CodeWrongOffset)
	// ErrNewerRecord is the error of PublishIf if the newest record of the key is another one. Value is the offset
	// after it, or 0 if there is none.
	ErrNewerRecord = sentinel(wire.CodeKeyChanged)
	// ErrSourceFinished: the message is not stored, because the work that its Origin names is finished.
	ErrSourceFinished = sentinel(wire.CodeSourceFinished)
	// ErrSourceConflict: the import has stored another message with the Sequence of this one's Origin.
	ErrSourceConflict = sentinel(wire.CodeSourceConflict)
)

var (
	// ErrClosed is the error of every call after Close, and of calls that Close interrupts.
	ErrClosed = errors.New("tidewire: the client is closed")
	// ErrSubscriptionClosed ends the iteration over a subscription that was closed.
	ErrSubscriptionClosed = errors.New("tidewire: the subscription is closed")
	// ErrOtherRecords is the error of Subscribe or All if a stream was restored from a backup without the records
	// before a saved position. It is also an ErrOffsetRange. To continue, set the Offset of the position to Value, and
	// Seen and SeenTime to 0.
	ErrOtherRecords = errors.New("the stream has other records there than the application had")
	// ErrDisconnected means that the connection was lost before the answer came.
	ErrDisconnected = errors.New("tidewire: the connection was lost")
)

// fromWire converts an error that a node sent into the public type.
func fromWire(e *wire.Error) *Error {
	return &Error{
		Code:       e.Code,
		Message:    e.Message,
		Retriable:  e.Retriable(),
		RetryAfter: e.RetryAfter,
		Value:      e.Value,
		Transient:  e.Transient(),
		About:      e.About,
	}
}

// publicError converts an error of proto/wire into the public type. The error comes from a check by the client, not
// from a node.
func publicError(err error) error {
	var large *wire.TooLargeError
	switch {
	case errors.As(err, &large):
		return &Error{
			Code: wire.CodeTooLarge,
			Message: fmt.Sprintf("%s of %d bytes, limit %d: split it, or store it elsewhere and publish a reference",
				large.What, large.Size, large.Limit),
			Value: large.Limit,
		}
	case errors.Is(err, wire.ErrName):
		return &Error{Code: wire.CodeBadName, Err: err}
	case errors.Is(err, wire.ErrChecksum):
		return &Error{Code: wire.CodeBadChecksum, Err: err}
	case errors.Is(err, wire.ErrMalformed):
		return &Error{Code: wire.CodeMalformed, Err: err}
	}
	return err
}

// unknownOutcome returns the error of a Publish whose ctx ended while the record was in flight.
func (p *producer) unknownOutcome(ctx context.Context) error {
	e := &Error{
		Code:    wire.CodeUnknownOutcome,
		Message: "the call stopped waiting; the record may still be stored",
		Err:     p.c.cause(ctx),
	}
	if r := p.refusal.Load(); r.recent() {
		e.Message += ". The node refuses records at the moment: " + r.message
		e.Detail = r.detail
	}
	return e
}

// Throttled returns an ErrOverloaded if the rate limit of any stream has delayed records of this client in the last
// seconds, and otherwise nil. The error names the stream and its limit. Use it to explain why acks do not come.
func (c *Client) Throttled() error {
	if r := c.throttle.Load(); r.recent() {
		return &Error{Code: wire.CodeOverloaded, Detail: r.detail, Message: r.message, Retriable: true, Transient: true}
	}
	return nil
}

// refusal is an answer in which a node said that it is overloaded.
type refusal struct {
	message string
	detail  wire.Detail
	at      time.Time
}

// maxRefusalAge is how old a refusal may be to explain a missing answer.
const maxRefusalAge = 10 * time.Second

func (r *refusal) recent() bool { return r != nil && time.Since(r.at) < maxRefusalAge }
