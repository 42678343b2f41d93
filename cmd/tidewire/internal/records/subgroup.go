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
	mostInPipe     = 1024 // put looks into the pipe after so many records, which bounds the memory between two commits
)

// groupMember commits the records of a consumer group that have left the pipe. It must have client.ManualCommit.
type groupMember struct {
	*client.Consumer
	out   sink
	piped *pipe

	stop       context.CancelCauseFunc // ends the reading and the commits
	committing sync.WaitGroup

	mu     sync.Mutex
	inPipe []writtenRecord                      // oldest first
	taken  map[client.PartitionID]client.Record // the newest of each partition that has left the pipe, until its commit
}

// writtenRecord is a record without its data, and the position in the pipe at which it ends.
type writtenRecord struct {
	client.Record
	end uint64
}

func (g *groupMember) serve(ctx context.Context, out sink, piped *pipe) (iter.Seq2[client.Record, error], sink) {
	g.out = out
	g.piped = piped
	g.taken = make(map[client.PartitionID]client.Record)
	ctx, g.stop = context.WithCancelCause(ctx)
	g.committing.Go(func() {
		for ticks := time.Tick(commitInterval); ; {
			select {
			case <-ctx.Done():
				return
			case <-ticks:
			}
			if err := g.commit(); err != nil { // other members take over, also if no further record comes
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
	g.inPipe = append(g.inPipe, writtenRecord{bare.Clone(), g.piped.end()})
	if len(g.inPipe)%mostInPipe == 0 {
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

// commit sends the offsets of the records that have left the pipe. It does not wait for the leaders: Close does, and
// reports a commit that is not stored. Its error is about the pipe.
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
