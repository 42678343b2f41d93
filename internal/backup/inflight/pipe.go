package inflight

import (
	"context"
	"fmt"
	"sync/atomic"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Call calls RestoreRecords. Several goroutines use it at once.
type Call func(context.Context, *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error)

// attempts is how often a plain call is made while it stores too little. Another writer can make its entries void.
const attempts = 3

// Pipe sends the records of one partition in order. One goroutine uses it.
type Pipe struct {
	window *Window
	call   Call
	ctx    context.Context // its cause is the first error
	fail   context.CancelCauseFunc
	end    atomic.Uint64 // see End
	reach  uint64        // where the partition ends after the last call
	last   chan struct{} // closed when that call and all before it have ended
}

// Open returns a pipe for a partition that is known to end at this offset or later. The caller must close it.
func (w *Window) Open(ctx context.Context, call Call, end uint64) *Pipe {
	p := &Pipe{window: w, call: call, reach: end, last: make(chan struct{})}
	p.ctx, p.fail = context.WithCancelCause(ctx)
	p.end.Store(end)
	close(p.last)
	return p
}

// End returns where the partition ends when the calls in flight have succeeded. It is higher if an answer has shown that
// another writer is further.
func (p *Pipe) End() uint64 { return max(p.reach, p.end.Load()) }

// Send begins a call when the window has room, and keeps the request. The caller must have sent all earlier records.
// Only the first request of a pipe may have a StartOffset. reach is where the partition ends after the call.
//
// stored gets the end of the partition after the call has succeeded, in the order of the calls. Send returns the error of
// an earlier call, after which no call succeeds.
func (p *Pipe) Send(r *adminv1.RestoreRecordsRequest, reach uint64, stored func(end uint64)) error {
	if err := context.Cause(p.ctx); err != nil {
		return err
	}
	before := p.last
	after := p.reach
	done := make(chan struct{})
	place, err := p.window.take(p.ctx, len(r.Runs), before)
	if err != nil {
		return err
	}
	p.last = done
	p.reach = max(p.reach, reach)
	go func() {
		var got *adminv1.RestoreRecordsResponse
		if place.ahead { // after an error, the plain call shows whether it lasts
			got, _ = p.call(p.ctx, &adminv1.RestoreRecordsRequest{Id: r.Id, Partition: r.Partition,
				Ahead: &adminv1.RecordsAhead{AfterOffset: after, Runs: r.Runs, EndOffset: r.EndOffset}})
		}
		missed := place.ahead && got.GetEndOffset() < reach && p.ctx.Err() == nil
		<-before
		got, err := p.complete(r, reach, got)
		if err != nil {
			p.fail(err)
		} else {
			p.end.Store(max(p.end.Load(), got.EndOffset))
			stored(p.end.Load())
		}
		close(done) // first, because the next call may wait in the window to be plain
		p.window.release(place, got.GetWindowBytes(), missed)
	}()
	return nil
}

// complete makes plain calls until the partition ends at reach. The calls before it have ended, and got is the answer to
// the call ahead, if there is one.
func (p *Pipe) complete(r *adminv1.RestoreRecordsRequest, reach uint64, got *adminv1.RestoreRecordsResponse) (*adminv1.RestoreRecordsResponse, error) {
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
	<-p.last
	defer p.fail(nil)
	return context.Cause(p.ctx)
}
