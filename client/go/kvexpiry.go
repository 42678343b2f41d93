package client

import (
	"container/heap"
	"context"
	"time"
)

// expiries tracks when the values that a KV watch has yielded expire, by their TTL or by retention. A node sends no
// record at that moment, so the watch yields the deletion itself. It is a heap, with the next value to expire on top.
type expiries struct {
	all    []*expiry
	byKey  map[string]*expiry
	stored map[uint32]time.Time // by partition: the watch has seen all records that were stored before this time
}

// expiry is a value that will expire.
type expiry struct {
	deletion KVEntry   // what the watch then yields; its Time is when the value expires by the clock of the cluster
	due      time.Time // when to look, by the clock of this machine
	index    int       // in the heap
}

func newExpiries() *expiries {
	return &expiries{byKey: make(map[string]*expiry), stored: make(map[uint32]time.Time)}
}

const (
	// expiryPause is how long after the expiry a watch asks the node about it. In a busy bucket, later records prove
	// the expiry meanwhile, and save the request.
	expiryPause = 100 * time.Millisecond
	// expiryCheckTimeout is how long the watch waits for the answer. After that it trusts the clock of this machine.
	expiryCheckTimeout = 2 * time.Second
)

func (x *expiries) Len() int           { return len(x.all) }
func (x *expiries) Less(i, j int) bool { return x.all[i].due.Before(x.all[j].due) }
func (x *expiries) Swap(i, j int) {
	x.all[i], x.all[j] = x.all[j], x.all[i]
	x.all[i].index, x.all[j].index = i, j
}

func (x *expiries) Push(v any) {
	e := v.(*expiry)
	e.index = len(x.all)
	x.all = append(x.all, e)
	x.byKey[e.deletion.Key] = e
}

func (x *expiries) Pop() any {
	e := x.all[len(x.all)-1]
	x.all = x.all[:len(x.all)-1]
	delete(x.byKey, e.deletion.Key)
	return e
}

// note schedules the expiry of a key's new value, after its TTL or maxAge, whichever is shorter. It reports whether the
// value is now the first to expire.
func (x *expiries) note(key string, v watchedValue, maxAge time.Duration) (first bool) {
	x.forget(key)
	life := v.ttl
	retentionFirst := maxAge > 0 && maxAge < life
	if life == 0 || retentionFirst {
		life = maxAge
	}
	if life == 0 {
		return false
	}
	at := time.UnixMilli(v.stored).Add(life)
	left := min(time.Until(at), life) // the clock of this machine may be behind
	e := &expiry{deletion: v.deletion(key, at), due: time.Now().Add(left + expiryPause)}
	heap.Push(x, e)
	return e.index == 0
}

func (x *expiries) forget(key string) {
	if e := x.byKey[key]; e != nil {
		heap.Remove(x, e.index)
	}
}

// next returns when to call take; zero if no value expires.
func (x *expiries) next() time.Time {
	if len(x.all) == 0 {
		return time.Time{}
	}
	return x.all[0].due
}

// take returns the deletion of the next value, if that has expired.
func (x *expiries) take(ctx context.Context, kv *KV) (deletion KVEntry, ok bool) {
	if len(x.all) == 0 || time.Now().Before(x.all[0].due) {
		return deletion, false
	}
	e := heap.Pop(x).(*expiry)
	// If the partition already has a record from after the expiry, the cluster's clock has passed it. Otherwise ask.
	if !e.deletion.Time.After(x.stored[e.deletion.Partition]) {
		return e.deletion, true
	}
	asking, cancel := context.WithTimeout(ctx, expiryCheckTimeout)
	defer cancel()
	newest, err := kv.newest(asking, e.deletion.Key)
	// If keys are scattered, the node returns an expired value as a tombstone with the same revision.
	if newest != nil && newest.Deleted && newest.Revision == e.deletion.Revision {
		return e.deletion, true
	}
	if err == nil && newest != nil && newest.Revision == e.deletion.Revision { // the clock of this machine is ahead
		e.due = time.Now().Add(10 * expiryPause)
		heap.Push(x, e)
	}
	// The value is gone if the node has no record of the key, or has not answered in time.
	return e.deletion, newest == nil && ctx.Err() == nil // if the key has a newer record, the watch gets that one
}
