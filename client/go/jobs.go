package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// job is a record of a queue that the application has received and has not answered yet.
type job struct {
	answered   *answerState // shared with its Delivery; nil if the slot is free
	offset     uint64
	key        uint64        // see wire.KeyHash
	since      time.Time     // when it arrived, or was last extended
	wait       time.Duration // the ack wait, counted from since
	deliveries uint32
	extended   bool // Extend was called since the last CONSUME
}

// left returns what is left of the ack wait.
func (j *job) left() time.Duration { return j.wait - time.Since(j.since) }

// jobTable has the jobs of one partition. It reuses its slots, so a job costs no allocation and no search.
type jobTable struct {
	slots []job
	free  []int
}

// forgetAfter is how long after its ack wait a job may be forgotten. An application need not answer at all.
const forgetAfter = time.Minute

// add notes a delivery whose ack wait has begun at since.
func (t *jobTable) add(d *Delivery, since time.Time, wait time.Duration) {
	if len(t.free) == 0 {
		t.makeRoom()
	}
	last := len(t.free) - 1
	d.slot = t.free[last]
	t.free = t.free[:last]
	t.slots[d.slot] = job{
		answered:   d.answered,
		offset:     d.Offset,
		key:        wire.KeyHash(d.Key),
		since:      since,
		wait:       wait,
		deliveries: uint32(d.Deliveries),
	}
}

// makeRoom drops long-expired jobs, and then adds slots until more than half of them are free.
func (t *jobTable) makeRoom() {
	t.removeFunc(func(j *job) bool { return j.left() < -forgetAfter })
	for 2*len(t.free) <= len(t.slots) {
		t.free = append(t.free, len(t.slots))
		t.slots = append(t.slots, job{})
	}
}

// of returns the job of a delivery; nil if the table does not have it.
func (t *jobTable) of(d *Delivery) *job {
	if d.slot < len(t.slots) && t.slots[d.slot].answered == d.answered {
		return &t.slots[d.slot]
	}
	return nil
}

func (t *jobTable) remove(slot int) {
	t.slots[slot].answered = nil
	t.free = append(t.free, slot)
}

func (t *jobTable) removeFunc(gone func(*job) bool) {
	for slot, j := range t.all {
		if gone(j) {
			t.remove(slot)
		}
	}
}

// all yields the jobs with their slots.
func (t *jobTable) all(yield func(int, *job) bool) {
	for slot := range t.slots {
		if j := &t.slots[slot]; j.answered != nil && !yield(slot, j) {
			return
		}
	}
}
