package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// errEnough stops a scan or a fetch early, because the callback has got all that it needs.
var errEnough = errors.New("raft: the answer is full")

// readEntries returns the entries that a survey asks for, up to last.
func (g *Group) readEntries(r *rpc.SurveyRequest, last storage.Index) (*rpc.EntriesResponse, error) {
	a := &rpc.EntriesResponse{Next: r.From}
	// The first requested entries are deleted or settled. Next tells the asker where to continue.
	if first := g.cfg.Log.Bounds().First; r.From < first {
		a.Next = min(first, r.To)
		return a, nil
	}
	err := g.cfg.Log.Scan(r.From, min(r.To-1, last), func(e storage.Entry) error {
		if len(a.Entries) > 0 && len(a.Entries)+len(e.Payload) > recordsBytes {
			return errEnough
		}
		a.Entries = rpc.AppendEntry(a.Entries, e)
		a.Next = e.Index + 1
		return nil
	})
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		g.cfg.Damaged(damage)
		if len(a.Entries) == 0 {
			// The answer begins with damage, so Next points past it. Otherwise the answer ends before the damage.
			a.Next = min(damage.EndIndex, r.To)
		}
		return a, nil
	}
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	return a, nil
}

// Repaired says what Repair did.
type Repaired struct {
	storage.Repaired
	Lost bool // every other replica has answered, and none has a good copy of what is left
	// Settled says that a replica has settled some of those entries. RepairRecords can fetch their records.
	Settled bool
}

// Repair fetches damaged entries from other replicas, and rewrites their segment with storage.Log.Repair. It repairs
// all other damage of that segment too. If no replica sends any of the entries, it changes nothing, and returns damage
// in Left. pause is called as storage.Repairing.Pause is.
//
// Errors: storage.ErrNotFound if the segment was replaced or removed meanwhile, or has only what is left of the records
// (Partition.Rewrite); those of ctx and pause; ErrClosed; ErrFailed.
func (g *Group) Repair(
	ctx context.Context, damage *storage.CorruptError, pause func(bytes int64) error,
) (Repaired, error) {
	b := g.cfg.Log.Bounds()
	noRecordsLeft := damage.End <= b.Start || damage.End == damage.Start
	deleted := damage.EndIndex <= b.First && noRecordsLeft
	noRewrite := storage.Repaired{ // the result if no segment needs to be rewritten
		First:    damage.FirstIndex,
		EndIndex: damage.EndIndex,
		Base:     damage.Start,
		End:      damage.End,
	}
	if deleted || damage.FirstIndex > b.Last {
		return Repaired{Repaired: noRewrite}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	g.repairing.Lock()
	defer g.repairing.Unlock()
	// closeHoles may have fetched some or all of the entries meanwhile, or the leader may have sent them again.
	if left, ok := g.stillCorrupt(damage); ok {
		noRewrite.Filled = subtractRanges(damage, left)
		noRewrite.Left = left
		if len(noRewrite.Filled) > 0 || len(left) == 0 {
			return Repaired{Repaired: noRewrite}, nil
		}
	}
	// Fetch only applied entries, which are committed.
	f := &fetcher{survey: g.newSurvey(ctx), limit: g.Applied() + 1}
	if g.Repairing() && damage.EndIndex > newestSnapshot(g.cfg.Log)+1 {
		// The hole keeps raft from starting, so its entries may be fetched although they are not applied. But only
		// closeHoles may declare them lost, and it may still be waiting at an earlier hole.
		f.limit = rpc.UnknownIndex
		f.copyMayExist = true
	}
	var done Repaired
	var err error
	done.Repaired, err = f.repair(damage, pause)
	if err != nil {
		err = fmt.Errorf("raft: repairing entry %d of group %d: %w", damage.FirstIndex, g.cfg.ID, err)
		if errors.Is(err, storage.ErrFailed) {
			g.fail(err)
		}
	}
	done.Lost = err == nil && len(done.Left) > 0 && !f.copyMayExist
	done.Settled = f.settled && f.limit != rpc.UnknownIndex
	if done.Lost {
		for _, c := range done.Left {
			g.logs.lost.add(c.FirstIndex, c.EndIndex)
		}
	}
	return done, err
}

// stillCorrupt returns the parts of damage that are still corrupt. ok is false if the log cannot tell, because the
// entries are settled.
func (g *Group) stillCorrupt(damage *storage.CorruptError) (left []*storage.CorruptError, ok bool) {
	last := min(damage.EndIndex-1, g.cfg.Log.Bounds().Last)
	for from := damage.FirstIndex; from <= last; {
		err := g.cfg.Log.Scan(from, last, func(storage.Entry) error { return nil })
		c, corrupt := errors.AsType[*storage.CorruptError](err)
		if !corrupt {
			return left, err == nil
		}
		left = append(left, c)
		from = c.EndIndex
	}
	return left, true
}

// subtractRanges returns the ranges of whole that are in none of parts, which must be in ascending order.
func subtractRanges(whole *storage.CorruptError, parts []*storage.CorruptError) (rest []storage.Range) {
	index := whole.FirstIndex
	offset := whole.Start
	endMarker := &storage.CorruptError{FirstIndex: whole.EndIndex, Start: whole.End}
	for _, c := range append(slices.Clip(parts), endMarker) {
		if index < c.FirstIndex {
			rest = append(rest, storage.Range{FirstIndex: index, EndIndex: c.FirstIndex, Start: offset, End: c.Start})
		}
		index = c.EndIndex
		offset = c.End
	}
	return rest
}

// Records returns entries of other replicas that hold the records [from, to), which are committed. They may be original
// entries, what is left of them (Partition.Rewrite), or lost ones. They may reach beyond the range, and overlap if one
// replica continues where another is corrupt.
//
// Errors: that of the last replica that was asked; ErrNoPeer if there is none.
func (g *Group) Records(ctx context.Context, from, to storage.Offset) (entries []storage.Entry, err error) {
	err = rpc.NewPeerError(g.cfg.ID, "", ErrNoPeer)
	for {
		before := from
		for _, m := range g.Members() {
			if m.Server == g.cfg.Server {
				continue
			}
			from, err = g.recordsOf(ctx, m.Server, from, to, func(e storage.Entry) { entries = append(entries, e) })
			if err == nil {
				return entries, nil
			}
		}
		// Ask all replicas again only if this round made progress.
		if from == before {
			return nil, err
		}
	}
}

// recordsOf fetches the records [from, to) from one server, and passes their entries to add. It returns the offset up
// to which it has got them, also after an error.
func (g *Group) recordsOf(
	ctx context.Context, server ServerID, from, to storage.Offset, add func(storage.Entry),
) (storage.Offset, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	var lastAnswer time.Time // when the last answer came; a server that has never answered is not retried
	c := g.copyRecords(server, from, to)
	addAll := func(entries []byte) error {
		lastAnswer = time.Now()
		return rpc.EachEntry(entries, func(e storage.Entry) error {
			add(e)
			return nil
		})
	}
	retry := func(err error) bool { return rpc.ConnectionBroke(err) && time.Since(lastAnswer) < surveyTime }
	err := c.each(ctx, addAll, retry)
	return c.at, err
}

// RepairRecords fetches damaged records of a settled segment again from another replica, which cannot send their
// entries any more. It is for partitions that keep all records: there, the replicas have the same ones, except for
// those that are being erased.
//
// Errors: those of Records and Rewrite.
func (p *Partition) RepairRecords(
	ctx context.Context, segment storage.SettledSegment, pause func(bytes int64) error,
) error {
	// While a damaged range is filled, keep only the fetched records that lie in the rest of that range. The fetched
	// entries may reach beyond it, and may overlap each other.
	var damage *storage.CorruptError // what is left of the range that is being filled
	_, err := p.Rewrite([]storage.SettledSegment{segment}, Thinning{
		All: true,
		Keep: func(o storage.Offset, _ *wire.Record) bool {
			if damage == nil {
				return true
			}
			return o >= damage.Start && o < damage.End
		},
		Damaged: func(c *storage.CorruptError, add func(storage.Entry) error) error {
			damage = new(*c)
			defer func() { damage = nil }()
			from := max(c.Start, p.LocalStart()) // no replica serves the records below
			if from >= c.End {
				return nil
			}
			entries, err := p.group.Records(ctx, from, c.End)
			if err != nil {
				return err
			}
			for _, e := range entries {
				if err := add(e); err != nil {
					return err
				}
				damage.Start = max(damage.Start, e.Base+storage.Offset(e.Records))
			}
			return nil
		},
	}, pause)
	return err
}
