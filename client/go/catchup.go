package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// CatchUp yields records as All does, but ends when the subscription has caught up. Then it has yielded
// every record, in all partitions, that matches the filter and was acknowledged before the call. It may
// also yield newer records. It does not wait for new records: if there is nothing to read, it ends at once.
//
//	for rec, err := range sub.CatchUp(ctx) { … } // existing records
//	for rec, err := range sub.All(ctx) { … }     // new records
//
// The errors are those of All. After the last match in a partition, the client may read
// the rest of the partition a second time, to make sure that there are no more matches. If it finds lost records there,
// it yields ErrDataLoss before it ends, which All or another CatchUp may repeat.
func (s *Subscription) CatchUp(ctx context.Context) iter.Seq2[Record, error] {
	return s.catchUp(ctx, func(string, uint32) bool { return true })
}

// partitionChoice selects partitions by the name of their stream and their number.
type partitionChoice func(stream string, partition uint32) bool

// catchUp does what CatchUp does, but waits only for the chosen partitions.
func (s *Subscription) catchUp(ctx context.Context, chosen partitionChoice) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		left, err := s.backlog(ctx, chosen)
		if err != nil {
			yield(Record{}, s.checkBeyondEnd(ctx, err))
			return
		}
		s.iterate(ctx, left, yield)
	}
}

// errCaughtUp ends an iteration without an error for the application.
var errCaughtUp = errors.New("client: caught up")

// backlog says what CatchUp still has to yield.
type backlog struct {
	s         *Subscription
	ends      map[partitionKey]uint64 // by unfinished partition: the offset up to which to read
	confirmed bool                    // confirm has checked that each partition in ends still has a matching record to deliver

	// Lost records after the last match do not advance the position, so CatchUp would end before the node reports them.
	losses  []*Error       // the losses that confirm has found
	yielded map[Error]bool // the losses that the iteration has already yielded
}

// backlog asks the leaders where the chosen partitions end, and retries until they answer. It returns the partitions
// that the subscription has not read to that end.
func (s *Subscription) backlog(ctx context.Context, chosen partitionChoice) (*backlog, error) {
	for attempt := 0; ; attempt++ {
		left, err := s.backlogNow(ctx, chosen)
		if err == nil {
			return left, nil
		}
		if err = s.c.retry(ctx, attempt, repeatable, err); err != nil {
			return nil, err
		}
	}
}

// backlogNow is one attempt of backlog.
func (s *Subscription) backlogNow(ctx context.Context, chosen partitionChoice) (*backlog, error) {
	left := &backlog{s: s, ends: make(map[partitionKey]uint64), yielded: make(map[Error]bool)}
	top, err := s.c.describe(ctx, wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
	if errors.Is(err, ErrUnknownStream) {
		return left, nil
	}
	if err != nil {
		return nil, err
	}
	for i := range top.Streams {
		info := &top.Streams[i]
		if info.Bits&wire.StreamDeleted != 0 {
			continue
		}
		for n, p := range info.Partitions {
			if !chosen(info.Name, uint32(n)) {
				continue
			}
			if p.Leader == 0 {
				return nil, notServed(info.Name, uint32(n))
			}
			key := partitionKey{info.ID, uint32(n)}
			next := s.nextOffset(key)
			switch {
			case next < p.HighWatermark:
				left.ends[key] = p.HighWatermark
			case next > p.HighWatermark:
				if err := s.c.checkNotBeyond(ctx, key, s.filter, next); err != nil {
					return nil, err
				}
			}
		}
	}
	return left, nil
}

// checkNotBeyond returns ErrOffsetRange if a position is above the end of its partition. Only a read can tell, because
// the reader may be ahead of the end that a new leader has reported.
func (c *Client) checkNotBeyond(ctx context.Context, key partitionKey, filter string, next uint64) error {
	st := c.topology.byID(key.stream)
	if st == nil {
		return nil // the stream was deleted meanwhile
	}
	from := wire.Start{From: wire.FromOffset, Value: next}
	_, err := c.read(ctx, st, &wire.Fetch{
		Stream:    st.id,
		Partition: key.partition,
		Start:     from,
		MaxBytes:  1,
		Filter:    filter,
	})
	return err
}

// nextOffset returns the offset of the next record to deliver, or 0 in a new partition.
func (s *Subscription) nextOffset(key partitionKey) uint64 {
	if pos := s.positions.get(key); pos != nil {
		return pos.next.Load()
	}
	return 0
}

// check runs between two frames. Once all partitions have reached their ends, it returns each loss that the iteration
// has not yielded yet, one in each call, and then errCaughtUp. final says that the error ends the iteration.
func (b *backlog) check(ctx context.Context) (final bool, err error) {
	c := &b.s.cursor
	if c.pos != nil && c.pos.next.Load() >= b.ends[c.pos.key] {
		delete(b.ends, c.pos.key)
	}
	unconfirmed := len(b.ends) > 0 && !b.confirmed
	// No frame is waiting, yet some partition is short of its end. The filter may have skipped the rest, and then no
	// frame would ever come. Ask the nodes, unless they report their progress by themselves.
	if unconfirmed && !c.hasFrames() && !b.s.getsRemovals() {
		if err := b.confirm(ctx); err != nil {
			return true, err
		}
	}
	if len(b.ends) > 0 {
		return false, nil
	}
	for _, loss := range b.losses {
		if !b.yielded[*loss] {
			b.note(loss)
			return false, loss
		}
	}
	return true, errCaughtUp
}

// note records an error that the iteration yields instead of a frame.
func (b *backlog) note(err error) {
	b.confirmed = false // the missing records may be part of the backlog
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeDataLoss {
		b.yielded[*e] = true
	}
}

// hasFrames reports whether frames have arrived that the iteration has not read.
func (c *cursor) hasFrames() bool {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	return c.at < len(c.taken) || len(c.s.queue) > 0
}

// confirm lowers each end to the offset after the last undelivered record that matches the filter. The node does not
// report records that the filter skips, so the subscription alone cannot tell whether a partition is finished.
func (b *backlog) confirm(ctx context.Context) error {
	keys := make([]partitionKey, 0, len(b.ends))
	for key := range b.ends {
		keys = append(keys, key)
	}
	last := make([]uint64, len(keys)) // offset after the last record that is still to come; 0: there is none
	losses := make([]map[uint64]*Error, len(keys))
	err := inParallel(ctx, len(keys), func(ctx context.Context, i int) error {
		key := keys[i]
		c := b.s.c
		st := c.topology.byID(key.stream)
		end := b.ends[key]
		if st == nil {
			return nil // the stream was deleted meanwhile
		}
		search := backwardSearch{
			c:         c,
			stream:    st,
			partition: key.partition,
			filter:    b.s.filter,
			start:     b.s.nextOffset(key),
			end:       end,
		}
		at, lacking, err := search.last(ctx, 1)
		if err == nil && lacking == 0 {
			last[i] = at + 1
		}
		losses[i] = search.losses
		if errors.Is(err, ErrUnknownStream) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, key := range keys {
		b.ends[key] = last[i]
		if last[i] == 0 {
			delete(b.ends, key)
		}
		for _, end := range slices.Sorted(maps.Keys(losses[i])) {
			// The iteration itself reports the losses before the last match. Only the later ones need to be added.
			if end > last[i] {
				b.losses = append(b.losses, losses[i][end])
			}
		}
	}
	b.confirmed = true
	return nil
}

// notServed is the error for a partition without a leader: nobody knows where it ends.
func notServed(stream string, partition uint32) error {
	return &Error{
		Code:      wire.CodeNotLeader,
		Retriable: true,
		Transient: true,
		Message:   fmt.Sprintf("stream %s, partition %d has no leader at the moment", stream, partition),
	}
}
