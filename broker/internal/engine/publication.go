package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Publication is a batch on its way to the log. A goroutine waits for its result with Wait, unlike for the batches of
// an event loop.
type Publication struct {
	Batch
	done   chan error
	memory *memory.Reservation // of a large batch
}

func newPublication() *Publication { return &Publication{done: make(chan error, 1)} }

// Publish admits encoded batches, and sends copies of them to the replicas, in order and with no other batches between
// them. If one is not admitted, it sends none. With an error, it also returns those that it has sent.
//
// It does not block: a caller with large batches first waits for room in Memory.LargeIn.
func (p *Producer) Publish(w *Workspace, batches [][]byte) ([]*Publication, error) {
	w.mayTakeLong = true
	all := make([]*Publication, len(batches))
	// The stream is read before the first Admit. enqueueLocked compares it with the latest one, and so notices a change
	// during any of the Admits.
	streamAtAdmit := p.part.Stream()
	unsent := 0
	mustCheckRate := false
	for i, encoded := range batches {
		pub := newPublication()
		b, err := wire.ParsePublish(encoded)
		if err == nil {
			err = p.Admit(w, &b, nil, &pub.Batch)
		}
		if err != nil {
			return nil, err
		}
		if pub.Keys != nil && len(batches) > 1 { // the next Admit uses their memory
			pub.Keys = &raft.Keys{Records: slices.Clone(pub.Keys.Records)}
		}
		pub.Owner = pub
		all[i] = pub
		unsent += len(encoded)
		mustCheckRate = mustCheckRate || p.rate.enforced
	}
	p.rate.enforced = mustCheckRate // payRate charges all batches at once
	if p.Kafka && !p.scattered && replica.MayScatter(p.part.Stream()) {
		return nil, ErrNotScattered
	}
	if err := p.payRate(streamAtAdmit, unsent); err != nil {
		return nil, err
	}
	p.admittedIn = streamAtAdmit // of the first batch
	defer Flush(p.part)
	// Several batches need the exclusive lock, to stay together.
	lock := p.part.Appending.RLocker()
	if len(all) > 1 {
		lock = &p.part.Appending
	}
	lock.Lock()
	defer lock.Unlock()
	st := p.part.Stream() // a read-only stream refuses all or none
	for i, pub := range all {
		if size := len(batches[i]); size > wire.MaxBatch {
			pub.memory = p.engine.Memory.LargeIn.Hold(size)
		}
		if err := p.appendLocked(&pub.Batch, batches[i], st); err != nil {
			pub.memory.Release()
			p.chargeRate(-unsent) // refund this batch and those after it
			return all[:i], err
		}
		unsent -= len(batches[i])
	}
	return all, nil
}

// Congested returns how long to wait before a retry, if err refuses a batch only temporarily. For other errors it
// returns 0.
func Congested(err error) time.Duration {
	if overloaded, is := errors.AsType[*raft.OverloadedError](err); is {
		return max(overloaded.RetryAfter, time.Millisecond)
	}
	if undecided, is := errors.AsType[*raft.UndecidedError](err); is {
		return max(undecided.RetryAfter, time.Millisecond)
	}
	wireErr, _ := errors.AsType[*wire.Error](err)
	if wireErr == replica.ErrExpiryNotNoted || Throttled(err) {
		return wireErr.RetryAfter
	}
	return 0
}

// Wait returns nil when a majority has synced the batch. Only then may the caller read its Offset. After an error, the
// batch may be stored or not.
func (pub *Publication) Wait(ctx context.Context) error {
	select {
	case err := <-pub.done:
		return err
	case <-ctx.Done():
	}
	// A result that is ready takes precedence over the end of ctx.
	select {
	case err := <-pub.done:
		return err
	default:
		return ctx.Err()
	}
}

// AnswerOwn passes the results of completed batches to the Publications among them. It returns the other batches, which
// belong to event loops. If there is no Publication, it allocates nothing.
func AnswerOwn(done []*raft.Pending) []*raft.Pending {
	first := 0
	for first < len(done) {
		if _, own := done[first].Owner.(*Publication); own {
			break
		}
		first++
	}
	if first == len(done) {
		return done
	}
	others := append([]*raft.Pending(nil), done[:first]...) // a copy, so that done stays unchanged
	for _, pend := range done[first:] {
		if own, ok := pend.Owner.(*Publication); ok {
			own.memory.Release()
			own.done <- pend.Err
		} else {
			others = append(others, pend)
		}
	}
	return others
}
