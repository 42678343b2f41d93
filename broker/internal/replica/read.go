package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ChunkBytes is about how many bytes of batches one RECORDS carries.
const ChunkBytes = 256 << 10

// OffsetRangeError is the error for an offset above the high watermark. A replica returns it only after its leader has confirmed the
// watermark.
type OffsetRangeError struct{ Offset, High uint64 }

func (e *OffsetRangeError) Error() string { return "offset out of range" }

// Frames are buffers for the frames that reader goroutines build, each of up to a batch and a little more. Without reuse, they would become
// garbage faster than the collector frees it.
var Frames = sync.Pool{New: func() any { return new([]byte) }}

// ReadError turns an error of reading into the one that the reader gets.
func (rs *Replicas) ReadError(p *Partition, err error) *wire.Error {
	var corrupt *storage.CorruptError
	var elsewhere *GoodCopyElsewhereError
	var beyond *OffsetRangeError
	where := fmt.Sprintf("stream %q partition %d", p.Stream().Name, p.Number)
	if we := rs.tierError(where, err); we != nil {
		return we
	}
	switch {
	case errors.As(err, &elsewhere):
		we := rs.ReadError(p, elsewhere.Damage)
		we.Bits |= wire.ErrorRetriable
		we.Message = fmt.Sprintf("%s: offsets %d to %d are damaged on this node: read them from another replica", where, elsewhere.Damage.Start, elsewhere.Damage.End-1)
		return we
	case errors.As(err, &corrupt):
		rs.Metrics.DamagedForReader()
		rs.FoundDamage(p, corrupt)
		rs.Log.Error("a reader met damaged records", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
		return &wire.Error{Code: wire.CodeDataLoss, Value: uint64(corrupt.End),
			Message: fmt.Sprintf("%s: offsets %d to %d are damaged on disk and no good copy exists", where, corrupt.Start, corrupt.End-1)}
	case errors.As(err, &beyond):
		return &wire.Error{Code: wire.CodeOffsetRange, Value: beyond.High,
			Message: fmt.Sprintf("%s: offset %d is above the high watermark %d. If the stream was restored from an older copy, continue at %[3]d", where, beyond.Offset, beyond.High)}
	case errors.Is(err, storage.ErrOutOfRange):
		start := uint64(p.Raft.LogStart())
		return &wire.Error{Code: wire.CodeOffsetRange, Value: start,
			Message: fmt.Sprintf("%s: the log begins at offset %d: retention has deleted the records before", where, start)}
	case errors.Is(err, storage.ErrClosed):
		return &wire.Error{Code: wire.CodeShutdown, Bits: wire.ErrorRetriable, Message: where + " is closed on this node"}
	}
	return rs.WireError(err)
}

// Record returns a copy of the record at an offset, or nil if the stream has not kept it. Error: storage.ErrOutOfRange below the start of the log.
func (p *Partition) Record(offset uint64) (*wire.Record, error) {
	if offset < uint64(p.Raft.LogStart()) {
		return nil, storage.ErrOutOfRange
	}
	reader := p.Raft.Reader(storage.Offset(offset))
	defer reader.Close()
	entries, err := reader.Next(p.Raft.HighWatermark(), 1)
	if err != nil {
		return nil, err
	}
	entries = slices.Clone(entries)
	for i := range entries {
		entries[i].Payload = slices.Clone(entries[i].Payload) // it belongs to the reader
	}
	rec, err := recordAt(entries, offset)
	if rec != nil { // it is in the first entry
		rec = p.AsRead(rec, entries[0].Time, p.DeletionsBy())
	}
	return rec, err
}

// recordAt returns the record with this offset, or nil if the stream has not kept it.
func recordAt(entries []storage.Entry, offset uint64) (*wire.Record, error) {
	for _, e := range entries {
		base := uint64(e.Base)
		for rest := raft.Batches(e); len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return nil, err
			}
			rest = rest[len(b.Bytes):]
			if offset < base+uint64(b.Span) {
				raw, err := b.Raw(nil)
				if err != nil {
					return nil, err
				}
				it, rec := b.Iterate(raw), new(wire.Record)
				for it.Next(rec) {
					if base+uint64(rec.OffsetDelta) == offset {
						return rec, nil
					}
				}
				return nil, it.Err()
			}
			base += uint64(b.Span)
		}
	}
	return nil, nil
}

// Followers are called when the high watermark of a partition has risen.
type Followers struct {
	Led   atomic.Uint64 // the last term in which this node led the partition
	Count atomic.Int32
	mu    sync.Mutex
	next  uint64
	wakes map[uint64]func()
}

func (f *Followers) Add(wake func()) (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wakes == nil {
		f.wakes = make(map[uint64]func())
	}
	f.next++
	id := f.next
	f.wakes[id] = wake
	f.Count.Add(1)
	return sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.wakes, id)
		f.Count.Add(-1)
	})
}

// lead is called when this node begins to lead the partition, before it takes records, and when it stops.
func (f *Followers) lead(leads bool, term storage.Term) {
	if leads {
		f.Led.Store(uint64(term))
	}
}

// wake calls all. The goroutine of the state machine calls it after each commit.
func (f *Followers) wake() {
	if f.Count.Load() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, wake := range f.wakes {
		wake()
	}
}
