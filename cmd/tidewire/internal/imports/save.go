package imports

import (
	"context"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// advanceLocked notes the lines that are stored with all earlier ones, and has their checkpoints saved if they are many.
func (r *Run[S]) advanceLocked() {
	r.ledger.advance()
	if r.ledger.start-r.taken >= r.limits.every {
		r.taken = r.ledger.start
		select {
		case r.saveNow <- struct{}{}:
		default:
		}
	}
}

// keepSaving stores checkpoints until ctx ends.
func (r *Run[S]) keepSaving(ctx context.Context) {
	for tick := time.Tick(r.limits.interval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-r.saveNow:
		}
		r.save(ctx)
	}
}

// save stores the checkpoints that are due. A partition without a new line gets none.
func (r *Run[S]) save(ctx context.Context) {
	type write struct {
		stream    *stream
		partition uint32
		mark      mark
		progress  client.ImportProgress
	}
	var writes []write
	r.mu.Lock()
	upTo := r.ledger.start
	r.taken = upTo
	for _, st := range r.streams {
		for partition, m := range st.due {
			c := st.plan.checkpointAt(m)
			writes = append(writes, write{stream: st, partition: partition, mark: m, progress: c.encode()})
		}
	}
	r.mu.Unlock()
	err := r.options.request(ctx, len(writes), func(ctx context.Context, i int) error {
		w := &writes[i]
		_, err := w.stream.Finish(ctx, w.partition, w.stream.source, w.progress)
		r.mu.Lock()
		defer r.mu.Unlock()
		if err == nil && w.stream.due[w.partition] == w.mark {
			delete(w.stream.due, w.partition)
		}
		return err
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.saveErr = err
	if err == nil {
		r.saved = upTo
	}
	r.changed.Broadcast()
}

// Close stores the last checkpoints, as far as ctx allows. A rerun needs none of them: they only free the pins. No call
// of Add or End may be in progress, unless its context had ended before it.
func (r *Run[S]) Close(ctx context.Context) {
	r.stopSaver()
	r.saver.Wait()
	r.save(ctx)
	r.spool.close()
}
