package latest

import (
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// listBytes is about how many bytes of records one List reads.
const listBytes = 8 << 20

// Listing says what List returns.
type Listing struct {
	Filter   string // of subjects
	KeysOnly bool   // without values
	MaxBytes int    // the result ends with the batch that reaches this size
	// Largest limits the size of an entry, as storage.Reader.Largest does. List stops before a larger entry. If that is
	// the first entry that List reads, it fails with a *storage.LargeError.
	Largest int

	Subjects interface{ Allows(subject []byte) bool } // selects among the subjects that Filter matches; nil: all
}

func (l *Listing) wants(subject []byte) bool {
	return wire.Match(l.Filter, subject) && (l.Subjects == nil || l.Subjects.Allows(subject))
}

// lister reads records for List.
type lister struct {
	Listing
	part *raft.Partition
	dir  *directory
	// from is the next offset to examine: runs has the results for the offsets before it. high is the high watermark at
	// the start of the call.
	from, high storage.Offset
	now        int64  // as for Record.Expired; 0 if no record can expire
	raw        []byte // for decompressing
	runs       []wire.Run
	size       int
}

// List returns the newest record of each key, of the keys whose newest record is at or after an offset. Deletions count
// as records. The caller continues at next until that is high, the high watermark. If keys change between the calls, it
// gets their later records too.
//
// It reads all records from the offset on. That is cheap after a Pass, which leaves few besides the newest.
func (k *Keeper) List(from storage.Offset, what Listing) (runs []wire.Run, next, high storage.Offset, err error) {
	high = k.part.HighWatermark() // first, so the directory has all records below it
	dir, err := k.advance()
	if err == nil {
		// A corrupt range may hold a newer record of any key, so List could return a replaced record as the newest. It
		// fails until the range is repaired, unless no replica has a good copy.
		err = k.checkNoRepairPending(dir, from)
	}
	if err != nil {
		return nil, from, high, err
	}
	l := &lister{
		part:    k.part,
		Listing: what,
		dir:     dir,
		from:    max(from, k.part.LogStart()),
		high:    high,
		now:     k.cfg.Now(),
	}
	r := k.part.Reader(l.from)
	defer r.Close()
	r.Largest = what.Largest
	for read := 0; l.from < high && l.size < what.MaxBytes && read < listBytes; {
		entries, err := r.Next(high, min(advanceBytes, what.MaxBytes-l.size))
		if errors.Is(err, storage.ErrOutOfRange) && k.part.LogStart() > l.from {
			// The log start has passed the reader since List began. Continue at the first record that is left.
			l.from = k.part.LogStart()
			r.Seek(l.from)
			continue
		}
		if _, large := errors.AsType[*storage.LargeError](err); large && read > 0 {
			// Return what has been read. The caller's next call begins at the large entry, and gets the error.
			break
		}
		if err != nil {
			return nil, from, high, err
		}
		if len(entries) == 0 {
			l.from = high
		}
		for _, e := range entries {
			read += len(e.Payload)
			if full, err := l.addEntry(e); full || err != nil {
				return l.runs, l.from, high, err
			}
		}
	}
	return l.runs, l.from, high, nil
}

// addEntry adds the newest records of an entry to the result. It returns true if the result is full before the end of
// the entry.
func (l *lister) addEntry(e storage.Entry) (full bool, err error) {
	base := e.Base
	for rest := raft.Batches(e); len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return false, err
		}
		if l.size >= l.MaxBytes {
			// The next call resumes at this batch. max keeps it from going back, if List began after base.
			l.from = max(l.from, base)
			return true, nil
		}
		rest = rest[len(b.Bytes):]
		// A mixed batch has several subjects, so addBatch filters its records one by one.
		if b.Mixed() || l.wants(b.Subject) {
			if err := l.addBatch(&b, base, e); err != nil {
				return false, err
			}
		}
		base += storage.Offset(b.Span)
	}
	// Advance to the end of the entry, not of its last batch: the last offsets of an entry may have no records.
	l.from = min(max(l.from, e.Base+storage.Offset(e.Records)), l.high)
	return false, nil
}

// addBatch adds the newest records of a batch to the result. base is the batch's first offset, and e is its entry.
func (l *lister) addBatch(b *wire.Batch, base storage.Offset, e storage.Entry) error {
	raw, err := b.Raw(l.raw)
	if err != nil {
		return err
	}
	if b.Compressed() {
		l.raw = raw[:0]
	}
	out, err := wire.AppendKeys(nil, b, raw, func(rec *wire.Record) (keep, value bool) {
		at := base + storage.Offset(rec.OffsetDelta)
		selected := at >= l.from && at < l.high && (!b.Mixed() || l.wants(rec.Subject))
		isNewest := selected && l.dir.newestBelow(digestOf(KeyOf(rec)), at, l.high)
		keep = isNewest && (l.now == 0 || !rec.Expired(l.part.StoredAt(at, e.Time, l.now), l.now))
		// A record with DeletedHeader keeps its value even for KeysOnly. With that header and an empty value, the
		// reader would take the record for a tombstone.
		return keep, !l.KeysOnly || hasDeletedHeader(rec)
	})
	if len(out) > 0 {
		l.runs = append(l.runs, wire.Run{Base: uint64(base), Epoch: uint64(e.Term), Time: uint64(e.Time), Batches: out})
		l.size += len(out) + runOverhead
	}
	return err
}
