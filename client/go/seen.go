package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// see remembers the run of the record that is delivered next.
func (p *position) see(run *wire.Run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen, p.seenTime = run.Base, int64(run.Time)
}

func (p *position) public() Position {
	out := Position{Stream: p.stream, StreamID: p.key.stream, Partition: p.key.partition, Offset: p.next.Load()}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.seen < out.Offset { // the iteration may be about to deliver the next record
		out.Seen, out.SeenTime = p.seen, p.seenTime
	}
	return out
}

// noteDeletion marks the positions in a stream if err says that it was deleted. Only the text names the stream.
func (p *positions) noteDeletion(err error) {
	if !errors.Is(err, ErrUnknownStream) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pos := range p.m {
		pos.deleted = pos.deleted || strings.Contains(err.Error(), strconv.Quote(pos.stream))
	}
}

// created returns when a stream was created, in Unix ms; 0 if the client does not know it.
func (t *topology) created(id uint64) int64 {
	if st := t.byID(id); st != nil {
		return st.created.Load()
	}
	return 0
}

// checkRestored checks the position in a stream that was deleted or created again, before a frame moves it. The stream
// may have been restored from an older backup, so that new records have offsets that the iteration has passed.
func (c *cursor) checkRestored(created int64) (err error) {
	pos, client := c.pos, c.s.c
	if !pos.deleted && created <= pos.created || c.header.Next <= pos.next.Load() {
		return nil
	}
	asking, cancel := context.WithTimeout(client.ctx, checkTimeout) // short iterations would never finish the check
	defer cancel()
	if p := pos.public(); p.SeenTime != 0 {
		err = client.checkPosition(asking, c.s.filter, &p)
	} else if pos.created != 0 {
		err = client.checkUnread(asking, c.s.filter, &p, pos.created)
	}
	if errors.Is(err, ErrOtherRecords) {
		return err
	}
	pos.deleted, pos.created = false, max(pos.created, created)
	return nil
}

// checkUnread checks a position before which the application has had no record. created is that of its stream.
func (c *Client) checkUnread(ctx context.Context, filter string, p *Position, created int64) error {
	_, err := c.Stream(ctx, p.Stream)
	st := c.topology.byID(p.StreamID)
	if err != nil || st == nil || st.created.Load() == created {
		return err
	}
	next, err := c.offsetSince(ctx, st, p.Partition, filter, wire.Start{From: wire.FromTime, Value: uint64(st.created.Load())})
	if err != nil || next >= p.Offset {
		return err
	}
	return otherRecords(p, next)
}

// checkTimeout is how long the check of a position may take. Without an answer, the position counts.
const checkTimeout = 5 * time.Second

// checkPositions returns the positions for the streams as they are now. It compares the records that the application
// has had with those of the stream.
func (c *Client) checkPositions(ctx context.Context, filter string, saved []Position) ([]Position, error) {
	out := slices.Clone(saved)
	return out, inParallel(ctx, len(out), func(ctx context.Context, i int) error {
		if out[i].SeenTime == 0 {
			return nil
		}
		asking, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		err := c.checkPosition(asking, filter, &out[i])
		if errors.Is(err, ErrOtherRecords) || ctx.Err() != nil {
			return err
		}
		return nil
	})
}

func (c *Client) checkPosition(ctx context.Context, filter string, p *Position) error {
	st, err := c.streamByName(ctx, p.Stream)
	if err != nil {
		return err
	}
	there, known, err := c.seen(ctx, st, filter, p, wire.ReadCommitted)
	if err == nil && !there { // the replica may only be behind
		there, known, err = c.seen(ctx, st, filter, p, wire.ReadLinearizable)
	}
	switch {
	case err != nil:
		return err
	case st.id != p.StreamID:
		if there { // the stream was restored, and has another number now
			p.StreamID = st.id
		}
		return nil
	case there || !known:
		return nil
	}
	next, err := c.offsetSince(ctx, st, p.Partition, filter, wire.Start{From: wire.FromTime, Value: uint64(p.SeenTime)})
	if err != nil {
		return err
	}
	return otherRecords(p, next)
}

func otherRecords(p *Position, next uint64) error {
	return &Error{Code: wire.CodeOffsetRange, Value: next, Err: ErrOtherRecords, Message: fmt.Sprintf(
		"stream %s, partition %d was restored from an older copy, and the saved position %d is from a time after that copy: continue at offset %d, from where on the application had none of the records",
		p.Stream, p.Partition, p.Offset, next)}
}

// seen reports whether the stream has the record that the application has had. If that record was deleted, or cannot be
// read, known is false.
func (c *Client) seen(ctx context.Context, st *stream, filter string, p *Position, read wire.Read) (there, known bool, err error) {
	got, err := c.read(ctx, st, &wire.Fetch{Stream: st.id, Partition: p.Partition, Start: wire.Start{From: wire.FromOffset, Value: p.Seen}, MaxBytes: 1,
		Read: read, Filter: filter})
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeOffsetRange {
		return false, e.Value <= p.Seen, nil // Value is the end of the partition, and not its start
	}
	if err != nil {
		return false, false, err
	}
	if got.HighWatermark <= p.Seen {
		return false, true, nil
	}
	if len(got.runs) == 0 {
		return false, false, nil
	}
	run, _, err := wire.NextRun(got.runs)
	if err != nil || run.Base > p.Seen {
		return false, false, err
	}
	return run.Time == uint64(p.SeenTime), true, nil
}
