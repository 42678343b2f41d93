package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// A replica fetches damaged entries again from the other replicas (Repair). Both sides must know the entries to be committed. Then they are
// the same on both: Raft never commits two entries with the same index (§5.4.3, State Machine Safety).

// EntriesRequest asks a replica for its entries [From, To), as far as they are committed.
type EntriesRequest struct{ From, To storage.Index }

// EntriesResponse answers an EntriesRequest.
type EntriesResponse struct {
	// Next is the entry after the last one in Entries. Without Entries, the replica does not have the entries before Next: they are damaged
	// there too, or were deleted. If Next is From, the replica may get them later.
	Next    storage.Index
	Entries []byte // as in a RecordsResponse
}

var errEnough = errors.New("raft: the answer is full")

// entriesHere answers an EntriesRequest.
func (g *Group) entriesHere(r *EntriesRequest) (*EntriesResponse, error) {
	a := &EntriesResponse{Next: r.From}
	if first := g.cfg.Log.Bounds().First; r.From < first {
		a.Next = min(first, r.To)
		return a, nil
	}
	err := g.cfg.Log.Scan(r.From, min(r.To-1, g.Applied()), func(e storage.Entry) error {
		if len(a.Entries) > 0 && len(a.Entries)+len(e.Payload) > recordsBytes {
			return errEnough
		}
		a.Entries, a.Next = appendEntry(a.Entries, e), e.Index+1
		return nil
	})
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		g.cfg.Damaged(damage)
		if len(a.Entries) == 0 {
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
}

// Repair fetches damaged entries again from other replicas, and writes their segment again; see storage.Log.Repair. It repairs the other
// damage of that segment too. If no replica sends any of the entries, it changes nothing, and Left is damage. For pause see
// storage.Repairing.
//
// Errors: storage.ErrNotFound if the segment was replaced or removed meanwhile, or has only what is left of the records (Partition.Rewrite);
// those of ctx and pause; ErrClosed; ErrFailed.
func (g *Group) Repair(ctx context.Context, damage *storage.CorruptError, pause func(bytes int64) error) (Repaired, error) {
	b := g.cfg.Log.Bounds()
	deleted := damage.EndIndex <= b.First && (damage.End <= b.Start || damage.End == damage.Start)
	// The entries may also have been repaired meanwhile, or cut off and sent again by the leader.
	if deleted || damage.FirstIndex > b.Last || g.cfg.Log.Scan(damage.FirstIndex, damage.EndIndex-1, func(storage.Entry) error { return nil }) == nil {
		return Repaired{Repaired: storage.Repaired{First: damage.FirstIndex, EndIndex: damage.EndIndex, Base: damage.Start, End: damage.End}}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	f := &fetcher{group: g, ctx: ctx}
	for _, m := range g.Members() {
		if m.Server != g.cfg.Server {
			f.servers = append(f.servers, m.Server)
		}
	}
	f.waits = len(f.servers) == 0 // this replica does not know the others yet
	done := Repaired{Repaired: storage.Repaired{Left: []*storage.CorruptError{damage}}}
	var err error
	if f.find(damage) {
		done.Repaired, err = g.cfg.Log.Repair(damage.FirstIndex, storage.Repairing{Fill: f.fill, Pause: pause})
	} else {
		err = ctx.Err()
	}
	if err != nil {
		err = fmt.Errorf("raft: repairing entry %d of group %d: %w", damage.FirstIndex, g.cfg.ID, err)
		if errors.Is(err, storage.ErrFailed) {
			g.fail(err)
		}
	}
	done.Lost = len(done.Left) > 0 && !f.waits
	return done, err
}

// entriesTime bounds the wait for one answer.
const entriesTime = 10 * time.Second

// fetcher gets the entries for one call of Repair.
type fetcher struct {
	group   *Group
	ctx     context.Context
	servers []ServerID // the one that sent the last entries is first
	waits   bool       // a server did not answer, or may have entries later

	from   storage.Index    // where answer begins
	answer *EntriesResponse // the last one with entries
}

// end returns the end of what can be fetched now.
func (f *fetcher) end(damage *storage.CorruptError) storage.Index {
	if known := f.group.Applied() + 1; known < damage.EndIndex {
		f.waits = true
		return known
	}
	return damage.EndIndex
}

// find reports whether a server has any of the damaged entries.
func (f *fetcher) find(damage *storage.CorruptError) bool {
	end := f.end(damage)
	for at := damage.FirstIndex; at < end; {
		a, next := f.get(at, end)
		if a != nil {
			return true
		}
		at = next
	}
	return false
}

// fill is storage.Repairing.Fill.
func (f *fetcher) fill(damage *storage.CorruptError, add func(storage.Entry) error) error {
	end := f.end(damage)
	for at := damage.FirstIndex; at < end; {
		a, next := f.get(at, end)
		if a != nil {
			if err := eachEntry(a.Entries, add); err != nil {
				return err
			}
			next = a.Next
		}
		at = next
	}
	return f.ctx.Err() // otherwise the entries that were not fetched would count as damaged everywhere
}

// get returns entries from entry from on. If no server has that entry, it returns nil, and the next entry that one may have.
func (f *fetcher) get(from, end storage.Index) (a *EntriesResponse, next storage.Index) {
	if f.answer != nil && f.from == from && f.answer.Next <= end {
		return f.answer, 0
	}
	next = end
	for i := 0; i < len(f.servers); {
		a, err := f.ask(f.servers[i], from, end)
		switch {
		case err != nil:
			f.waits = true
			f.servers = slices.Delete(f.servers, i, i+1) // do not wait for it again
			continue
		case a.Next <= from:
			f.waits = true
		case len(a.Entries) > 0:
			f.servers[0], f.servers[i] = f.servers[i], f.servers[0]
			f.from, f.answer = from, a
			return a, 0
		default:
			next = min(next, a.Next)
		}
		i++
	}
	return nil, next
}

func (f *fetcher) ask(server ServerID, from, end storage.Index) (*EntriesResponse, error) {
	ctx, cancel := context.WithTimeout(f.ctx, entriesTime)
	defer cancel()
	a := new(EntriesResponse)
	return a, f.group.call(ctx, server, &EntriesRequest{From: from, To: end}, a, nil)
}

// Records returns the entries of another replica that hold the records [from, to), which are committed. They may be original entries or what
// is left of them (Partition.Rewrite), and the first and the last may reach beyond the range.
//
// Errors: that of the last replica that was asked; ErrNoPeer if there is none.
func (g *Group) Records(ctx context.Context, from, to storage.Offset) ([]storage.Entry, error) {
	err := error(&PeerError{Group: g.cfg.ID, reason: ErrNoPeer})
	for _, m := range g.Members() {
		if m.Server == g.cfg.Server {
			continue
		}
		var entries []storage.Entry
		if entries, err = g.recordsOf(ctx, m.Server, from, to); err == nil {
			return entries, nil
		}
	}
	return nil, err
}

func (g *Group) recordsOf(ctx context.Context, server ServerID, from, to storage.Offset) (entries []storage.Entry, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	for from < to {
		var a RecordsResponse
		if err := g.call(ctx, server, &RecordsRequest{From: from, To: to}, &a, nil); err != nil {
			return nil, err
		}
		if a.Next <= from {
			return nil, malformed("message", "records up to offset %d after a request from %d", a.Next, from)
		}
		err := eachEntry(a.Entries, func(e storage.Entry) error {
			entries = append(entries, e)
			return nil
		})
		if err != nil {
			return nil, err
		}
		from = a.Next
	}
	return entries, nil
}

// RepairRecords fetches damaged records of a settled segment again from another replica, which cannot send their entries any more. It is for
// partitions that keep all records: there, the replicas have the same ones, except for those that are being erased.
//
// Errors: those of Records and Rewrite.
func (p *Partition) RepairRecords(ctx context.Context, segment storage.SettledSegment, pause func(bytes int64) error) error {
	var damage *storage.CorruptError // the range that is being filled
	_, err := p.Rewrite([]storage.SettledSegment{segment}, Thinning{
		All: true,
		Keep: func(o storage.Offset, _ *wire.Record) bool {
			return damage == nil || o >= damage.Start && o < damage.End
		},
		Damaged: func(c *storage.CorruptError, add func(storage.Entry) error) error {
			damage = c
			defer func() { damage = nil }()
			from := max(c.Start, p.LogStart()) // no replica serves the records below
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
			}
			return nil
		},
	}, pause)
	return err
}
