package replica

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ChunkBytes is about how many bytes of batches one RECORDS frame carries.
const ChunkBytes = 256 << 10

// Reader reads the records of a partition as clients get them. It includes records in object storage, and leaves out
// erased and expired ones (see view). If records cannot be read, it returns a ReadError and keeps its position. It is
// not safe for concurrent use.
type Reader struct {
	part       *Partition
	log        storage.Reader
	next       uint64 // see Position
	scanned    int64  // see Scanned
	countsOnly bool   // the reader only counts records; see Partition.Survey
	withHidden bool   // it also returns erased and expired records
}

// Reader returns a reader that begins at an offset. The caller closes it.
func (p *Partition) Reader(from uint64) *Reader {
	return &Reader{part: p, log: *p.Raft.Reader(storage.Offset(from)), next: from}
}

// Survey returns a reader for counting records. It waits neither for the object store nor for a repair, and it passes
// over damage. With hidden it also returns the erased and expired records that are still on the disk.
func (p *Partition) Survey(from uint64, hidden bool) *Reader {
	return &Reader{part: p, log: *p.Raft.Log().Reader(storage.Offset(from)), next: from, countsOnly: true, withHidden: hidden}
}

// High returns the high watermark, as far as this replica knows.
func (p *Partition) High() uint64 { return uint64(p.Raft.HighWatermark()) }

// Start returns the first offset that retention has kept.
func (p *Partition) Start() uint64 { return uint64(p.Raft.LogStart()) }

// Position returns the offset at which the next read begins.
func (r *Reader) Position() uint64 { return r.next }

// Seek moves to an offset. It does not touch the disk.
func (r *Reader) Seek(offset uint64) { r.next = offset }

// Allow lets reads return large entries up to the bytes that the caller has reserved, besides entries of ordinary size;
// see memory.Needs.
func (r *Reader) Allow(reserved int) { r.log.Largest = memory.Allowing(reserved) }

// Scanned returns how many bytes Next has read, including those of records that it has left out.
func (r *Reader) Scanned() int64 { return r.scanned }

// Holds reports whether the reader holds a segment, which keeps the file from being deleted. If so, Leave and Close may
// touch the disk.
func (r *Reader) Holds() bool { return r.log.Holds() }

// Leave releases the segment and most of the reader's memory, but keeps the position.
func (r *Reader) Leave() { r.log.Leave() }

// Close releases everything that the reader holds.
func (r *Reader) Close() { r.log.Close() }

// NextHot does what Next does, if it needs neither to read the disk nor to decode a batch. Otherwise it returns false.
// An event loop may call it.
func (r *Reader) NextHot(limit uint64, maxBytes int) (c Chunk, ok bool) {
	from := r.next
	limit, lost := r.part.limitBeforeLoss(from, limit)
	if lost != nil || r.afterSkippedRange() > from || !r.part.showsAll(from) {
		// Leave losses, skipped ranges and hidden records to Next.
		return c, false
	}
	if r.log.Holds() && uint64(r.log.Position()) != from {
		// Seeking would release the segment that the reader holds, which may touch the disk.
		return c, false
	}
	r.log.Seek(storage.Offset(from))
	entries, err := r.log.NextHot(storage.Offset(limit), maxBytes)
	if err != nil {
		return c, false
	}
	r.advance(uint64(r.log.Position()), limit)
	return Chunk{entries: entries, from: from, to: limit}, true
}

// advance moves to the end of a read. It does not stop inside the offsets that a recovery has skipped. A mirror that
// got that range in pieces would mistake it for removed records.
func (r *Reader) advance(next, limit uint64) {
	r.next = next // afterSkippedRange reads it
	r.next = max(next, min(r.afterSkippedRange(), limit))
}

// Next returns about maxBytes of the records from Position up to limit, and moves past them. Offsets may have no
// record, so Position can rise without a result. The result is valid until the next call of Next, NextHot, Leave or
// Close.
//
// Errors: *ReadError; others if the partition is closed or the disk fails.
func (r *Reader) Next(limit uint64, maxBytes int) (Chunk, error) {
	past := min(r.afterSkippedRange(), limit)
	if past <= r.next {
		return r.nextChunk(limit, maxBytes)
	}
	// The position is inside a range that a recovery has skipped. Move past it first. That is progress, which an error
	// would hide from the caller, so this call returns none.
	r.next = past
	if past == limit {
		return Chunk{}, nil
	}
	chunk, _ := r.nextChunk(limit, maxBytes) // the next call meets an error again, at its own position
	return chunk, nil
}

func (r *Reader) nextChunk(limit uint64, maxBytes int) (Chunk, error) {
	from := r.next
	v := view{}
	if !r.countsOnly {
		var lost error
		limit, lost = r.part.limitBeforeLoss(from, limit)
		if lost != nil {
			return Chunk{}, lost
		}
	}
	if !r.withHidden {
		waited, err := r.part.awaitMissedChanges()
		if err != nil {
			return Chunk{}, err
		}
		if waited && from < r.part.Start() && !r.part.Tiered() { // deleted, although the log has them for a while
			return Chunk{}, r.part.ReadError(from, storage.ErrOutOfRange)
		}
		v = r.part.viewFrom(from) // before the read, because an erasure may end during it
	}
	entries, err := r.read(storage.Offset(limit), maxBytes)
	if err != nil {
		return Chunk{}, r.part.ReadError(from, err)
	}
	next := uint64(r.log.Position())
	for i := range entries {
		r.scanned += int64(len(entries[i].Payload))
	}
	entries, next, err = v.entries(entries, from, min(next, limit), maxBytes)
	if err != nil {
		return Chunk{}, err
	}
	r.advance(max(from, next), limit)
	if r.part.Latest() != nil && !r.countsOnly {
		// Tell compaction where this reader is, so that it keeps the tombstones that the reader is about to reach.
		r.part.Latest().NoteRead(from, r.next)
	}
	return Chunk{entries: entries, from: from, to: limit}, nil
}

// read returns the next entries as they are stored.
func (r *Reader) read(limit storage.Offset, maxBytes int) ([]storage.Entry, error) {
	p := r.part
	r.log.Seek(storage.Offset(r.next))
	entries, err := r.log.Next(limit, maxBytes)
	switch {
	case err == nil:
	case r.countsOnly:
		if damage := p.NoteDamage(err); damage != nil && damage.End > r.log.Position() {
			r.log.Seek(damage.End)
			return nil, nil
		}
	case errors.Is(err, storage.ErrOutOfRange) && p.Tiered() && p.Replicated() && !p.Raft.IsLeader():
		// A replica that was far behind its leader may not know yet that the records are in the object store.
		if err := p.Confirm(p.replicas.Ctx); err != nil {
			return nil, err
		}
		return r.log.Next(limit, maxBytes)
	}
	return entries, err
}

// At calls visit for the record at an offset. It returns false if the offset has none: it was erased, has expired, or
// is not committed yet. The errors are those of Reader.Next.
func (p *Partition) At(offset uint64, visit func(*Record)) (found bool, err error) {
	return p.AtWithin(offset, 0, visit)
}

// AtWithin does what At does, and limits the size of the entry to largest; see storage.Reader.Largest.
func (p *Partition) AtWithin(offset uint64, largest int, visit func(*Record)) (found bool, err error) {
	err = p.chunkAt(offset, largest, func(c Chunk) error {
		return c.Records(func(r *Record) {
			found = true
			visit(r)
		})
	})
	return found, err
}

// Record returns a copy of the record that At finds, or nil. largest is a limit like storage.Reader.Largest.
func (p *Partition) Record(offset uint64, largest int) (*wire.Record, error) {
	var run *wire.Run
	err := p.chunkAt(offset, largest, func(c Chunk) (err error) {
		if len(c.entries) > 0 && uint64(c.entries[0].Base) <= offset {
			run, err = raft.Single(c.entries[0], storage.Offset(offset), func(*wire.Record) bool { return true })
		}
		return err
	})
	if run == nil {
		return nil, err
	}
	return FirstRecord(run.Batches), nil
}

// FirstRecord returns the first record of a batch; nil if there is none, or if the batch is not valid.
func FirstRecord(batch []byte) *wire.Record {
	b, err := wire.ParseBatch(batch)
	if err != nil || b.Verify() != nil {
		return nil
	}
	raw, err := b.Raw(nil)
	it := b.Iterate(raw)
	rec := new(wire.Record)
	if err == nil && it.Next(rec) {
		return rec
	}
	return nil
}

// chunkAt calls use with a chunk of at most one entry, which is limited to one offset.
func (p *Partition) chunkAt(offset uint64, largest int, use func(Chunk) error) error {
	if offset >= p.High() {
		return nil
	}
	if _, lost := p.limitBeforeLoss(offset, offset+1); lost != nil {
		return lost
	}
	if _, err := p.awaitMissedChanges(); err != nil {
		return err
	}
	if offset >= uint64(p.Raft.LocalStart()) { // faster than a Reader, which reads ahead
		v := p.viewFrom(offset)
		err := p.Raft.Log().EntryAt(storage.Offset(offset), largest, func(e storage.Entry) error {
			entries, _, err := v.entries([]storage.Entry{e}, offset, offset+1, 1)
			if err != nil {
				return err
			}
			return use(Chunk{entries: entries, from: offset, to: offset + 1})
		})
		if !errors.Is(err, storage.ErrOutOfRange) {
			// The local log has answered. Only ErrOutOfRange goes on: the entry has left the log since the check above,
			// and may be in object storage.
			return p.ReadError(offset, err)
		}
	}
	if offset < p.Start() && !p.Tiered() { // the log may have the record for a while
		return p.ReadError(offset, storage.ErrOutOfRange)
	}
	r := p.Reader(offset)
	defer r.Close()
	r.log.Largest = largest
	c, err := r.Next(offset+1, 1)
	if err != nil {
		return err
	}
	return use(c)
}

// Chunk is the result of one read.
type Chunk struct {
	entries  []storage.Entry
	from, to uint64
}

// Run is a sequence of complete, consecutive batches.
type Run struct {
	wire.Run
	End        uint64 // the offset after the last batch
	BatchCount uint64
}

// Runs yields the batches without decoding them. The first ones may begin before the position of the read, and the last
// ones may end after its limit.
func (c Chunk) Runs(yield func(Run) bool) {
	for i := range c.entries {
		// An entry that only fills a gap in restored offsets has no batches.
		if run := runOf(&c.entries[i]); len(run.Batches) > 0 && !yield(run) {
			return
		}
	}
}

func runOf(e *storage.Entry) Run {
	return Run{
		Run: wire.Run{
			Base:    uint64(e.Base),
			Epoch:   uint64(e.Term),
			Time:    uint64(e.Time),
			Batches: raft.Batches(*e),
		},
		End:        uint64(e.Base) + uint64(e.Records),
		BatchCount: uint64(raft.BatchCount(*e)),
	}
}

// Record is a record with its place in the log.
type Record struct {
	*wire.Record
	Offset uint64
	Epoch  uint64 // of the leader that stored it
	Stored int64  // when that node received it, Unix ms
}

// Records calls visit for each record between the position of the read and its limit. The record is valid until visit
// returns.
func (c Chunk) Records(visit func(*Record)) error {
	return c.While(func(r *Record) bool {
		visit(r)
		return true
	})
}

// While does what Records does, but stops when visit returns false. It decodes no batch after that.
func (c Chunk) While(visit func(*Record) bool) error {
	r := new(Record)
	more := true
	for _, e := range c.entries {
		r.Epoch = uint64(e.Term)
		r.Stored = e.Time
		err := raft.RecordsFrom(e, storage.Offset(c.from), func(at storage.Offset, record *wire.Record) bool {
			r.Record = record
			r.Offset = uint64(at)
			more = r.Offset < c.to && visit(r)
			return more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}
