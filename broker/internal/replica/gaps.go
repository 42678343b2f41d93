package replica

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
)

// GapsBelow returns the offset below which records may have been removed from the middle of the local log, by
// compaction or an erasure. It is 0 if there is no such part.
func (p *Partition) GapsBelow() uint64 {
	if b := p.Raft.Log().Bounds(); b.Settled > b.Start {
		return uint64(b.Settled)
	}
	return 0
}

// HasRemovals reports whether anything but retention and compaction may ever have removed records, here or at the
// source of a copy.
func (p *Partition) HasRemovals() bool {
	return streamnotes.Copied(p.Stream()) || p.Erasures.Removals() != 0 || p.Hides()
}

// Gapless reports whether readers are sure to get a record for each offset from Start to High, except for those that a
// recovery has skipped. If not, a count computed from offsets is only an upper limit. It does not read the disk.
func (p *Partition) Gapless() bool {
	st := p.Stream()
	start := p.Start()
	if start >= p.High() {
		return true
	}
	corrupt := func(l catalog.Loss) bool { return !l.Skipped() && l.End > start }
	switch {
	case st.KeepLatest > 0, streamnotes.Copied(st), p.Hides(), p.GapsBelow() > start:
		return false
	case p.Tiered() && p.Erasures.Removals() != 0: // the gaps may have moved to the object store
		return false
	}
	return !slices.ContainsFunc(p.placed().Losses, corrupt)
}
