package replica

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// StoredAt returns the time, in Unix ms, from which the age of a record counts. That is normally stamp, the time stored
// with the record. It is earlier if the leader's clock was ahead; raft.Partition.StoredAt has the rule. It reads this
// node's clock.
func (p *Partition) StoredAt(offset uint64, stamp int64) int64 {
	return p.StoredBy(offset, stamp, p.replicas.Config().Clock().UnixMilli())
}

// StoredBy does what StoredAt does, for a caller that has already read the clock. now is in Unix ms.
func (p *Partition) StoredBy(offset uint64, stamp, now int64) int64 {
	return p.Raft.StoredAt(storage.Offset(offset), stamp, now)
}

// AgedBelow returns an offset below which all records are known to be at least age old, whatever their timestamps say.
func (p *Partition) AgedBelow(age time.Duration) uint64 { return uint64(p.Raft.AgedBelow(age)) }

// Resolve returns the offset at which a reader with the given starting point begins. It may read the disk.
//
// A leader with a wrong clock may have stamped records with a future time. If a start time in the past leads to such
// records, their real age decides, and not their timestamps.
func (p *Partition) Resolve(start wire.Start) (uint64, error) {
	at, err := p.ResolveByStamp(start)
	if err != nil || start.From != wire.FromTime {
		return at, err
	}
	now := p.replicas.Config().Clock()
	nowMs := uint64(max(now.UnixMilli(), 0))
	agedBelow := p.AgedBelow(now.Sub(time.UnixMilli(int64(start.Value))))
	if start.Value > nowMs || agedBelow <= at { // no record from at on is known to be older than the start time
		return at, nil
	}
	// Skip the records that are too old only if the one at the offset at has a timestamp in the future.
	if firstFuture, err := p.findTime(nowMs + 1); err != nil || firstFuture > at {
		return at, err
	}
	return agedBelow, nil
}

// AppendTime returns the log append time of the committed record at an offset, in Unix milliseconds, or 0 if the local
// log does not have it. It may read the disk.
func (p *Partition) AppendTime(offset uint64) int64 {
	at := storage.Offset(offset)
	r := p.Raft.Reader(at)
	defer r.Close()
	entries, err := r.Next(at+1, 1)
	if err != nil || len(entries) == 0 {
		return 0
	}
	return entries[0].Time
}
