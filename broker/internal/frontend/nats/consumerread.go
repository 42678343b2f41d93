package nats

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// readOne reads one record. It returns nil if the record is gone.
func (k *consumer) readOne(offset uint64) (r *messages.Message, err error) {
	k.stream.mu.Lock()
	visible := !k.stream.index.Gone(offset)
	k.stream.mu.Unlock()
	if !visible {
		return nil, nil
	}
	return messages.Poll(k.stream.log, &k.largeTurn, offset)
}

// read returns the record at an offset, which is above those that it returned before, and reads further ones ahead. It
// returns nil if the record is gone.
func (k *consumer) read(offset uint64) (*messages.Message, error) {
	if now := k.stream.log.Erasures(); now != k.erasures {
		// An erasure has run since the last prefetch, and the prefetched copies may include erased records.
		k.erasures = now
		k.prefetched = nil
	}
	// prefetch has found this range lost, so the log is not read again for each of its offsets.
	if offset >= k.lost.Start && offset < k.lost.End {
		return nil, streamrules.ErrLost
	}
	skipped := 0
	for skipped < len(k.prefetched) && k.prefetched[skipped].Offset < offset {
		skipped++
	}
	k.prefetched = k.prefetched[skipped:]
	if len(k.prefetched) == 0 || k.prefetched[0].Offset > offset {
		err := k.prefetch(offset)
		if memory.Needs(err) > 0 { // the reader has stopped at a large record
			return k.readOne(offset)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(k.prefetched) == 0 || k.prefetched[0].Offset != offset {
		// The log was read past the offset and has no matching record there.
		return nil, nil
	}
	r := k.prefetched[0]
	k.prefetched = k.prefetched[1:]
	expired := r.TTL > 0 && k.storedAt(r).UnixMilli()+r.TTL <= k.stream.log.part.ExpiryTime()
	if expired { // the prefetched copy is out of date, so ask the log again
		return k.readOne(offset)
	}
	return r, nil
}

// storedAt returns the time from which a record's TTL and the pace of a replay count.
func (k *consumer) storedAt(r *messages.Message) time.Time {
	if r.TTL == 0 && k.config.Replay != "original" { // nothing depends on it, so the clock is not read
		return r.Time
	}
	return time.UnixMilli(k.stream.rules.StoredAt(r.Offset, r.Time.UnixMilli()))
}

// maxSkipByReading is how many records the reader skips by reading on. For a longer distance, it seeks.
const maxSkipByReading = 1 << 10

// prefetch replaces k.prefetched with the matching records from an offset on, as far as one read of the log goes.
func (k *consumer) prefetch(offset uint64) error {
	if k.reader == nil {
		k.reader = k.stream.log.Reader(offset)
		k.readerAt = offset
		k.reader.Allow(0) // no large records
	} else if offset < k.readerAt || offset > k.readerAt+maxSkipByReading {
		k.reader.Seek(offset)
		k.readerAt = offset
	}
	k.prefetched = nil
	k.prefetchedBytes = 0
	for k.readerAt <= offset {
		before := k.readerAt
		next, err := k.reader.Next(func(r *streamrules.Record) {
			if r.Offset >= offset && k.ledger.Matches(string(r.Subject)) {
				k.prefetched = append(k.prefetched, messages.CopyOf(r))
				k.prefetchedBytes += recordBytes + int64(protocol.SizeOf(r.Record))
			}
		})
		if errors.Is(err, streamrules.ErrLost) && next > before {
			// The reader has skipped a lost range. That is an error only if the wanted offset is in the range.
			k.readerAt = next
			k.lost = subjectindex.Loss{Start: before, End: next}
			if offset < next {
				return err
			}
			continue
		}
		if memory.Needs(err) > 0 && next < offset { // the consumer does not want that large record
			k.reader.Seek(offset)
			k.readerAt = offset
			continue
		}
		if err != nil {
			k.reader.Close()
			k.reader = nil
			k.prefetched = nil
			return err
		}
		k.readerAt = next
		if next == before {
			// The reader is at the end of the log.
			break
		}
	}
	return nil
}
