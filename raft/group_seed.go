package raft

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A new replica can take the batches of its entries from a Seed, such as a backup. A backup has only batches. It lacks
// the indexes of entries, their producers, and all entries without records. So the leader sends a learner the outline
// of each append: the append without its batches, and the SHA-256 of the batches. The learner reads the batches from
// its Seed, compares the checksum, and puts the append together again.
//
// raft gets exactly the bytes that the leader has, so nothing depends on what the Seed holds. If the learner lacks the
// batches, the leader sends the whole append. A learner without a Seed refuses the first outline, and gets no more in
// that term. Voters get no outlines, nor do learners that are about to become voters, so commits do not wait for a
// Seed.

// Seed is a copy of the batches of a partition. It may be incomplete or wrong. The group calls its methods one at a
// time.
type Seed interface {
	// Read returns the batches that begin at the offsets [from, to), back to back. They should have size bytes. Read
	// must return soon after ctx ends, and must limit its own time: the replica gets no entries meanwhile.
	Read(ctx context.Context, from, to storage.Offset, size int) ([]byte, error)
	// Skip tells the Seed why the leader sends the batches at from. why is the error of Read, or ErrSeedDiffers. Skip
	// returns the next offset that is worth a call of Read, or SeedEnd.
	Skip(from storage.Offset, why error) storage.Offset
}

// SeedEnd is what Seed.Skip returns if the Seed has no more batches.
const SeedEnd = storage.Offset(math.MaxUint64)

// ErrSeedDiffers means that the batches of a Seed are not those of the leader.
var ErrSeedDiffers = rpc.ErrSeedDiffers

// seeding is the state of a replica that has a Seed and has not caught up yet.
type seeding struct {
	mu   sync.Mutex // held during calls of seed
	seed Seed

	asked    atomic.Bool  // the leader has sent an outline
	settled  atomic.Bool  // the leader has sent settled records, which have no outlines (group_records.go)
	seeded   atomic.Int64 // bytes that came from seed
	appended atomic.Int64 // bytes of all entries that the replica has got
}

// UseSeed lets this replica take batches from s while it is a learner. When the replica has caught up, it logs how many
// bytes came from s, and drops s. Call UseSeed before other nodes can reach the group.
func (p *Partition) UseSeed(s Seed) { p.group.seeding.Store(&seeding{seed: s}) }

// mayHaveSeed reports whether f may be able to take the batches of req from a Seed.
func (t *transport) mayHaveSeed(f *follower, req *hraft.AppendEntriesRequest) bool {
	g := t.group
	id := ServerID(f.id)
	if _, partition := g.cfg.Machine.(recordMachine); !partition || !g.isLearner(id) {
		return false
	}
	// Reconcile may make a learner near the end a voter at any moment, and then commits could wait for its Seed.
	return t.followers.firstOutline(f) != SeedEnd &&
		!t.followers.isCurrent(id) &&
		!g.nearEnd(storage.Index(req.PrevLogEntry), g.cfg.Log.Bounds().Last)
}

// firstOutline returns the lowest offset for which f wants outlines; SeedEnd if it wants none.
func (s *followers) firstOutline(f *follower) storage.Offset {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f.resumeOutlines
}

// sendOutline sends the outline of req. If f lacks the batches, it sends req itself.
func (t *transport) sendOutline(
	ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) error {
	if outline := t.group.outline(req, t.followers.firstOutline(f)); outline != nil {
		var a rpc.OutlineResponse
		err := t.call(ctx, f.id, outline, &a, nil)
		switch {
		case errors.Is(err, ErrRefused):
			// The follower has no Seed, so it gets no more outlines.
			a.Resume = SeedEnd
		case err != nil:
			return err
		case a.Resume == 0:
			// The follower has rebuilt the append and given it to raft.
			*resp = a.Appended
			return nil
		}
		// The Seed lacks these batches. Note where outlines are useful again, and send the whole append.
		t.followers.mu.Lock()
		f.resumeOutlines = a.Resume
		t.followers.mu.Unlock()
	}
	return t.call(ctx, f.id, req, resp, nil)
}

// outline returns the outline of an append. It returns nil if the append has no batches, or if they begin below the
// offset first.
func (g *Group) outline(req *hraft.AppendEntriesRequest, first storage.Offset) *rpc.OutlineRequest {
	rest := *req
	rest.Entries = slices.Clone(req.Entries)
	o := &rpc.OutlineRequest{Cuts: make([]uint32, len(req.Entries)), Rest: &rest}
	hash := sha256.New()
	for i, l := range req.Entries {
		if l.Type != hraft.LogCommand {
			continue
		}
		h, err := entryfmt.ParseHeader(l.Data)
		// The entry has no batches, so it stays in the outline as it is.
		if err != nil || h.Region == 0 {
			continue
		}
		e, err := g.cfg.Log.Header(storage.Index(l.Index))
		if err != nil {
			return nil
		}
		if e.Records == 0 {
			continue // the batches of a void entry have no offsets, so no Seed has them
		}
		if e.Base < first {
			return nil
		}
		if o.To == 0 {
			o.From = e.Base
		}
		o.To = e.Base + storage.Offset(e.Records)
		o.Cuts[i] = h.Region
		end := entryfmt.HeaderBytes + int(h.Region)
		hash.Write(l.Data[entryfmt.HeaderBytes:end])
		rest.Entries[i] = &hraft.Log{
			Index: l.Index,
			Term:  l.Term,
			Type:  l.Type,
			Data:  slices.Concat(l.Data[:entryfmt.HeaderBytes], l.Data[end:]),
		}
	}
	if o.To == 0 {
		return nil
	}
	hash.Sum(o.Sum[:0])
	return o
}

// deliverOutline answers an rpc.OutlineRequest. Errors: ErrRefused without a Seed; those of Deliver and ctx.
func (g *Group) deliverOutline(ctx context.Context, o *rpc.OutlineRequest) (*rpc.OutlineResponse, error) {
	s := g.seeding.Load()
	if s == nil {
		return nil, fmt.Errorf("%w: this replica of group %d takes all records from the leader", ErrRefused, g.cfg.ID)
	}
	s.asked.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	req, resume, err := s.complete(ctx, o)
	if req == nil {
		return &rpc.OutlineResponse{Resume: resume}, err
	}
	response, err := g.deliverEntries(req, o.Size())
	if err != nil {
		return nil, err
	}
	return &rpc.OutlineResponse{Appended: *response.(*hraft.AppendEntriesResponse)}, nil
}

// complete rebuilds an append from its outline and the batches of the Seed. If the Seed lacks the batches, it returns
// the offset from which the leader should send outlines again.
func (s *seeding) complete(
	ctx context.Context, o *rpc.OutlineRequest,
) (req *hraft.AppendEntriesRequest, resume storage.Offset, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	batches, err := s.seed.Read(ctx, o.From, o.To, o.Size())
	if ctx.Err() != nil {
		return nil, 0, ctx.Err() // the Seed has not failed
	}
	if err == nil {
		req, err = o.Fill(batches)
	}
	if err != nil {
		// Resume after this append at the earliest, because the leader now sends it in full.
		return nil, max(s.seed.Skip(o.From, err), o.To), nil
	}
	return req, 0, nil
}

// deliverEntries gives an append to raft, and counts its bytes while the replica has a Seed. seeded is how many of them
// came from the Seed. It drops the Seed when the replica has caught up.
func (g *Group) deliverEntries(req *hraft.AppendEntriesRequest, seeded int) (any, error) {
	response, err := g.Deliver(req)
	s := g.seeding.Load()
	if s == nil || err != nil || len(req.Entries) == 0 {
		return response, err
	}
	if !response.(*hraft.AppendEntriesResponse).Success {
		return response, nil
	}
	for _, l := range req.Entries {
		s.appended.Add(int64(len(l.Data)))
	}
	s.seeded.Add(int64(seeded))
	// The commit index of a new leader may be too low until it has committed an entry of its own term.
	last, term := rpc.LastOf(req)
	caughtUp := term == req.Term && last >= req.LeaderCommitIndex
	if !caughtUp || !g.seeding.CompareAndSwap(s, nil) {
		return response, nil
	}
	if s.asked.Load() || s.settled.Load() {
		g.logger.Info("the replica has caught up",
			zap.Int64("bytes_from_backup", s.seeded.Load()),
			zap.Int64("bytes_from_leader", s.appended.Load()-s.seeded.Load()))
	}
	return response, nil
}
