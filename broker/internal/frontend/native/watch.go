package native

import (
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/replica"
)

// watch is one loop's state for one partition: the cursors that wait for the high watermark to rise, and whether batches
// wait to be flushed to Raft. It implements replica.Waker.
type watch struct {
	loop       *Loop
	cursors    []*cursor    // only the loop uses cursors and spare
	spare      []*cursor    // for the next round
	waiting    atomic.Int32 // len(cursors), for other goroutines
	posted     atomic.Bool  // the watch is in the loop's mailbox
	hasBatches bool         // the partition is listed in loop.toPropose; only the loop uses it
}

// watchOf returns the loop's watch for a partition.
func (l *Loop) watchOf(p *replica.Partition) *watch { return p.Wakers[l.index].(*watch) }

// Advanced is called when the high watermark has risen. It has the loop feed the cursors that wait.
func (w *watch) Advanced() {
	if w.waiting.Load() > 0 && w.posted.CompareAndSwap(false, true) {
		w.loop.postAdvanced(w)
	}
}

// Waits reports whether a cursor waits.
func (w *watch) Waits() bool { return w.waiting.Load() > 0 }

// add has the cursor wait. The watermark may have risen before Advanced could see the cursor, so add checks it again.
func (w *watch) add(c *cursor) {
	c.watchIndex = len(w.cursors)
	w.cursors = append(w.cursors, c)
	w.waiting.Store(int32(len(w.cursors)))
	if c.readable() && w.posted.CompareAndSwap(false, true) {
		w.loop.postAdvanced(w)
	}
}

func (w *watch) remove(c *cursor) {
	i := c.watchIndex
	last := len(w.cursors) - 1
	if i > last || w.cursors[i] != c {
		return // feed has taken the list over, and skips the cursor because it has ended
	}
	w.cursors[i] = w.cursors[last]
	w.cursors[i].watchIndex = i
	w.cursors[last] = nil
	w.cursors = w.cursors[:last]
	w.waiting.Store(int32(last))
}

// feed wakes every cursor that waits.
func (w *watch) feed() {
	cursors := w.cursors
	// A cursor may wait again during its feed. It then goes into the new list, and is not fed twice in this call.
	w.cursors, w.spare = w.spare, nil
	w.waiting.Store(0)
	for i, c := range cursors {
		// Feeding an earlier cursor may have ended this one.
		if c.state == cursorWaiting {
			c.state = cursorIdle
			c.runRecovering((*cursor).feed)
		}
		cursors[i] = nil
	}
	w.spare = cursors[:0]
}
