package records

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

const (
	commitInterval = 100 * time.Millisecond
	// put checks what the next process has read from the pipe after every pipeCheckEvery records. That bounds the
	// memory between two commits.
	pipeCheckEvery = 1024
)

// groupMember is sub as a member of a consumer group. If stdout is a pipe, it commits a record only after the next
// process has read it from the pipe. The Consumer must have the option client.ManualCommit.
type groupMember struct {
	*client.Consumer
	out   sink
	piped *pipe

	stop       context.CancelCauseFunc // ends the reading and the commits
	committing sync.WaitGroup

	mu     sync.Mutex
	inPipe []writtenRecord                      // written, but not known to be read; oldest first
	taken  map[client.PartitionID]client.Record // for each partition, the newest record that is read and uncommitted
}

// writtenRecord is a record without its data, and the position in the pipe at which it ends.
type writtenRecord struct {
	client.Record
	end uint64
}

// serve starts the periodic commits. It returns the group's records, and the sink that the caller must put them into.
func (g *groupMember) serve(ctx context.Context, out sink, piped *pipe) (iter.Seq2[client.Record, error], sink) {
	g.out = out
	g.piped = piped
	g.taken = make(map[client.PartitionID]client.Record)
	ctx, g.stop = context.WithCancelCause(ctx)
	g.committing.Go(func() {
		ticks := time.Tick(commitInterval)
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticks:
			}
			if err := g.commit(); err != nil { // the pipe is broken: stop now, so that other members take over
				g.stop(err)
			}
		}
	})
	return g.All(ctx), g
}

func (g *groupMember) put(ctx context.Context, r *client.Record) error {
	if err := g.out.put(ctx, r); err != nil {
		return err
	}
	bare := *r
	bare.Key = nil
	bare.Value = nil
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inPipe = append(g.inPipe, writtenRecord{Record: bare.Clone(), end: g.piped.end()})
	if len(g.inPipe)%pipeCheckEvery == 0 {
		return g.noteTakenLocked()
	}
	return nil
}

// noteTakenLocked moves the records that have left the pipe to g.taken.
func (g *groupMember) noteTakenLocked() error {
	taken, err := g.piped.taken()
	n := 0
	for ; n < len(g.inPipe) && g.inPipe[n].end <= taken; n++ {
		r := &g.inPipe[n].Record
		g.taken[r.PartitionID()] = *r
	}
	g.inPipe = slices.Delete(g.inPipe, 0, n)
	return err
}

// commit sends the offsets of the records that have left the pipe. It does not wait for the leaders to answer:
// Close waits, and reports a commit that was not stored. commit returns only errors of the pipe.
func (g *groupMember) commit() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.inPipe)+len(g.taken) == 0 {
		return nil
	}
	err := g.noteTakenLocked()
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	_ = g.CommitRecords(noWait, slices.Collect(maps.Values(g.taken))) // after ErrNotHeld, the records are redelivered
	clear(g.taken)
	return err
}

func (g *groupMember) close(ctx context.Context) error {
	err := g.out.close(ctx)
	if err == nil {
		err = g.piped.drain(ctx)
	}
	g.stop(nil)
	g.committing.Wait()
	return cmp.Or(err, g.commit())
}
