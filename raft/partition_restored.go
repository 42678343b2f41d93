package raft

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// maxRestoredOffsets is how far one call of Restore may move the end of a partition. The limit bounds memory: skipped
// offsets need entries too, one for each maxRecords of them, and Restore builds all entries before it proposes the
// first. A million records a second reach the limit after nine years.
const maxRestoredOffsets = 1 << 48

// applyRestored applies a restored entry that is not void.
func (p *Partition) applyRestored(e storage.Entry, h entryfmt.Header) {
	p.mu.Lock()
	p.state.advance(h.Time)
	p.setEndLocked(e)
	p.tail = max(p.tail, p.state.end)
	p.mu.Unlock()
	p.raiseHighWatermark(p.state.end)
	p.cfg.Advanced()
}

// Restore appends records with the offsets, times and bytes that they had in another log. runs are in the order of
// their offsets. The partition must end at the first offset that is missing: Restore skips batches below its end.
// Offsets up to end that no batch covers stay free.
//
// Nobody may publish to the partition at the same time. All entries are written by the rules of that kind of entry
// (internal/entryfmt/restored.go), so a call whose outcome is unknown can be repeated. It works only on the leader and
// waits for the commit. It returns where the partition ends.
//
// Errors: ErrFormat for batches that cannot be stored, times that go back, and offsets more than 2^48 above the end;
// ErrNotLeader, ErrUnknownOutcome, ErrFailed, ErrClosed.
func (p *Partition) Restore(ctx context.Context, runs []wire.Run, end storage.Offset) (storage.Offset, error) {
	if !p.IsLeader() {
		return p.HighWatermark(), p.group.notLeader()
	}
	at := p.HighWatermark()
	const maxOffset = 1 << 62
	b := entryBuilder{base: at, at: at, limit: min(at+maxRestoredOffsets, maxOffset), time: p.LastTime()}
	for i := range runs {
		if err := b.add(&runs[i]); err != nil {
			return p.HighWatermark(), err
		}
	}
	if err := b.skipTo(end); err != nil {
		return p.HighWatermark(), err
	}
	b.seal()
	futures := make([]Future, len(b.entries))
	for i, e := range b.entries {
		futures[i] = p.group.Propose(ctx, e)
	}
	var failed error
	for _, f := range futures {
		if _, err := f.Wait(); err != nil && failed == nil {
			failed = fmt.Errorf("raft: restoring records of group %d: %w", p.cfg.ID, err)
		}
	}
	return p.HighWatermark(), failed
}

// entryBuilder builds the entries for Restore from runs of records.
type entryBuilder struct {
	at      storage.Offset // where the next batch goes
	limit   storage.Offset // the highest offset to skip to
	time    int64
	entries [][]byte

	base    storage.Offset // of the entry that is being filled
	batches int
	region  []byte // its batches, back to back
}

// add adds the batches of a run from r.at on.
func (r *entryBuilder) add(run *wire.Run) error {
	offset := storage.Offset(run.Base)
	r.region = slices.Grow(r.region, min(len(run.Batches), MaxEntryBytes))
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err == nil {
			err = b.Verify()
		}
		if err != nil {
			return rpc.Malformed("batch", "at offset %d: %v", offset, err)
		}
		rest = rest[len(b.Bytes):]
		from := offset
		offset += storage.Offset(b.Span)
		switch {
		case offset <= r.at:
			continue
		case from < r.at:
			return rpc.Malformed("batch", "offset %d is in the middle of the batch at %d", r.at, from)
		case int64(run.Time) < r.time:
			return rpc.Malformed("batch", "at offset %d: the time %d is below %d", from, run.Time, r.time)
		}
		if err := r.skipTo(from); err != nil {
			return err
		}
		if int64(run.Time) != r.time || len(r.region)+len(b.Bytes) > MaxEntryBytes || r.batches == maxBatches {
			r.seal()
		}
		r.time = int64(run.Time)
		r.region = append(r.region, b.Bytes...)
		r.batches++
		r.at = offset
	}
	return nil
}

// skipTo leaves the offsets below to free. They belong to the entry that is being filled, which ends there.
func (r *entryBuilder) skipTo(to storage.Offset) error {
	if to > r.limit {
		return rpc.Malformed("offset", "%d is too far above the end of the partition: this call can reach %d", to, r.limit)
	}
	for to > r.at {
		r.at = min(to, r.base+maxRecords)
		r.seal()
	}
	return nil
}

// seal ends the entry that is being filled.
func (r *entryBuilder) seal() {
	if r.at > r.base {
		r.entries = append(r.entries, entryfmt.EncodeRestored(r.base, uint32(r.at-r.base), r.time, r.batches, r.region))
	}
	r.base = r.at
	r.batches = 0
	r.region = r.region[:0] // the entry has a copy
}
