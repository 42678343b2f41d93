package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// This file keeps the times in a subscription's positions up to date, and uses them to detect that a stream was
// restored from an older copy while the subscription runs. A position has two such times: when the last delivered
// record was stored (seenTime), and, if it has had none, a time after which no matching record before the position was
// stored (passedTime). position.go explains the check.

// see remembers the run of the record that is delivered next.
func (p *position) see(run *wire.Run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen = run.Base
	p.seenTime = int64(run.Time)
	p.edited = false
}

// noteEnd sets the position's passedTime before the first frame, from the partition's current state. No record before
// the position was stored after the partition's last record.
func (p *position) noteEnd(info wire.PartitionInfo) {
	next := p.next.Load()
	switch {
	case next == 0:
		p.passedTime.Store(1) // no record comes before offset 0, so any time holds; 0 would mean unknown
	case next <= info.HighWatermark && !p.unchecked:
		p.passedTime.Store(max(p.passedTime.Load(), int64(info.LastTime)))
	}
}

// clockMargin is by how much the client's clock may be ahead of the nodes'.
const clockMargin = time.Minute

// notePassing advances passedTime when a frame without records arrives. arrived is the time of its arrival, in Unix ms.
// A later check then need not scan all the records that the filter has skipped.
func (p *position) notePassing(arrived int64) {
	known := p.passedTime.Load()
	at := arrived - clockMargin.Milliseconds()
	if known != 0 && at > known && !p.unchecked {
		p.passedTime.Store(at)
	}
}

// public returns the Position that an application can save.
func (p *position) public(filter string) Position {
	out := Position{
		Stream:        p.stream,
		StreamID:      p.key.stream,
		Partition:     p.key.partition,
		Offset:        p.next.Load(),
		StreamCreated: p.created.Load(),
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.seen < out.Offset { // the iteration may be about to deliver the next record
		out.Seen = p.seen
		out.SeenTime = p.seenTime
	}
	if p.seenTime == 0 && out.checkable() {
		out.PassedTime = p.passedTime.Load()
	}
	if p.edited {
		out.Checksum = p.checksum
	} else if out.checkable() {
		out.Checksum = out.checksum(filter)
	}
	return out
}

// noteDeletion marks the positions in a stream if err says that it was deleted.
func (p *positions) noteDeletion(err error) {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Code != wire.CodeUnknownStream {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pos := range p.m {
		pos.unchecked = pos.unchecked || pos.stream == e.Stream
	}
}

// created returns when a stream was created, in Unix ms; 0 if the client does not know it.
func (t *topology) created(id uint64) int64 {
	if st := t.byID(id); st != nil {
		return st.created.Load()
	}
	return 0
}

// noteConnection notes over which connection the subscription has begun.
func (s *Subscription) noteConnection() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pos := range s.positions.m {
		if s.main != nil {
			pos.via = s.main.cn
		}
	}
}

// checkRestored checks a position before a frame moves it, if the stream may have become an older copy meanwhile: it was
// deleted or created again, or a standalone node may have restarted with other files. If ctx ends, the check continues
// for the next iteration.
func (c *cursor) checkRestored(ctx context.Context, it *item) error {
	pos := c.pos
	client := c.s.c
	if pos.via != it.from.cn {
		// The frame came over another connection than the last one. A standalone node may have restarted in between.
		standalone := it.created != 0 && !client.topology.hasSeveralNodes()
		if standalone && pos.via != nil {
			pos.unchecked = true
		}
		pos.via = it.from.cn
	}
	pos.unchecked = pos.unchecked || it.created > pos.created.Load()
	// A frame that does not move the position cannot make the subscription skip records, so the check can wait.
	if !pos.unchecked || c.header.Next <= pos.next.Load() {
		return nil
	}
	if pos.checkResult == nil {
		pos.checkResult = c.s.startCheck(pos)
	}
	select {
	case err := <-pos.checkResult:
		pos.checkResult = nil
		pos.unchecked = err != nil
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// startCheck checks a position in the background, until the subscription ends.
func (s *Subscription) startCheck(pos *position) chan error {
	c := s.c
	p := pos.public(s.filter)
	result := make(chan error, 1)
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		select {
		case <-s.done:
			cancel(s.err)
		case <-ctx.Done():
		}
	}()
	started := c.spawn(func() {
		defer cancel(nil)
		err := s.check(ctx, &p)
		if err == nil {
			pos.created.Store(p.StreamCreated)
		}
		result <- err
	})
	if !started {
		cancel(nil)
		result <- ErrClosed
	}
	return result
}

// check looks up the stream that has the name now, and checks the position against it.
func (s *Subscription) check(ctx context.Context, p *Position) error {
	streams, err := s.c.currentStreams(ctx, wire.Metadata{Select: wire.SelectStream, Name: p.Stream})
	if st := streams[p.Stream]; st != nil && st.id == p.StreamID { // otherwise it is deleted, and has nothing to skip
		err = s.c.checkPosition(ctx, st, s.filter, p)
	}
	return err
}

// checkBeyondEnd replaces an error that says that a position is beyond the end by ErrOtherRecords, if the position is
// stale. The node can only name its high watermark, and an application that continued there would skip the records since
// the restore. Any other error is returned as it is.
func (s *Subscription) checkBeyondEnd(ctx context.Context, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Detail != wire.DetailBeyondEnd {
		return err
	}
	for _, p := range s.Positions() {
		if p.Stream != e.Stream || p.Partition != e.Partition || !p.checkable() {
			continue
		}
		stale := s.check(ctx, &p)
		if better, ok := errors.AsType[*Error](stale); ok && errors.Is(stale, ErrOtherRecords) {
			better.Detail = e.Detail
		}
		if stale != nil {
			return stale
		}
	}
	return err
}

// resume checks saved positions, and begins the subscription at them. A position whose stream is missing is checked
// when that returns.
func (s *Subscription) resume(ctx context.Context, saved []Position) (err error) {
	var streams map[string]*stream
	if slices.ContainsFunc(saved, Position.checkable) {
		streams, err = s.c.currentStreams(ctx, wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
		if err != nil {
			return err
		}
	}
	saved = slices.Clone(saved)
	listed := make(map[partitionKey]bool)
	for _, p := range saved {
		listed[partitionKey{p.StreamID, p.Partition}] = true
	}
	checkedIn := make([]*stream, len(saved)) // the stream against which each position was checked; nil: none
	errs := make([]error, len(saved))
	err = inParallel(ctx, len(saved), func(ctx context.Context, i int) error {
		p := &saved[i]
		st := streams[p.Stream]
		if st == nil || !p.checkable() {
			return nil
		}
		if st.id != p.StreamID && listed[partitionKey{st.id, p.Partition}] { // the new stream has a position of its own
			return nil
		}
		err := s.c.checkPosition(ctx, st, s.filter, p)
		if errors.Is(err, ErrUnknownStream) || errors.Is(err, ErrUnknownPartition) {
			return nil
		}
		checkedIn[i] = st
		errs[i] = err
		return err
	})
	if named := cmp.Or(errs...); named != nil && ctx.Err() != nil { // it names a partition that does not answer
		return named
	}
	if err != nil {
		return err
	}
	for i, p := range saved {
		pos := s.startAt(partitionKey{p.StreamID, p.Partition}, p.Stream, p.Offset)
		pos.created.Store(p.StreamCreated)
		// A wrong checksum means that the application has edited the position or changed the filter. The saved
		// PassedTime then says nothing about the records before the position.
		if p.Checksum == p.checksum(s.filter) {
			pos.passedTime.Store(p.PassedTime)
		}
		pos.seen = p.Seen
		pos.seenTime = p.SeenTime
		pos.edited = p.SeenTime != 0 && p.Checksum != p.checksum(s.filter)
		pos.checksum = p.Checksum
		pos.unchecked = p.checkable() && checkedIn[i] == nil
		if st := checkedIn[i]; st != nil && st.id != p.StreamID {
			s.successors = append(s.successors, partitionKey{st.id, p.Partition})
		}
	}
	return nil
}

// currentStreams asks for the streams that are not deleted, and returns them by name.
func (c *Client) currentStreams(ctx context.Context, m wire.Metadata) (map[string]*stream, error) {
	for attempt := 0; ; attempt++ {
		top, err := c.metadata(ctx, m)
		switch {
		case errors.Is(err, ErrUnknownStream):
			return nil, nil
		case err == nil:
			streams := make(map[string]*stream)
			for i := range top.Streams {
				if info := &top.Streams[i]; info.Bits&wire.StreamDeleted == 0 {
					streams[info.Name] = c.topology.byID(info.ID)
				}
			}
			return streams, nil
		}
		if err = c.retry(ctx, attempt, repeatable, err); err != nil {
			return nil, err
		}
	}
}
