package client

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
)

// completion is the receiver of one record's result: either a waiting call of Publish, or a callback of PublishAsync.
type completion struct {
	index uint32 // of the record in its batch
	wait  *waiter
	call  func(Ack, error)
}

// waiter is one call of Publish that waits for its result.
type waiter struct {
	done chan struct{} // buffered, because the caller may have stopped waiting
	ack  Ack
	err  error

	producer atomic.Pointer[producer] // the producer that holds the record

	// Guarded by the lock of producer.
	batch     *batch // the batch that holds the record until the answer comes
	cost      int64  // bytes of the budget that the record uses
	reported  int    // records that Stats.Failed counted when the caller stopped waiting; 0 while it waits
	takenBack bool   // the record must not be sent
}

var waiters = sync.Pool{New: func() any { return &waiter{done: make(chan struct{}, 1)} }}

// batchResult is the result of a batch, on its way to the callbacks.
type batchResult struct {
	number  uint64 // of the batch; 0 if the result need not wait for earlier ones
	ack     Ack    // of the first record
	err     error
	calls   []completion
	barrier chan struct{} // if set, this is a barrier for Flush, not a result: run closes it after all earlier callbacks
}

// maxSpares is how many slices of completions are kept for reuse. A client of hundreds of partitions needs a few for each.
const maxSpares = 1024

// callbacks calls the functions that were given to PublishAsync. It uses one goroutine, and calls in the order
// in which it gets the results. So a slow callback delays other callbacks, but never the connection.
type callbacks struct {
	wake chan struct{}

	mu     sync.Mutex
	queue  []batchResult
	spare  [][]completion
	closed bool
}

func (c *callbacks) add(some ...batchResult) {
	c.mu.Lock()
	first := len(c.queue) == 0
	c.queue = append(c.queue, some...)
	c.mu.Unlock()
	if first {
		c.signal()
	}
}

func (c *callbacks) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// slice returns an empty slice for the completions of a batch.
func (c *callbacks) slice() []completion {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.spare); n > 0 {
		s := c.spare[n-1]
		c.spare = c.spare[:n-1]
		return s
	}
	return nil
}

// close ends run after it has called everything in the queue.
func (c *callbacks) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.signal()
}

// run is the goroutine that calls the callbacks, until close.
func (c *callbacks) run() {
	var batch []batchResult
	for {
		c.mu.Lock()
		batch, c.queue = c.queue, batch[:0]
		closed := c.closed
		c.mu.Unlock()
		if len(batch) == 0 {
			if closed {
				return
			}
			<-c.wake
			continue
		}
		for i := range batch {
			t := &batch[i]
			if t.barrier != nil {
				close(t.barrier)
				continue
			}
			prefetch(t.calls)
			for _, done := range t.calls {
				ack := t.ack
				if t.err == nil {
					ack.Offset += uint64(done.index)
				}
				done.call(ack, t.err)
			}
			clear(t.calls)
			c.mu.Lock()
			if len(c.spare) < maxSpares {
				c.spare = append(c.spare, t.calls[:0])
			}
			c.mu.Unlock()
		}
		clear(batch)
	}
}

// prefetch loads the closures of the callbacks into the CPU cache, which they have left if many records are in flight.
// In this tight loop the cache misses overlap. Between the callbacks, the CPU would wait for them one after the other.
func prefetch(calls []completion) {
	for i := range calls {
		reflect.ValueOf(calls[i].call).Pointer() // reads the first word of the closure
	}
}

// failures collects the errors of records that were published with PublishAsync, for Flush.
type failures struct {
	mu    sync.Mutex
	first error
	count uint64
}

func (f *failures) add(err error, records uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.first == nil {
		f.first = err
	}
	f.count += records
}

// take returns one error for all failures since its last call, or nil.
func (f *failures) take() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.first == nil {
		return nil
	}
	err := fmt.Errorf("%d records were refused or left unacknowledged, the first error: %w", f.count, f.first)
	f.first = nil
	f.count = 0
	return err
}
