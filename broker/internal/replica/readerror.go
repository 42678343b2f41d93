package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Reason says why records cannot be read.
type Reason uint8

const (
	Damaged Reason = iota + 1 // on this node; another replica has a good copy, or does not answer
	Lost                      // all replicas are damaged, or a recovery has skipped the offsets
	InStore                   // they are in the object store, which fails or has a damaged object
	Deleted                   // by retention or a purge
)

// ReadError says which records cannot be read, and why. It unwraps to ForClient.
type ReadError struct {
	Why        Reason
	Start, End uint64      // the offsets; with InStore the range is empty
	ForClient  *wire.Error // what clients get
}

func (e *ReadError) Error() string { return e.ForClient.Message }

func (e *ReadError) Unwrap() error { return e.ForClient }

// AsReadError returns the ReadError in err. If there is none, it returns the zero value, whose Why is 0.
func AsReadError(err error) ReadError {
	if e, ok := errors.AsType[*ReadError](err); ok {
		return *e
	}
	return ReadError{}
}

// Final reports whether the records will never be readable. A reader that continues at End then misses nothing that it
// could get.
func (e ReadError) Final() bool { return (e.Why == Lost || e.Why == Deleted) && e.End > e.Start }

// ReadError converts the error of a read at an offset to the error for the client, usually a *ReadError. If the records
// are corrupt, it also counts that, schedules a repair, and asks the other replicas for a good copy. So it may block.
func (p *Partition) ReadError(at uint64, err error) error {
	if err == nil {
		return nil
	}
	rs := p.replicas
	wireError := func(code wire.Code, value uint64, format string, args ...any) *wire.Error {
		return &wire.Error{
			Code:    code,
			Value:   value,
			About:   p.About(""),
			Message: p.String() + ": " + fmt.Sprintf(format, args...),
		}
	}
	damage := p.NoteDamage(err)
	object, inObject := errors.AsType[*tier.DamageError](err)
	if damage != nil || inObject {
		rs.Metrics.DamagedForReader()
		rs.Log.Error("a reader found corrupt records",
			zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
	}
	switch {
	case inObject:
		return &ReadError{
			Why:       InStore,
			Start:     at,
			End:       at,
			ForClient: wireError(wire.CodeDataLoss, uint64(object.Chunk.End), "%v", object),
		}
	case damage != nil:
		start := uint64(damage.Start)
		end := uint64(damage.End)
		if at < end {
			start = max(start, at)
		}
		lostEnd := p.lostUpTo(damage, start, end)
		if lostEnd > start || !p.hasCopies() {
			p.noteLoss(start, lostEnd) // before retention can remove the evidence
			return &ReadError{
				Why:   Lost,
				Start: start,
				End:   lostEnd,
				ForClient: wireError(wire.CodeDataLoss, lostEnd,
					"offsets %d to %d are corrupt on disk and no good copy exists", start, lostEnd-1),
			}
		}
		we := wireError(wire.CodeDataLoss, end,
			"offsets %d to %d are corrupt on this node: read them from another replica", start, end-1)
		we.Bits = wire.ErrorRetriable
		return &ReadError{Why: Damaged, Start: start, End: end, ForClient: we}
	case errors.Is(err, tier.ErrNoStore), errors.Is(err, tier.ErrRead), errors.Is(err, objects.ErrRefused),
		errors.Is(err, objects.ErrUnavailable), errors.Is(err, objects.ErrNotFound), errors.Is(err, context.Canceled):
		we := wireError(wire.CodeOverloaded, 0, "%v", err)
		we.Bits = wire.ErrorRetriable
		we.RetryAfter = time.Second
		if !errors.Is(err, context.Canceled) {
			rs.noteFailedRead(we.Message)
		}
		return &ReadError{Why: InStore, Start: at, End: at, ForClient: we}
	case errors.Is(err, storage.ErrOutOfRange):
		return p.DeletedError(at)
	case errors.Is(err, storage.ErrClosed):
		return fmt.Errorf("%w: %w", err, &wire.Error{
			Code:    wire.CodeShutdown,
			Bits:    wire.ErrorRetriable,
			Message: p.String() + " is closed on this node",
		})
	}
	return err
}

// NoteDamage schedules a repair if err reports corruption in the log, and returns that corruption. It returns nil for
// other errors. It does not block.
func (p *Partition) NoteDamage(err error) *storage.CorruptError {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if ok {
		p.replicas.FoundDamage(p, damage)
	}
	return damage
}

// About names the partition in an error, for a client that may see its stream.
func (p *Partition) About(detail wire.Detail) wire.About {
	return wire.About{Stream: p.Stream().Name, Partition: p.Number, HasPartition: true, Detail: detail}
}

// DeletedError is the error for an offset below the start of the log.
func (p *Partition) DeletedError(at uint64) error {
	start := p.Start()
	return &ReadError{
		Why:   Deleted,
		Start: at,
		End:   max(at, start),
		ForClient: &wire.Error{
			Code:    wire.CodeOffsetRange,
			Value:   start,
			About:   p.About(""),
			Message: fmt.Sprintf("%v: the log begins at offset %d: retention has deleted the records before", p, start),
		},
	}
}

// BeyondError is the error for an offset above the high watermark. A replica returns it only after its leader has
// confirmed the watermark.
func (p *Partition) BeyondError(offset, high uint64) error {
	if p.Stream().FromBackup() {
		return &wire.Error{
			Code:  wire.CodeOffsetRange,
			Value: high,
			About: p.About(wire.DetailRestoring),
			Message: fmt.Sprintf(
				"%v is being restored from a backup, which has reached offset %d, and may end before %d", p, high, offset),
		}
	}
	return &wire.Error{
		Code:  wire.CodeOffsetRange,
		Value: high,
		About: p.About(wire.DetailBeyondEnd),
		Message: fmt.Sprintf(
			"%v: offset %d is above the high watermark %d. If the stream was restored from an older copy, continue at %[3]d", p, offset, high),
	}
}
