package usage

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
)

// Writer slows a connection down to the rates at which its client may read. It is for a door that cannot hold back the sources of messages. The door
// tells it of each record that it queues for the client. The zero value with To and Ctx is ready.
type Writer struct {
	To    io.Writer
	Ctx   context.Context
	Meter atomic.Pointer[Meter]

	mu             sync.Mutex // guards the fields below
	records, bytes int        // queued, and not charged yet
}

// Queued notes a record that Write will get.
func (w *Writer) Queued(bytes int) {
	if len(w.Meter.Load().Tabs()) > 0 {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.records, w.bytes = w.records+1, w.bytes+bytes
	}
}

// pacedBytes is how many bytes a Writer writes at once while records wait.
const pacedBytes = 8 << 10

// Write implements io.Writer. It waits only while records are queued.
func (w *Writer) Write(b []byte) (written int, err error) {
	m := w.Meter.Load()
	for len(b) > 0 && err == nil {
		part := b
		if records, bytes := w.take(min(len(b), pacedBytes)); bytes > 0 {
			_ = m.Await(w.Ctx, Read, nil) // a node that stops sends the rest at once
			m.Charge(Read, records, bytes)
			part = b[:min(len(b), pacedBytes)]
		}
		var n int
		n, err = w.To.Write(part)
		written, b = written+n, b[n:]
	}
	return written, err
}

// take returns the part of the queued records that is in the next so many bytes, as if all records had the same size.
func (w *Writer) take(most int) (records, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes = min(most, w.bytes); bytes > 0 {
		records = w.records * bytes / w.bytes
		w.records, w.bytes = w.records-records, w.bytes-bytes
	}
	return records, bytes
}
