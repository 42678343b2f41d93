package env

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// ErrDraining is the error for the clients of a node that is stopping.
var ErrDraining = &wire.Error{
	Code:    wire.CodeShutdown,
	Bits:    wire.ErrorRetriable,
	Message: "the node is stopping: connect to another node, or again later",
}

// WireError turns an error into the one that the client gets. No other function gives errors their codes.
func (env *Env) WireError(err error) *wire.Error {
	if we, ok := err.(*wire.Error); ok { // a fast path, because floods of refused requests come here
		return we
	}
	if we := ToWire(err); we != nil {
		if sys.OutOfFiles(err) {
			env.Log.Error("out of file descriptors: raise the process's limit of open files", zap.Error(err))
		}
		if full, is := errors.AsType[*memory.FullError](err); is {
			env.CountExhausted(full)
		}
		elsewhere, ok := errors.AsType[*raft.NotLeaderError](err)
		if ok && we.Code == wire.CodeNotLeader && elsewhere.Leader != env.Self {
			we.Leader = env.AddressOf(elsewhere.Leader)
			if we.Leader != "" {
				we.RetryAfter = 0 // the client can go there at once
			}
		}
		return we
	}
	env.Log.Error("internal error answered to a client", zap.Error(err)) // the log has all of it; the client learns no more
	return &wire.Error{Code: wire.CodeInternal, Message: "the node failed; its log says more"}
}

// CountExhausted counts a refusal for lack of memory. A client that only waits for room has not failed.
func (env *Env) CountExhausted(full *memory.FullError) {
	env.Failures.Add(diagnose.Failure{Kind: diagnose.Exhausted, Reason: full.Budget, Words: full.Purpose})
}

// CodeOf is the code of an error, for metrics.
func (env *Env) CodeOf(err error) wire.Code {
	if we := ToWire(err); we != nil {
		return we.Code
	}
	return wire.CodeInternal
}

// ToWire converts an error that clients may see to a *wire.Error with its code. For other errors it returns nil.
func ToWire(err error) *wire.Error {
	var (
		we         *wire.Error
		tooLarge   *wire.TooLargeError
		overloaded *raft.OverloadedError
		full       *memory.FullError
		sequence   *raft.SequenceError
		undecided  *raft.UndecidedError
		offset     *raft.OffsetError
		key        *raft.KeyError
		duplicate  *raft.DuplicateError
		source     *raft.SourceError
		stream     *catalog.StreamError
	)
	const retry, noRetry = true, false
	newError := func(code wire.Code, retriable bool) *wire.Error {
		e := &wire.Error{Code: code, Message: err.Error(), About: AboutOf(err)}
		if retriable {
			e.Bits = wire.ErrorRetriable
		}
		return e
	}
	switch {
	case errors.As(err, &we):
		if about := we.Or(AboutOf(err)); about != we.About {
			we = new(*we) // others may share it
			we.About = about
		}
		return we
	case errors.As(err, &full):
		e := newError(wire.CodeOverloaded, retry)
		e.Value = uint64(full.Limit)
		e.RetryAfter = time.Second
		return e
	case errors.As(err, &tooLarge):
		e := newError(wire.CodeTooLarge, noRetry)
		e.Value = tooLarge.Limit
		return e
	case errors.Is(err, wire.ErrUnsupported):
		return newError(wire.CodeUnsupported, noRetry)
	case errors.Is(err, wire.ErrMalformed):
		return newError(wire.CodeMalformed, noRetry)
	case errors.Is(err, wire.ErrChecksum):
		return newError(wire.CodeBadChecksum, noRetry)
	case errors.Is(err, wire.ErrName):
		return newError(wire.CodeBadName, noRetry)
	case errors.Is(err, auth.ErrDenied):
		return newError(wire.CodeDenied, noRetry)

	case errors.As(err, &overloaded):
		e := newError(wire.CodeOverloaded, retry)
		e.RetryAfter = max(overloaded.RetryAfter, time.Millisecond)
		return e
	case errors.As(err, &sequence):
		e := newError(wire.CodeBadSequence, noRetry)
		if errors.Is(err, raft.ErrSequenceGap) {
			e = newError(wire.CodeSequenceGap, retry)
		}
		e.Value = sequence.Expected
		return e
	case errors.As(err, &undecided):
		e := newError(wire.CodeUndecided, retry)
		e.RetryAfter = undecided.RetryAfter
		return e
	case errors.As(err, &offset):
		return &wire.Error{Code: wire.CodeWrongOffset, Value: uint64(offset.Next),
			Message: fmt.Sprintf("the next offset of the partition is %d, not %d", offset.Next, offset.Expected)}
	case errors.As(err, &key):
		return &wire.Error{Code: wire.CodeKeyChanged, Value: uint64(key.Newest.End), Message: prose.Unprefixed(key, "raft")}
	case errors.As(err, &source):
		return sourceRefusal(source)
	case errors.As(err, &duplicate):
		return newError(wire.CodeDuplicate, noRetry) // the client gets DUPLICATES instead
	case errors.Is(err, raft.ErrRepeatedID):
		return newError(wire.CodeBadBatch, noRetry)
	case errors.Is(err, raft.ErrProducerFenced):
		return newError(wire.CodeProducerFenced, noRetry)
	case errors.Is(err, raft.ErrProducerExpired):
		return newError(wire.CodeProducerExpired, noRetry)
	case errors.Is(err, raft.ErrTooLarge):
		return newError(wire.CodeTooLarge, noRetry)
	case errors.Is(err, context.Canceled): // only the end of the node cancels what a client waits for
		return ErrDraining
	case errors.Is(err, context.DeadlineExceeded):
		e := newError(wire.CodeOverloaded, retry)
		e.RetryAfter = time.Second
		return e
	case errors.Is(err, raft.ErrUnknownOutcome):
		return newError(wire.CodeUnknownOutcome, retry)
	case errors.Is(err, raft.ErrNotLeader):
		e := newError(wire.CodeNotLeader, retry)
		e.RetryAfter = 50 * time.Millisecond
		return e
	case errors.Is(err, raft.ErrClosed), errors.Is(err, raft.ErrFailed):
		return newError(wire.CodeShutdown, retry)

	case sys.OutOfFiles(err):
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Value:      uint64(sys.OpenFileLimit()),
			Detail:     wire.DetailOutOfFiles,
			Message:    "this node is out of file descriptors: raise its limit of open files",
		}

	case errors.Is(err, catalog.ErrUnknownNode):
		return newError(wire.CodeDenied, retry) // the node may have joined a moment ago
	case errors.Is(err, catalog.ErrNodeReplaced):
		e := newError(wire.CodeDenied, noRetry)
		e.Value = DeniedReplaced
		return e
	case errors.Is(err, catalog.ErrNodeRemoved):
		e := newError(wire.CodeDenied, noRetry)
		e.Value = DeniedRemoved
		return e
	case errors.Is(err, catalog.ErrOldCopy):
		e := newError(wire.CodeDenied, noRetry)
		e.Value = DeniedOldCopy
		return e
	case errors.Is(err, catalog.ErrAddressTaken):
		return newError(wire.CodeDenied, noRetry)

	case errors.Is(err, catalog.ErrUnknownStream):
		return newError(wire.CodeUnknownStream, noRetry)
	case errors.Is(err, catalog.ErrStreamExists):
		return newError(wire.CodeStreamExists, noRetry)
	case errors.Is(err, catalog.ErrOverlap):
		return newError(wire.CodeSubjectOverlap, noRetry)
	case errors.Is(err, catalog.ErrUnsupported):
		return newError(wire.CodeUnsupported, noRetry)
	case errors.Is(err, catalog.ErrLimit):
		e := newError(wire.CodeLimit, noRetry)
		if errors.As(err, &stream) {
			e.Value = stream.Limit
		}
		return e
	}
	return nil
}

// BadBatch returns the error for a batch whose records cannot be decoded.
func BadBatch(err error) error {
	return &wire.Error{Code: wire.CodeBadBatch, Message: err.Error() + ": encode the batch again"}
}

// Undecided returns the error for a failed request that changes something. If the change may have been made, or if
// partly says that a part of it was, the error is UNKNOWN_OUTCOME. The client must then not simply repeat the request:
// it would collide with the client's own new stream, or delete another stream of that name.
func (env *Env) Undecided(partly bool, err error) error {
	mayBeDone := partly
	ambiguous := []error{
		context.Canceled, context.DeadlineExceeded, raft.ErrUnknownOutcome, raft.ErrFailed, raft.ErrClosed,
	}
	for _, open := range ambiguous {
		mayBeDone = mayBeDone || errors.Is(err, open)
	}
	if err == nil || !mayBeDone {
		return err
	}
	return &wire.Error{Code: wire.CodeUnknownOutcome, About: AboutOf(err),
		Message: "the change may have been made, or a part of it: look before you repeat it: " + env.WireError(err).Message}
}

// The Value of a DENIED says why a node refuses another one.
const (
	DeniedReplaced = 1 // another node has taken its place
	DeniedRemoved  = 2 // it has left the cluster
	DeniedRevoked  = 3 // its certificate is revoked
	DeniedOldCopy  = 4 // its data directory is an old copy
)

// CatalogMayLag reports whether an error may only mean that this node's catalog lags. Another node may just have
// created the stream, given it more partitions, or issued the producer's id.
func CatalogMayLag(code wire.Code) bool {
	switch code {
	case wire.CodeUnknownStream, wire.CodeUnknownPart, wire.CodeStaleMap, wire.CodeNoDeadLetters, wire.CodeProducerExpired:
		return true
	}
	return false
}

// Retriable returns err as a *wire.Error if it is a retriable one, and otherwise nil.
func Retriable(err error) *wire.Error {
	if we, is := errors.AsType[*wire.Error](err); is && we.Retriable() {
		return we
	}
	return nil
}
