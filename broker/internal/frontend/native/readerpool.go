package native

import (
	"sync"

	"github.com/tidewire/tidewire/broker/internal/replica"
)

// readers runs cursors that have to read the disk, in a fixed number of goroutines. The queue is bounded by the number of cursors, as each
// stands in it at most once.
type readers struct {
	mu    sync.Mutex // guards queue and close
	more  sync.Cond
	queue []job
	close bool
	wg    sync.WaitGroup
}

// job is one thing to do off the loops: move a cursor, or close a reader that holds a segment.
type job struct {
	cursor *cursor
	close  *replica.Reader
}

func (srv *Server) newReaders(n int) *readers {
	r := &readers{}
	r.more.L = &r.mu
	for range n {
		r.wg.Go(func() {
			srv.LowerPriority() // reading old records must not delay publishes
			r.work()
		})
	}
	return r
}

// submit queues the job. When a cursor's job is done, postRead returns the cursor to its loop. submit never blocks.
func (r *readers) submit(j job) {
	r.mu.Lock()
	r.queue = append(r.queue, j)
	r.mu.Unlock()
	r.more.Signal()
}

func (r *readers) work() {
	for {
		r.mu.Lock()
		for len(r.queue) == 0 && !r.close {
			r.more.Wait()
		}
		if len(r.queue) == 0 {
			r.mu.Unlock()
			return
		}
		j := r.queue[0]
		r.queue[0] = job{}
		if r.queue = r.queue[1:]; len(r.queue) == 0 {
			r.queue = nil
		}
		r.mu.Unlock()
		if j.close != nil {
			j.close.Close()
			continue
		}
		j.cursor.run()
		j.cursor.session.loop.postRead(j.cursor)
	}
}

// stop ends the readers once the queue is empty.
func (r *readers) stop() {
	r.mu.Lock()
	r.close = true
	r.mu.Unlock()
	r.more.Broadcast()
	r.wg.Wait()
}

// readerCount is how many goroutines read for cursors that have left the hot tail.
const readerCount = 8

// tierReaders is how many cursors can wait for the store at the same time.
const tierReaders = 16
