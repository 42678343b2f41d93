package memory

import (
	"context"
	"slices"
	"sync"
)

// Line is a memory budget for large records, with a FIFO queue. Only a few such records fit, so callers wait for room.
// A record that is larger than the whole budget gets it alone.
type Line struct {
	Budget

	mu      sync.Mutex // guards waiting, halves, the state of the reservations, and the changes of Budget
	waiting []*Reservation
	halves  []*Line
}

// Reservation is a request for memory from a Line. It waits in the queue first, and then holds the memory.
type Reservation struct {
	line    *Line
	bytes   int64
	granted func()
	held    bool
}

// Half returns a new line with half the size of l. Its bytes count nowhere else.
func (l *Line) Half() *Line {
	l.mu.Lock()
	defer l.mu.Unlock()
	half := &Line{name: l.name, purpose: l.purpose}
	half.limit.Store(l.Limit() / 2)
	l.halves = append(l.halves, half)
	return half
}

// resize changes the limit of the line and of its halves, and serves the callers that fit then.
func (l *Line) resize(limit int64) {
	l.mu.Lock()
	l.limit.Store(limit)
	halves := l.halves
	l.grantAndUnlock()
	for _, half := range halves {
		half.resize(limit / 2)
	}
}

// Reserve requests memory, and calls granted when the caller has it, which may be before Reserve returns. Any goroutine
// may make that call, so granted must not block.
func (l *Line) Reserve(bytes int, granted func()) *Reservation {
	r := &Reservation{line: l, bytes: int64(bytes), granted: granted}
	l.mu.Lock()
	l.waiting = append(l.waiting, r)
	l.grantAndUnlock()
	return r
}

// Await requests memory, and waits for it. If ctx ends first, it returns a *FullError.
func (l *Line) Await(ctx context.Context, bytes int) (*Reservation, error) {
	granted := make(chan struct{})
	r := l.Reserve(bytes, func() { close(granted) })
	select {
	case <-granted:
		return r, nil
	case <-ctx.Done():
	}
	select {
	case <-granted: // a caller whose ctx has ended gets what is free at once
		return r, nil
	default:
		r.Release()
		return nil, l.Full()
	}
}

// Read calls read with the size of the largest entry that it may load. If read stops at a larger one, Read reserves
// memory for that, and calls it again. The last reservation lasts until ctx ends.
func (l *Line) Read(ctx context.Context, read func(largest int) error) (err error) {
	var r *Reservation
	err = read(Allowing(0))
	for Needs(err) > 0 {
		// Release the smaller reservation first. Waiting for more memory while holding some could deadlock.
		r.Release()
		r, err = l.Await(ctx, Needs(err))
		if err != nil {
			return err
		}
		err = read(Allowing(int(r.bytes)))
	}
	if r != nil {
		context.AfterFunc(ctx, r.Release)
	}
	return err
}

// Hold counts bytes that are in use already, without waiting. Call it before you release the reservation under which
// they were allocated.
func (l *Line) Hold(bytes int) *Reservation {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Add(int64(bytes))
	return &Reservation{line: l, bytes: int64(bytes), held: true}
}

// Crowded reports whether a caller waits.
func (l *Line) Crowded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting) > 0
}

// Release gives the memory back, or leaves the line. It does nothing the second time, or if r is nil. A call of granted
// that has begun may still follow.
func (r *Reservation) Release() {
	if r == nil {
		return
	}
	l := r.line
	l.mu.Lock()
	if r.held {
		l.Add(-r.bytes)
	} else {
		l.waiting = slices.DeleteFunc(l.waiting, func(other *Reservation) bool { return other == r })
	}
	r.held = false
	l.grantAndUnlock()
}

// grantAndUnlock grants the reservations at the front of the queue that fit. If one does not fit, another is held, so a
// Release will call grantAndUnlock again.
func (l *Line) grantAndUnlock() {
	var served []*Reservation
	for len(l.waiting) > 0 && (l.Used() == 0 || l.waiting[0].bytes <= l.Free()) {
		r := l.waiting[0]
		l.waiting = slices.Delete(l.waiting, 0, 1)
		l.Add(r.bytes)
		r.held = true
		served = append(served, r)
	}
	l.mu.Unlock()
	// Call granted without the lock, so that it may use the line.
	for _, r := range served {
		r.granted()
	}
}
