package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/raft"
)

// aheadWait is how long a restore request waits for the records that precede its own.
const aheadWait = 10 * time.Second

// restoreOrder puts concurrent restore requests of a partition back in the order of their offsets. They wait at the
// node that the client has called, because that node counts their memory, and the link to the leader carries one at a
// time.
//
// The order only saves attempts. The leader's check of api.Restore.After is what prevents a gap.
type restoreOrder struct {
	mu     sync.Mutex // guards queues and their fields
	queues map[replica.Key]*restoreQueue
}

// restoreQueue tracks the restore requests of one partition, while there are any.
type restoreQueue struct {
	calls    int           // how many requests wait or run
	running  int           // how many are at the leader
	endKnown bool          // the leader has reported where the partition ends
	end      uint64        // the highest end that it has reported
	changed  chan struct{} // closed and replaced when a call returns from the leader
}

// run waits until the partition seems to have the offsets below after, and then calls restore, which returns the
// partition's end. It repeats both if that end is still below after. When aheadWait or ctx ends, it returns an end
// below after.
func (o *restoreOrder) run(ctx context.Context, key replica.Key, after uint64,
	restore func() (uint64, error)) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, aheadWait)
	defer cancel()
	o.mu.Lock()
	defer o.mu.Unlock()
	unlocked := func(f func()) {
		o.mu.Unlock()
		defer o.mu.Lock()
		f()
	}
	q := o.enterLocked(key)
	defer o.leaveLocked(key, q)
	// If the end is unknown and no request is under way, waiting tells nothing: this request has to ask the leader.
	mayAdvance := func() bool { return q.endKnown || q.running > 0 }
	for {
		for q.end < after && mayAdvance() {
			changed := q.changed
			if ctx.Err() != nil {
				return q.end, nil
			}
			unlocked(func() {
				select {
				case <-changed:
				case <-ctx.Done():
				}
			})
		}
		var end uint64
		var err error
		before := q.end
		q.running++
		unlocked(func() { end, err = restore() })
		q.running--
		close(q.changed)
		q.changed = make(chan struct{})
		switch {
		case after > 0 && errors.Is(err, raft.ErrRefused): // the leader runs a release without AskRestoreAhead
			return 0, nil
		case err != nil:
			return end, err
		}
		q.endKnown = true
		q.end = max(q.end, end)
		// Done if the earlier records were there. If only q.end claimed that, it is wrong, and waiting would not help:
		// the next round would repeat the request at once.
		if end >= after || before >= after {
			return end, nil
		}
	}
}

// enterLocked counts a request, and returns the queue of its partition.
func (o *restoreOrder) enterLocked(key replica.Key) *restoreQueue {
	if o.queues == nil {
		o.queues = make(map[replica.Key]*restoreQueue)
	}
	if o.queues[key] == nil {
		o.queues[key] = &restoreQueue{changed: make(chan struct{})}
	}
	o.queues[key].calls++
	return o.queues[key]
}

func (o *restoreOrder) leaveLocked(key replica.Key, q *restoreQueue) {
	q.calls--
	if q.calls == 0 {
		delete(o.queues, key)
	}
}

// encodeAhead returns the request of AskRestoreAhead: r as JSON without its runs, a newline, and the runs. In JSON, the
// runs would take longer to decode than to store.
func encodeAhead(r api.Restore) peer.Raw {
	runs := r.Runs
	r.Runs = nil
	head, _ := json.Marshal(r) // it has only numbers
	return bytes.Join([][]byte{head, runs}, []byte("\n"))
}

// answerRestoreAhead decodes the result of encodeAhead, and stores the records at the leader.
func (en *Engine) answerRestoreAhead(ctx context.Context, request peer.Raw) (restoreAnswer, error) {
	var r api.Restore
	head, runs, _ := bytes.Cut(request, []byte("\n"))
	if err := json.Unmarshal(head, &r); err != nil {
		return restoreAnswer{}, err
	}
	r.Runs = runs
	return en.answerRestore(ctx, r)
}
