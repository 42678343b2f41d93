package raft

import (
	"slices"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

const (
	// entriesPerRoundTrip limits the entries that are not full, because each costs CPU on all replicas. A batch waits at
	// most that fraction of a round trip for its entry.
	entriesPerRoundTrip = 16
	// maxPipelined is how many entries may be in flight while they wait for the network.
	maxPipelined = entriesPerRoundTrip * 3 / 2
)

// pace lets a partition submit more than PartitionConfig.InFlight entries while those in flight wait only for the
// network: they are on the leader's disk, and the round trip to a majority takes longer than that write did.
type pace struct {
	far       atomic.Bool   // the round trip is that long; changed under Partition.mu, which guards the other fields
	lastWrite time.Duration // from seal to disk, of the last entry
	next      time.Time     // an entry that is not full waits until then
	timer     *time.Timer   // created by the first wait
}

// afterWrite is called when entries are on this node's disk. It ends the partition's turn at the disk. If roundTrip,
// the time to a majority, is long, it also schedules the next entry without waiting for the commit.
func (p *Partition) afterWrite(logs []*hraft.Log, roundTrip time.Duration) {
	p.endTurn()
	c := &p.pace
	if roundTrip < farRoundTrip && !c.far.Load() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if roundTrip < farRoundTrip {
		c.far.Store(false)
		return
	}
	for _, o := range p.inFlight {
		// raft passes the proposed slice on, so the address of its first byte identifies the entry.
		isEntry := func(l *hraft.Log) bool { return len(l.Data) > 0 && &l.Data[0] == &o.buf[0] }
		if o.written || !slices.ContainsFunc(logs, isEntry) {
			continue
		}
		took := time.Since(o.sealed)
		write := min(took, c.lastWrite) // one slow write must not delay the next entry too
		o.written = true
		c.lastWrite = took
		c.far.Store(roundTrip > write)
		// raft commits nothing while it writes, so leave it as much time between writes as a write takes.
		c.next = o.sealed.Add(max(roundTrip/entriesPerRoundTrip, 2*write))
	}
	p.flushLocked()
}

// hasRoomLocked reports whether the entries in flight allow another one. If it is only too early for that, a timer
// flushes the queue.
func (p *Partition) hasRoomLocked() bool {
	c := &p.pace
	switch {
	case len(p.inFlight) < p.cfg.InFlight:
		return true
	case !c.far.Load() || len(p.inFlight) >= maxPipelined || p.queueEmptyLocked():
		return false
	case slices.ContainsFunc(p.inFlight, func(o *outgoing) bool { return !o.written }):
		return false
	}
	wait := time.Until(c.next)
	switch {
	case wait <= 0 || len(p.full) > 0:
		return true
	case c.timer == nil:
		c.timer = time.AfterFunc(wait, p.Flush)
	default:
		c.timer.Reset(wait)
	}
	return false
}

// Distance returns the round trip to a majority if the network is what entries wait for, and otherwise 0. It does not
// block.
func (p *Partition) Distance() time.Duration {
	if !p.pace.far.Load() {
		return 0
	}
	if r := p.group.current(); r != nil {
		return r.trans.quorumRoundTrip()
	}
	return 0
}
