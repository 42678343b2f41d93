package inflight

import (
	"context"
	"fmt"
	"sync/atomic"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Call calls RestoreRecords. Several goroutines use it at once.
type Call func(context.Context, *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error)

// attempts is how often a plain call is made while the partition still ends before its records. That can happen
// because another writer can invalidate the call's log entries.
const attempts = 3

// Pipe sends the records of one partition in order, with several calls in flight. The package comment explains
// plain calls and calls that are sent ahead. Only one goroutine may use a Pipe.
type Pipe struct {
	window   *Window
	call     Call
	ctx      context.Context // its cause is the first error
	fail     context.CancelCauseFunc
	end      atomic.Uint64 // the highest end offset that the cluster has confirmed
	reach    uint64        // the partition's end offset once the newest call has succeeded
	lastDone chan struct{} // closed when the newest call and all earlier ones have ended
}

// Open returns a pipe for a partition that is known to end at this offset or later. The caller must close it.
func (w *Window) Open(ctx context.Context, call Call, end uint64) *Pipe {
	p := &Pipe{window: w, call: call, reach: end, lastDone: make(chan struct{})}
	p.ctx, p.fail = context.WithCancelCause(ctx)
	p.end.Store(end)
	close(p.lastDone)
	return p
}

// End returns where the partition ends when the calls in flight have succeeded. It is higher if an answer has shown that
// another writer is further.
func (p *Pipe) End() uint64 { return max(p.reach, p.end.Load()) }

// Send starts a call in the background as soon as the window has room. It takes ownership of r. The caller must
// have sent all earlier records, and only the first request of a pipe may have a StartOffset. reach is the
// partition's end offset after the call.
//
// When the call has succeeded, the pipe calls stored with the partition's end offset, in the order of the calls.
// Send returns the error of an earlier call. After an error, no further call succeeds.
func (p *Pipe) Send(r *adminv1.RestoreRecordsRequest, reach uint64, stored func(end uint64)) error {
	if err := context.Cause(p.ctx); err != nil {
		return err
	}
	previousDone := p.lastDone
	previousEnd := p.reach
	done := make(chan struct{})
	slot, err := p.window.acquire(p.ctx, len(r.Runs), previousDone)
	if err != nil {
		return err
	}
	p.lastDone = done
	p.reach = max(p.reach, reach)
	go func() {
		var got *adminv1.RestoreRecordsResponse
		if slot.ahead {
			// An error is ignored here. If it persists, the plain call in complete reports it.
			got, _ = p.call(p.ctx, &adminv1.RestoreRecordsRequest{
				Id:        r.Id,
				Partition: r.Partition,
				Ahead:     &adminv1.RecordsAhead{AfterOffset: previousEnd, Runs: r.Runs, EndOffset: r.EndOffset},
			})
		}
		// missed pauses sending ahead for the whole window. A call that failed because the pipe has ended does not
		// count.
		missed := slot.ahead && got.GetEndOffset() < reach && p.ctx.Err() == nil
		// A plain call may leave a gap, so it must wait for the previous call. The wait also keeps the calls of stored
		// in order.
		<-previousDone
		got, err := p.complete(r, reach, got)
		if err != nil {
			p.fail(err)
		} else {
			p.end.Store(max(p.end.Load(), got.EndOffset))
			stored(p.end.Load())
		}
		close(done) // before release, which wakes the next call: that one can then be sent as a plain call
		p.window.release(slot, got.GetWindowBytes(), missed)
	}()
	return nil
}

// complete makes plain calls until the partition ends at reach or later. All earlier calls must have ended. got is
// the answer to the call that was sent ahead, or nil.
func (p *Pipe) complete(
	r *adminv1.RestoreRecordsRequest, reach uint64, got *adminv1.RestoreRecordsResponse,
) (*adminv1.RestoreRecordsResponse, error) {
	err := context.Cause(p.ctx) // after a failed call, this one would leave a gap
	for attempt := 0; err == nil && (got == nil || got.EndOffset < reach); attempt++ {
		if attempt == attempts {
			return nil, fmt.Errorf("partition %d has not stored the records below offset %d", r.Partition, reach)
		}
		got, err = p.call(p.ctx, r)
	}
	return got, err
}

// Close waits for the calls in flight, and returns the first error.
func (p *Pipe) Close() error {
	<-p.lastDone
	defer p.fail(nil)
	return context.Cause(p.ctx)
}
