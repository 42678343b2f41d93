//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// failing is a queue whose workers forward most jobs and fail some, and an operator who redrives or discards those.
type failing struct {
	*forwarding
	answers *confirmations // the jobs that the queue must not deliver: acked, failed or discarded
	letters bool           // the queue has a dead-letter subject
	fixed   bool           // the workers fail no more jobs
	jobs    map[place]*modelJob
}

// modelJob is what clients know of a job.
type modelJob struct {
	forwarded bool
	listed    bool // as failed, and no call has selected it since
	redrives  int  // how many calls have begun
	discarded bool
	doubtful  bool // a call has failed, and may take effect at any time
	mayBeGone bool // a call to discard it has begun
}

// failedWork checks that a job that is rejected or has used up its deliveries stays failed, does not count as lag, and
// blocks no key. Only a redrive delivers it again, only to its queue, and never after a discard. A failed job repeats no
// result.
func (r *trial) failedWork() {
	queue := admin.Consumer{Name: "mail", Queue: true, AckWait: forwardWait, MaxDeliveries: 3,
		Backoff: []time.Duration{50 * time.Millisecond}}
	f := &failing{answers: r.confirmationsOf(queue.Name), letters: pick(false, false, true), jobs: map[place]*modelJob{}}
	if f.letters {
		r.create(&adminv1.Stream{Name: "letters", Partitions: 1})
		queue.DeadLetter = "letters"
	}
	f.forwarding = r.newForwarding(queue)
	f.startWorkers(f.work)
	billed := f.startOtherQueue()
	r.goWriter("the operator of "+f.name, func() {
		for !r.careful && r.pause(2*time.Second) {
			f.operateOnce()
		}
	})
	r.finally(func() {
		f.awaitDone()
		f.checkCount()
		if pick(false, true) {
			f.seekPastFailed()
		}
		f.redriveAll()
		f.finish(f.checkNoneDropped())
		r.awaitDelivered(f.inputs, f.acked, billed)
	})
}

func (f *failing) job(at place) *modelJob {
	if f.jobs[at] == nil {
		f.jobs[at] = new(modelJob)
	}
	return f.jobs[at]
}

// startOtherQueue starts a worker of another queue with the same records. No redrive may undo its acks.
func (f *failing) startOtherQueue() (seen ledger) {
	seen = ledger{}
	receiver := f.confirmationsOf("billing").join()
	q := must(f.connect().Queue(f.ctx, "billing", f.inputs))
	go func() {
		for d, err := range q.All(f.ctx) {
			if !f.ok(err, "billing") {
				return
			}
			confirmed := receiver.receive(d.Record)
			seen.add(d.Record)
			d.Ack()
			if isBroken(d.Offset) && f.flush(f.ctx, q) {
				confirmed()
			}
		}
	}()
	return seen
}

// isBroken reports whether workers fail the job at an offset. Some of these are neighbours.
func isBroken(offset uint64) bool { return offset%7 == 3 || offset%11 == 4 }

func (f *failing) work(ctx context.Context, c *client.Client) error {
	receiver := f.answers.join()
	q, err := c.Queue(ctx, f.name, f.inputs, client.SessionTime(2*forwardWait))
	if err != nil {
		return err
	}
	for d, err := range q.All(ctx) {
		if err == nil {
			err = f.handle(ctx, c, q, receiver, d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handle forwards a job, or fails it after some of its results. Most jobs succeed after a redrive.
func (f *failing) handle(ctx context.Context, c *client.Client, q *client.Queue, m *receiver, d client.Delivery) error {
	at := place{d.Partition, d.Offset}
	job, confirmed := f.job(at), m.receive(d.Record)
	redrives := job.redrives
	holds := func() bool { return f.flush(ctx, q) && job.redrives == redrives && !job.doubtful }
	if f.careful || f.fixed || !isBroken(d.Offset) || redrives > int(d.Offset%3)/2 {
		if err := f.forwardJob(ctx, c, d); err != nil {
			return err
		}
		job.forwarded = true
		if (redrives > 0 || f.sometimes(4)) && holds() {
			confirmed()
		}
		return nil
	}
	f.publishSome(ctx, c, d.Input())
	if d.Offset%2 == 0 {
		d.Fail("it is broken")
		return nil
	}
	d.Reject("it is broken")
	if holds() {
		m.confirmed[at] = confirmation{to: m, at: time.Now()}
	}
	return nil
}

// operateOnce lists the failed jobs, and redrives or discards some. It also tries jobs that must not have failed.
func (f *failing) operateOnce() {
	failed, err := f.list()
	if err != nil || len(failed) == 0 {
		return
	}
	for range 3 {
		at := pick(failed...)
		switch job := f.job(at); {
		case job.listed && f.sometimes(4):
			f.discard(at)
		case job.listed || job.discarded:
			f.redrive(at)
		}
	}
}

// list returns the failed jobs or the dead letters, and checks that they include those that were listed before.
func (f *failing) list() (failed []place, _ error) {
	err := f.admin(pick(f.machines...), func(ctx context.Context, c *grpc.ClientConn) error {
		request := &adminv1.ListFailedJobsRequest{Consumer: f.name, PageSize: 1000}
		for {
			page, err := adminv1.NewQueueServiceClient(c).ListFailedJobs(ctx, request)
			if err != nil || page.UnknownPartitions > 0 {
				return errors.Join(err, errors.New("the list is incomplete"))
			}
			for _, job := range page.Jobs {
				failed = append(failed, place{job.Partition, job.Offset})
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return nil
			}
		}
	})
	if err != nil {
		return nil, err
	}
	for _, at := range slices.SortedFunc(maps.Keys(f.jobs), place.compare) {
		if job := f.jobs[at]; job.listed && !job.doubtful && !slices.Contains(failed, at) {
			f.fail("dropped", "%s has lost its failed job %v", f.name, at)
		}
	}
	for _, at := range failed {
		job := f.job(at)
		if job.discarded && !job.doubtful {
			f.fail("undone", "%s lists the job %v after its discard", f.name, at)
		}
		if _, known := f.answers.confirmed[at]; !known && !job.doubtful {
			f.answers.confirmed[at] = confirmation{at: time.Now()}
		}
		job.listed = true
	}
	return failed, nil
}

// redrive redrives a job that is listed. After a discard, that must change nothing.
func (f *failing) redrive(at place) {
	job, want := f.job(at), uint32(0)
	if !job.discarded {
		want = 1
		job.redrives++
		delete(f.answers.confirmed, at)
		f.mayRepeat[at] = f.letters // a dead letter is finished, so the outputs may have forgotten its results
	}
	request := &adminv1.RedriveConsumerRequest{Consumer: f.name, Stream: f.inputs, Partition: &at.partition, Offset: &at.offset}
	f.change("redrives", at, want, func(ctx context.Context, c *grpc.ClientConn) (uint32, string, error) {
		got, err := adminv1.NewConsumerServiceClient(c).RedriveConsumer(ctx, request)
		return got.GetPublished(), got.GetNextPageToken(), err
	})
}

func (f *failing) discard(at place) {
	request := &adminv1.DiscardFailedJobsRequest{Consumer: f.name, Stream: f.inputs, Partition: &at.partition, Offset: &at.offset}
	job := f.job(at)
	job.mayBeGone = true
	job.discarded = f.change("discards", at, 1, func(ctx context.Context, c *grpc.ClientConn) (uint32, string, error) {
		got, err := adminv1.NewQueueServiceClient(c).DiscardFailedJobs(ctx, request)
		return got.GetDiscarded(), got.GetNextPageToken(), err
	})
}

// change makes one call that selects a job, and must change so many. It reports whether the result is certain.
func (f *failing) change(
	kind string, at place, want uint32, call func(context.Context, *grpc.ClientConn) (changed uint32, next string, _ error),
) bool {
	var changed uint32
	var next string
	err := f.admin(pick(f.machines...), func(ctx context.Context, c *grpc.ClientConn) (err error) {
		changed, next, err = call(ctx, c)
		return err
	})
	f.say("  %s: %s %v: %d, %q, %v", f.name, kind, at, changed, next, err)
	job := f.job(at)
	job.listed = false
	switch {
	case job.doubtful:
	case err != nil || next != "":
		job.doubtful = want > 0
	case changed != want:
		f.fail("refused", "one of the %s of %s changes %d jobs at %v, want %d", kind, f.name, changed, at, want)
	default:
		f.counts[kind]++
	}
	return !job.doubtful
}

// checkCount checks that a queue without lag counts the failed jobs that it lists.
func (f *failing) checkCount() {
	f.await("dropped", patience, func() error {
		failed, err := f.list()
		if err != nil || f.letters {
			return err
		}
		return f.admin(pick(f.machines...), func(ctx context.Context, c *grpc.ClientConn) error {
			got, err := adminv1.NewConsumerServiceClient(c).GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: f.name})
			if count := got.GetConsumer().GetFailed(); err == nil && count != uint64(len(failed)) {
				err = fmt.Errorf("%s counts %d failed jobs, and lists %v", f.name, count, failed)
			}
			return err
		})
	})
}

// seekPastFailed begins a new generation of a queue without lag. That must repeat no result.
func (f *failing) seekPastFailed() {
	for _, job := range f.jobs {
		if job.doubtful { // the seek would skip it if its redrive arrived just before
			return
		}
	}
	f.seek(admin.ToNext())
}

// redriveAll fixes the workers, and redrives all failed jobs with one call.
func (f *failing) redriveAll() {
	f.fixed = true
	f.await("refused", patience, func() error {
		failed, err := f.list()
		if err != nil || len(failed) == 0 {
			return err
		}
		for _, at := range failed {
			f.job(at).listed = false
			f.job(at).redrives++
			delete(f.answers.confirmed, at)
			f.mayRepeat[at] = f.letters
		}
		err = f.admin(pick(f.machines...), func(ctx context.Context, c *grpc.ClientConn) error {
			_, err := adminv1.NewConsumerServiceClient(c).RedriveConsumer(ctx, &adminv1.RedriveConsumerRequest{Consumer: f.name})
			return err
		})
		f.awaitDone()
		return errors.Join(err, fmt.Errorf("%s had the failed jobs %v", f.name, failed))
	})
}

// checkNoneDropped checks that workers have forwarded each job, unless the operator has discarded it. It returns the
// forwarded ones.
func (f *failing) checkNoneDropped() (forwarded ledger) {
	forwarded = ledger{}
	for _, id := range namesOf(f.acked) {
		switch job := f.job(f.acked[id]); {
		case job.mayBeGone:
		case job.forwarded:
			forwarded[id] = f.acked[id]
		default:
			f.fail("dropped", "the job %v of %s is neither forwarded nor failed: %+v", f.acked[id], f.name, *job)
		}
	}
	return forwarded
}
