package records

import (
	"context"
	"errors"
	"fmt"
	"iter"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// queueWorker is sub as a worker of a queue. It outputs one job at a time, and acks the job once the next process
// has read it from the pipe. With several jobs in the pipe, a buffering reader would take them all at once. A job
// that is neither acked nor failed returns to the queue at Close, and that does not count as a delivery.
type queueWorker struct {
	*client.Queue
	app   *cli.App
	out   sink
	piped *pipe
	job   client.Delivery // the current job
}

// serve returns the queue's jobs as records, and the sink that the caller must put them into.
func (w *queueWorker) serve(ctx context.Context, out sink, piped *pipe) (iter.Seq2[client.Record, error], sink) {
	w.out = out
	w.piped = piped
	if command, ok := out.(*runner); ok {
		command.deliveries = &w.job.Deliveries
	}
	return func(yield func(client.Record, error) bool) {
		for job, err := range w.All(ctx) {
			w.job = job
			if !yield(job.Record, err) {
				return
			}
		}
	}, w
}

// put outputs the current job, and then acks or fails it. It keeps the job from timing out meanwhile.
func (w *queueWorker) put(ctx context.Context, r *client.Record) error {
	stopKeepAlive := w.job.KeepAlive()
	defer stopKeepAlive()
	err := w.out.put(ctx, r)
	if err == nil {
		err = w.piped.drain(ctx)
	}
	if failed, ok := errors.AsType[jobError](err); ok {
		w.job.Fail(failed.Error())
		fmt.Fprintf(w.app.Err, "%s the job at %s, delivery %d: %v\n",
			w.app.Red("failed:"), placeOf(r), w.job.Deliveries, failed)
		return errRedelivered
	}
	if err == nil {
		w.job.Ack()
	}
	return err
}

func (w *queueWorker) close(ctx context.Context) error { return w.out.close(ctx) }
