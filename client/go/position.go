package client

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A stream can be replaced by an older copy of itself: a restored backup, a copy of a data directory, or a promoted mirror.
// The copy reuses the offsets that it lacks for new records, and a reader that has already passed those offsets would
// skip them. So a saved position also carries a time. The position is stale if it lies beyond the end of the partition,
// or if a matching record before it was stored after that time. firstUnread checks that, for all protocols.

// Position says where reading continues in one partition. An application saves it and gives it to FromPositions, to
// continue exactly there.
type Position struct {
	Stream    string `json:"stream"`
	StreamID  uint64 `json:"stream_id"` // identifies the stream: a later stream with the same name has another id
	Partition uint32 `json:"partition"`
	Offset    uint64 `json:"offset"` // of the next record

	// Seen and SeenTime describe a record that the application has had before. With them, FromPositions notices if the
	// stream was restored from an older copy and has other records there now. They may be 0.
	Seen     uint64 `json:"seen,omitempty"`      // offset of that record
	SeenTime int64  `json:"seen_time,omitempty"` // when the broker stored it, Unix ms

	// With these, FromPositions also notices a restore if the application has had no record of the partition, or none
	// since the copy was made. They may be 0.
	StreamCreated int64 `json:"stream_created,omitempty"` // when this copy of the stream was created or restored, Unix ms
	// Without Seen: no matching record before Offset was stored later, Unix ms.
	PassedTime int64  `json:"passed_time,omitempty"`
	Checksum   uint32 `json:"checksum,omitempty"` // shows whether the application has changed Offset or its filter
}

// checkable reports whether the position has more than an offset.
func (p Position) checkable() bool { return p.SeenTime != 0 || p.StreamCreated != 0 }

// hadSeen is the bit of a Checksum which says that the position had a SeenTime.
const hadSeen = 1

func (p Position) checksum(filter string) uint32 {
	sum := crc32.ChecksumIEEE(binary.LittleEndian.AppendUint64([]byte(filter), p.Offset)) &^ hadSeen
	if p.SeenTime != 0 {
		sum |= hadSeen
	}
	return sum
}

// FirstUnread checks a saved offset of a partition against a restore from an older copy. The application has had all
// records before that offset that match filter, and none of them was stored after the time valid. FirstUnread returns the offset
// if that still holds. Otherwise it returns a lower one, at which the application skips nothing. FromPositions does
// this by itself.
//
// It waits while the partition is down. Errors: ErrUnknownStream, ErrUnknownPartition, ErrDenied, and that of ctx.
func (c *Client) FirstUnread(
	ctx context.Context, filter, stream string, partition uint32, offset uint64, valid time.Time,
) (uint64, error) {
	if err := wire.ValidFilter(filter); err != nil {
		return 0, publicError(err)
	}
	streams, err := c.currentStreams(ctx, wire.Metadata{Select: wire.SelectStream, Name: stream})
	if streams[stream] == nil {
		return 0, cmp.Or(err, error(unknownStream("there is no stream %s", stream)))
	}
	return c.firstUnread(ctx, streams[stream], filter, &Position{Partition: partition, Offset: offset},
		max(valid.UnixMilli(), 0))
}

// firstUnread returns the offset of the first matching record that was stored after afterMs (Unix ms), or the end of
// the partition. It returns p.Offset at most.
func (c *Client) firstUnread(ctx context.Context, st *stream, filter string, p *Position, afterMs int64) (uint64, error) {
	q := wire.Fetch{
		Stream:    st.id,
		Partition: p.Partition,
		Start:     wire.Start{From: wire.FromTime, Value: uint64(afterMs + 1)},
		MaxBytes:  1,
		Filter:    filter,
	}
	for at := uint64(0); at < p.Offset; {
		got, err := c.read(ctx, st, &q)
		gapEnd, gap := unreadableUntil(err)
		switch {
		case gap && gapEnd > at:
			at = gapEnd
		case err != nil:
			return 0, err
		default:
			m := matcher{filter: filter}
			if m.part(got, got.First, p.Offset) != nil { // a malformed batch may match
				m.found = append(m.found, got.First)
			}
			if len(m.found) > 0 {
				return min(m.found[0], p.Offset), nil
			}
			if got.Next >= got.HighWatermark && got.Next < p.Offset {
				// The partition seems to end before the position. Believe that only from a linearizable read, and only
				// after a running restore has had the chance to reach the position.
				if q.Read == wire.ReadLinearizable {
					return got.Next, nil
				}
				if err := c.awaitRestore(ctx, st, filter, p); err != nil {
					return 0, err
				}
				q.Read = wire.ReadLinearizable // the replica may only lag
				continue
			}
			at = got.Next
		}
		q.Start = wire.Start{From: wire.FromOffset, Value: at}
	}
	return p.Offset, nil
}

// restorePoll is how often the client asks whether a restore has reached an offset.
const restorePoll = time.Second / 2

// awaitRestore waits while a running restore has not reached p.
func (c *Client) awaitRestore(ctx context.Context, st *stream, filter string, p *Position) error {
	for {
		err := c.checkNotBeyond(ctx, partitionKey{st.id, p.Partition}, filter, p.Offset)
		if _, answered := unreadableUntil(err); !answered {
			return err
		} else if !notRestoredYet(err) {
			return nil
		}
		if err := c.pause(ctx, restorePoll); err != nil {
			return err
		}
	}
}

func notRestoredYet(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Detail == wire.DetailRestoring
}

// unreadableUntil reports whether err says that records are deleted, lost or beyond the end, and where reading can
// continue.
func unreadableUntil(err error) (offset uint64, ok bool) {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return 0, false
	}
	if e.Code == wire.CodeOffsetRange || e.Code == wire.CodeDataLoss {
		return e.Value, true
	}
	return 0, false
}

// slowCheckWarning is after how long the client logs that it waits for a partition.
const slowCheckWarning = 5 * time.Second

// checkPosition returns ErrOtherRecords if p is stale in st, which has the name of its stream. Otherwise it makes p a
// position of st, unless that is a new stream. It waits for an answer until ctx ends.
func (c *Client) checkPosition(ctx context.Context, st *stream, filter string, p *Position) error {
	id := PartitionID{p.Stream, p.Partition}
	defer time.AfterFunc(slowCheckWarning, func() {
		c.cfg.logger.Warn("a subscription waits for a partition, to check its position", "partition", id)
	}).Stop()
	created := st.created.Load()
	seen, err := c.findSeen(ctx, st, filter, p)
	if err == nil && st.id != p.StreamID && seen != seenSame {
		// A different stream has the name now, and lacks the last record that the application had. So it is a new
		// stream and no copy, and the position does not apply to it.
		return nil
	}
	first := p.Offset
	for _, valid := range p.times(filter, created, seen) {
		if err == nil && first == p.Offset {
			first, err = c.firstUnread(ctx, st, filter, p, valid)
		}
	}
	if seen == seenOther {
		// The record at p.Seen is not the one that the application had, so it is unread too.
		first = min(first, p.Seen)
	}
	switch {
	case err != nil:
		return fmt.Errorf("tidewire: checking the position in %s: %w", id, err)
	case first < p.Offset:
		about := About{Stream: p.Stream, Partition: p.Partition, HasPartition: true}
		return &Error{
			Code:  wire.CodeOffsetRange,
			About: about,
			Value: first,
			Err:   ErrOtherRecords,
			Message: fmt.Sprintf(
				"stream %s, partition %d was restored from an older copy, and the saved position %d is from a time after that copy: "+
					"continue at offset %d, from where on the application had none of the records",
				p.Stream, p.Partition, p.Offset, first),
		}
	}
	p.StreamID = st.id
	p.StreamCreated = created
	return nil
}

// times returns the times to check the position against, the most exact one first. If a matching record before p was
// stored after one of them, p is stale. created is the creation time of the stream as it is now, and seen says what it
// has at p.Seen.
//
// The candidates are the time of the last record that the application had (SeenTime), the moment before this copy of
// the stream or the earlier one was created, and the time up to which the reader found no match (PassedTime).
func (p *Position) times(filter string, created int64, seen seenState) (valid []int64) {
	if p.SeenTime == 0 && p.Checksum&hadSeen != 0 { // the application has cleared it, as after ErrOtherRecords
		return nil
	}
	// An application that has moved the offset or changed its filter has passed records on purpose. Without a checksum,
	// only its last record can show that.
	canDetectEdit := p.Checksum != 0 || seen == seenSame
	edited := canDetectEdit && p.Checksum != p.checksum(filter)
	canDetectCopy := p.StreamCreated != 0 || created > p.SeenTime
	otherCopy := canDetectCopy && p.StreamCreated != created
	onPurpose := edited && !otherCopy && seen != seenOther
	if p.SeenTime != 0 && !onPurpose {
		valid = append(valid, p.SeenTime)
	}
	// The reader may have kept reading one copy while the other stored its own records, so a late time proves nothing.
	mayHaveReadOldCopy := seen == seenNone && otherCopy && p.StreamCreated != 0
	if seen == seenOther || mayHaveReadOldCopy {
		valid = append(valid, max(created, p.StreamCreated)-1)
	} else if p.PassedTime != 0 && p.Checksum == p.checksum(filter) {
		valid = append(valid, p.PassedTime)
	}
	return valid
}

// seenState says what a stream has at Position.Seen.
type seenState int

const (
	seenNone  seenState = iota // no matching record, which proves nothing
	seenSame                   // the record that the application has had
	seenOther                  // a record of another time
)

// findSeen reads the record at p.Seen, and compares its time with p.SeenTime.
func (c *Client) findSeen(ctx context.Context, st *stream, filter string, p *Position) (seenState, error) {
	if p.SeenTime == 0 {
		return seenNone, nil
	}
	q := wire.Fetch{
		Stream:    st.id,
		Partition: p.Partition,
		Start:     wire.Start{From: wire.FromOffset, Value: p.Seen},
		MaxBytes:  1,
		Filter:    filter,
	}
	got, err := c.read(ctx, st, &q)
	mayLag := err == nil && len(got.runs) == 0 && got.HighWatermark <= p.Seen
	if mayLag || notRestoredYet(err) {
		q.Read = wire.ReadLinearizable
		err = c.awaitRestore(ctx, st, filter, p)
		if err == nil {
			got, err = c.read(ctx, st, &q)
		}
	}
	if _, gone := unreadableUntil(err); gone {
		return seenNone, nil
	}
	if err != nil || len(got.runs) == 0 {
		return seenNone, err
	}
	run, _, err := wire.NextRun(got.runs)
	switch {
	case err != nil || run.Base > p.Seen:
		return seenNone, publicError(err)
	case run.Time != uint64(p.SeenTime):
		return seenOther, nil
	}
	return seenSame, nil
}
