package records

import (
	"context"
	"errors"
	"fmt"
	"iter"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// queueWorker passes on one job at a time, and acks it when it has left the pipe. A reader may buffer what it reads, so
// with more jobs in the pipe it would take them all at once. A job without an answer returns to the queue at Close, and
// uses up no delivery.
type queueWorker struct {
	*client.Queue
	app   *cli.App
	out   sink
	piped *pipe
	job   client.Delivery // that was yielded last
}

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

func (w *queueWorker) put(ctx context.Context, r *client.Record) error {
	defer w.job.KeepAlive()()
	err := w.out.put(ctx, r)
	if err == nil {
		err = w.piped.drain(ctx)
	}
	if failed, ok := errors.AsType[jobError](err); ok {
		w.job.Fail(failed.Error())
		fmt.Fprintf(w.app.Err, "%s the job at %s, delivery %d: %v\n", w.app.Red("failed:"), placeOf(r), w.job.Deliveries, failed)
		return errRedelivered
	}
	if err == nil {
		w.job.Ack()
	}
	return err
}

func (w *queueWorker) close(ctx context.Context) error { return w.out.close(ctx) }
