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

	"github.com/tidewire/tidewire/storage"
)

// A new replica can take the batches of its entries from a Seed, such as a backup. A backup has only batches. It lacks the indexes of entries,
// their producers, and all entries without records. So the leader sends a learner the outline of each append: the append without its batches,
// and the SHA-256 of the batches. The learner reads the batches from its Seed, compares the checksum, and puts the append together again.
//
// raft gets exactly the bytes that the leader has, so nothing depends on what the Seed holds. If the learner lacks the batches, the leader sends
// the whole append. A learner without a Seed refuses the first outline, as older versions do, and gets no more in that term. Voters get no
// outlines, nor do learners that are about to become voters, so commits do not wait for a Seed.

// Seed is a copy of the batches of a partition. It may be incomplete or wrong. The group calls its methods one at a time.
type Seed interface {
	// Read returns the batches that begin at the offsets [from, to), back to back. They should have size bytes. Read must return soon after ctx
	// ends, and must limit its own time: the replica gets no entries meanwhile.
	Read(ctx context.Context, from, to storage.Offset, size int) ([]byte, error)
	// Skip tells the Seed why the leader sends the batches at from. why is the error of Read, or ErrSeedDiffers. Skip returns the next offset
	// that is worth a call of Read, or SeedEnd.
	Skip(from storage.Offset, why error) storage.Offset
}

// SeedEnd is what Seed.Skip returns if the Seed has no more batches.
const SeedEnd = storage.Offset(math.MaxUint64)

// ErrSeedDiffers means that the batches of a Seed are not those of the leader.
var ErrSeedDiffers = errors.New("raft: the records differ from those of the leader")

// outlineRequest is an append without the batches of its entries.
type outlineRequest struct {
	from, to storage.Offset    // the offsets of the batches
	sum      [sha256.Size]byte // of all batches, back to back
	cuts     []uint32          // for each entry, how many bytes are missing after its header
	rest     *hraft.AppendEntriesRequest
}

// outlineResponse answers an outlineRequest.
type outlineResponse struct {
	// resume is 0 if raft got the append. Otherwise the leader must send whole appends, until their records begin at this offset or later.
	resume   storage.Offset
	appended hraft.AppendEntriesResponse
}

// seeding is the state of a replica that has a Seed and has not caught up yet.
type seeding struct {
	mu   sync.Mutex // held during calls of seed
	seed Seed

	asked    atomic.Bool  // the leader has sent an outline
	settled  atomic.Bool  // the leader has sent settled records, which have no outlines (group_records.go)
	seeded   atomic.Int64 // bytes that came from seed
	appended atomic.Int64 // bytes of all entries that the replica has got
}

// UseSeed lets this replica take batches from s while it is a learner. When the replica has caught up, it logs how many bytes came from s, and
// drops s. Call UseSeed before other nodes can reach the group.
func (p *Partition) UseSeed(s Seed) { p.group.seeding.Store(&seeding{seed: s}) }

// mayHaveSeed reports whether f may be able to take the batches of req from a Seed.
func (t *transport) mayHaveSeed(f *follower, req *hraft.AppendEntriesRequest) bool {
	g, id := t.group, ServerID(f.id)
	if _, partition := g.cfg.Machine.(recordMachine); !partition || !g.isLearner(id) {
		return false
	}
	// Reconcile may make a learner near the end a voter at any moment, and then commits could wait for its Seed.
	return t.followers.firstOutline(f) != SeedEnd && !t.followers.isCurrent(id) &&
		!g.nearEnd(storage.Index(req.PrevLogEntry), g.cfg.Log.Bounds().Last)
}

func (s *followers) firstOutline(f *follower) storage.Offset {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f.resumeOutlines
}

// sendOutline sends the outline of req. If f lacks the batches, it sends req itself.
func (t *transport) sendOutline(ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse) error {
	if outline := t.group.outline(req, t.followers.firstOutline(f)); outline != nil {
		var a outlineResponse
		switch err := t.call(ctx, f.id, outline, &a, nil); {
		case errors.Is(err, ErrRefused):
			a.resume = SeedEnd
		case err != nil:
			return err
		case a.resume == 0:
			*resp = a.appended
			return nil
		}
		t.followers.mu.Lock()
		f.resumeOutlines = a.resume
		t.followers.mu.Unlock()
	}
	return t.call(ctx, f.id, req, resp, nil)
}

// outline returns the outline of an append. It returns nil if the append has no batches, or if they begin below the offset first.
func (g *Group) outline(req *hraft.AppendEntriesRequest, first storage.Offset) *outlineRequest {
	rest := *req
	rest.Entries = slices.Clone(req.Entries)
	o := &outlineRequest{cuts: make([]uint32, len(req.Entries)), rest: &rest}
	hash := sha256.New()
	for i, l := range req.Entries {
		if l.Type != hraft.LogCommand {
			continue
		}
		h, err := parseHeader(l.Data)
		if err != nil || h.region == 0 {
			continue
		}
		e, err := g.cfg.Log.Header(storage.Index(l.Index))
		if err != nil || e.Records > 0 && e.Base < first {
			return nil
		}
		if e.Records == 0 {
			continue // the batches of a void entry have no offsets, so no Seed has them
		}
		if o.to == 0 {
			o.from = e.Base
		}
		o.to, o.cuts[i] = e.Base+storage.Offset(e.Records), h.region
		end := entryHeaderBytes + int(h.region)
		hash.Write(l.Data[entryHeaderBytes:end])
		rest.Entries[i] = &hraft.Log{Index: l.Index, Term: l.Term, Type: l.Type, Data: slices.Concat(l.Data[:entryHeaderBytes], l.Data[end:])}
	}
	if o.to == 0 {
		return nil
	}
	hash.Sum(o.sum[:0])
	return o
}

// size returns how many bytes of batches the outline lacks.
func (o *outlineRequest) size() (n int) {
	for _, cut := range o.cuts {
		n += int(cut)
	}
	return n
}

// valid reports whether the cuts fit the entries.
func (o *outlineRequest) valid() bool {
	if len(o.cuts) != len(o.rest.Entries) || o.from >= o.to {
		return false
	}
	size := uint64(0)
	for i, cut := range o.cuts {
		if size += uint64(cut); cut > 0 && len(o.rest.Entries[i].Data) < entryHeaderBytes {
			return false
		}
	}
	return size <= maxMessageBytes
}

// fill returns the append with its batches. It copies them, because the log keeps the payload of each entry.
//
// Error: ErrSeedDiffers.
func (o *outlineRequest) fill(batches []byte) (*hraft.AppendEntriesRequest, error) {
	if len(batches) != o.size() || sha256.Sum256(batches) != o.sum {
		return nil, ErrSeedDiffers
	}
	req := *o.rest
	req.Entries = slices.Clone(req.Entries)
	for i, cut := range o.cuts {
		if cut > 0 {
			l := *req.Entries[i]
			l.Data = slices.Concat(l.Data[:entryHeaderBytes], batches[:cut], l.Data[entryHeaderBytes:])
			req.Entries[i], batches = &l, batches[cut:]
		}
	}
	return &req, nil
}

// deliverOutline answers an outlineRequest. Errors: ErrRefused without a Seed; those of Deliver and ctx.
func (g *Group) deliverOutline(ctx context.Context, o *outlineRequest) (*outlineResponse, error) {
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
		return &outlineResponse{resume: resume}, err
	}
	response, err := g.deliverEntries(req, o.size())
	if err != nil {
		return nil, err
	}
	return &outlineResponse{appended: *response.(*hraft.AppendEntriesResponse)}, nil
}

// complete returns the append of an outline. If the Seed lacks the batches, it returns the offset for the next outline instead.
func (s *seeding) complete(ctx context.Context, o *outlineRequest) (req *hraft.AppendEntriesRequest, resume storage.Offset, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	batches, err := s.seed.Read(ctx, o.from, o.to, o.size())
	if ctx.Err() != nil {
		return nil, 0, ctx.Err() // the Seed has not failed
	}
	if err == nil {
		req, err = o.fill(batches)
	}
	if err != nil {
		return nil, max(s.seed.Skip(o.from, err), o.to), nil
	}
	return req, 0, nil
}

// deliverEntries is Deliver for an append, of which seeded bytes came from the Seed. It drops the Seed when the replica has caught up.
func (g *Group) deliverEntries(req *hraft.AppendEntriesRequest, seeded int) (any, error) {
	response, err := g.Deliver(req)
	s := g.seeding.Load()
	if a, _ := response.(*hraft.AppendEntriesResponse); s == nil || err != nil || !a.Success || len(req.Entries) == 0 {
		return response, err
	}
	for _, l := range req.Entries {
		s.appended.Add(int64(len(l.Data)))
	}
	s.seeded.Add(int64(seeded))
	// The commit index of a new leader may be too low until it has committed an entry of its own term.
	if last, term := lastOf(req); term == req.Term && last >= req.LeaderCommitIndex && g.seeding.CompareAndSwap(s, nil) && (s.asked.Load() || s.settled.Load()) {
		g.logger.Info("the replica has caught up",
			zap.Int64("bytes_from_backup", s.seeded.Load()), zap.Int64("bytes_from_leader", s.appended.Load()-s.seeded.Load()))
	}
	return response, nil
}
