package native

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
)

const (
	readerCount      = 8  // goroutines for cursors whose records are not in memory
	storeReaderCount = 16 // goroutines for cursors that read from object storage
)

// readers is a pool of goroutines that read the disk for cursors. Each cursor is in its queue at most once.
type readers = workerPool[job]

// job is one thing to do off the loops: move a cursor, or close a reader that holds a segment.
type job struct {
	cursor *cursor
	close  *replica.Reader
}

// newReaders starts n readers with a low priority, because reading old records must not delay publishes.
func (srv *Server) newReaders(n int) *readers {
	return startWorkers(n, srv.LowerPriority, job.run)
}

func (j job) run() {
	if j.close != nil {
		j.close.Close()
		return
	}
	j.cursor.run()
	j.cursor.session.loop.postRead(j.cursor)
}
