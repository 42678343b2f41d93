package replica

import (
	"slices"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// view decides what readers get of records that are still on the disk, but are erased, removed or expired.
//
// Such a record becomes a gap. But in a compacted stream, readers get a tombstone (wire.Record.Deletion) in place of an
// expired record. Otherwise the key's older value would be the last one that they see.
//
// The zero view shows all records. A view is not safe for concurrent use.
type view struct {
	part       *raft.Partition // gives the age of records; needed only if now is set
	now        int64           // Unix ms; 0: no record can expire
	tombstones bool            // expired records become tombstones
	erased     *erase.Matcher  // nil: no erasure is unfinished
}

// viewFrom returns the present view of the records from an offset on. Call awaitMissedChanges first.
func (p *Partition) viewFrom(offset uint64) view {
	v := view{part: p.Raft, now: p.ExpiryTime(), tombstones: p.Latest() != nil}
	if offset < p.Erasures.end.Load() {
		v.erased = p.Erasures.matcher()
	}
	return v
}

// ExpiryTime returns the time that decides whether a record has expired, in Unix ms; 0 if no record of the partition
// can expire.
func (p *Partition) ExpiryTime() int64 {
	if !p.Erasures.Expire.Load() {
		return 0
	}
	return p.replicas.disk.ClusterTime.Cap(p.replicas.Config().Clock()).UnixMilli()
}

// showsAll reports whether readers get the records from an offset on as they are stored.
func (p *Partition) showsAll(from uint64) bool {
	return !p.hasMissedChanges() && !p.Erasures.Expire.Load() && from >= p.Erasures.end.Load()
}

// Hides reports whether readers may get fewer records than the disk has.
func (p *Partition) Hides() bool {
	if p.Erasures.Expire.Load() && p.Latest() == nil { // without compaction, expired records leave gaps
		return true
	}
	return p.Erasures.Unfinished()
}

// entries applies the view to the stored entries with the offsets [from, to). It returns the result, and the offset at
// which the result ends. That may be before to, after about maxBytes, because a batch that loses records is returned
// uncompressed and so can grow.
func (v *view) entries(
	stored []storage.Entry, from, to uint64, maxBytes int,
) (out []storage.Entry, end uint64, err error) {
	if v.now == 0 && v.erased == nil {
		return stored, to, nil
	}
	const runHead = 4 * 10 // the largest size of a run without its batches
	// fits subtracts the batches from maxBytes, and reports whether they fit. The first ones always do.
	fits := func(batches []byte) bool {
		maxBytes -= runHead + len(batches)
		return maxBytes >= 0 || len(out) == 0
	}
	for i := range stored {
		whole := runOf(&stored[i])
		run := whole.Run
		if !v.mayChange(whole) {
			if !fits(run.Batches) {
				return out, run.Base, nil
			}
			out = append(out, stored[i])
			continue
		}
		// Filter the entry batch by batch. Each batch with records left becomes an entry of its own. A batch that ends
		// before from is skipped without being decoded.
		for rest := run.Batches; len(rest) > 0 && run.Base < to; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return nil, from, err
			}
			run.Batches = nil
			if run.Base+uint64(b.Span) > from {
				run.Batches, err = v.batch(&b, run.Base, int64(run.Time))
				if err != nil {
					return nil, from, err
				}
			}
			if len(run.Batches) > 0 {
				if !fits(run.Batches) {
					return out, run.Base, nil
				}
				e, err := raft.EntryOf(&run)
				if err != nil {
					return nil, from, err
				}
				out = append(out, e)
			}
			rest = rest[len(b.Bytes):]
			run.Base += uint64(b.Span)
		}
	}
	return out, to, nil
}

// mayChange reports whether the view may hide or replace a record of the run. It decompresses no batch.
func (v *view) mayChange(run Run) bool {
	if v.erased != nil && v.erased.Reaches(storage.Offset(run.Base), storage.Offset(run.End)) {
		return true
	}
	for rest := run.Batches; v.now != 0 && len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		// Only decompressing would show whether a compressed batch has records that expire, so assume that it has. For
		// a batch that does not parse, the caller runs into the same error and returns it.
		if err != nil || b.Compressed() || wire.MayExpire(b.Bytes) {
			return true
		}
		rest = rest[len(b.Bytes):]
	}
	return false
}

// viewBuffers hold the records of a batch, and what is left of it.
type viewBuffers struct{ raw, left []byte }

var viewPool = sync.Pool{New: func() any { return new(viewBuffers) }}

// batch applies the view to one batch. stored is the time of the batch's entry. The result is empty if no record is
// left.
func (v *view) batch(b *wire.Batch, base uint64, stored int64) ([]byte, error) {
	if v.now != 0 {
		stored = v.part.StoredAt(storage.Offset(base), stored, v.now)
	}
	buffers := viewPool.Get().(*viewBuffers)
	defer viewPool.Put(buffers)
	raw, err := b.Raw(buffers.raw)
	if err != nil {
		return nil, err
	}
	if b.Compressed() {
		buffers.raw = raw[:0]
	}
	keep := func(r *wire.Record) bool {
		if v.erased != nil && v.erased.Match(storage.Offset(base+uint64(r.OffsetDelta)), r) {
			return false
		}
		// In a compacted stream an expired record is kept here, and AppendDeleting turns it into a tombstone.
		return v.now == 0 || v.tombstones || !r.Expired(stored, v.now)
	}
	buffers.left, err = wire.AppendDeleting(buffers.left[:0], b, raw, keep, stored, v.now)
	// buffers goes back to the pool, so the result must not point into it. An unchanged batch needs no copy.
	if slices.Equal(buffers.left, b.Bytes) {
		return b.Bytes, err
	}
	return slices.Clone(buffers.left), err
}

// applyToKeyRun applies the view to a run that latest.Keeper has returned, which has one batch. Such a run has expired
// records only if the keys are scattered (scattered.go).
func (v *view) applyToKeyRun(run *wire.Run, scattered bool) error {
	if v.erased == nil && (v.now == 0 || !scattered) {
		return nil
	}
	b, err := wire.ParseBatch(run.Batches)
	if err == nil {
		run.Batches, err = v.batch(&b, run.Base, int64(run.Time))
	}
	return err
}
