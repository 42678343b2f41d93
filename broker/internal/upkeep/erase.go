package upkeep

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// This file begins and lists erasures at the leaders of partitions. sweep.go then removes the records from the disks of
// all replicas, and ends each erasure.

// eraseRequest asks a node to begin, check or list erasures in the partitions of a stream that it leads.
type eraseRequest struct {
	Stream uint64     `json:"stream"`
	Begin  *api.Erase `json:"begin,omitempty"` // nil: list the erasures that are not finished
	Sum    bool       `json:"sum,omitempty"`   // only return eraseAnswer.Removals
	// Prepare makes a dry run also write the tombstones that keep old values of keys hidden; see Jobs.prepare.
	Prepare bool `json:"prepare,omitempty"`
}

// eraseAnswer is what a node says about the partitions that it leads.
type eraseAnswer struct {
	Led      []uint32      `json:"led"`
	Erasures []api.Erasure `json:"erasures,omitempty"`
	// Removals is erase.State.Removals of the first partition, the only one in which records are removed by their
	// offsets.
	Removals uint64      `json:"removals,omitempty"`
	Refused  *wire.Error `json:"refused,omitempty"` // why the node did not complete the request; nil if it did
	// DeletesUncovered is always true. Without it, a node of 0.3.0 refuses some erasures in KV buckets.
	DeletesUncovered bool `json:"deletes_uncovered,omitempty"`
}

// eraseHere carries out a request for the partitions that this node leads.
func (jb *Jobs) eraseHere(ctx context.Context, r eraseRequest) (a eraseAnswer, err error) {
	if r.Sum {
		p, err := jb.replicas.FindLed(r.Stream, 0)
		if err == nil {
			err = p.Confirm(ctx)
		}
		if err != nil {
			return a, err
		}
		a.Removals = p.Erasures.Removals()
		if a.Removals != 0 {
			// A backup may read from a follower, which must know of these removals by then.
			jb.replicas.AwaitFollowers(ctx, []*replica.Partition{p})
		}
		return a, nil
	}
	a.DeletesUncovered = true
	var parts []*replica.Partition
	for key, p := range jb.replicas.Partitions.All() {
		if key.Stream != r.Stream || p.Gone.Load() || !p.Raft.IsLeader() {
			continue
		}
		if r.Begin == nil || r.Begin.Partition == nil || *r.Begin.Partition == p.Number {
			parts = append(parts, p)
		}
	}
	if r.Begin == nil {
		a.Led, a.Erasures = jb.listHere(ctx, parts)
		return a, nil
	}
	for _, p := range parts {
		one, err := jb.eraseIn(ctx, p, r.Begin, countTime/time.Duration(len(parts)))
		if err == nil && r.Prepare {
			err = jb.DeleteUncovered(ctx, p, r.Begin, one.Below)
		}
		if err != nil {
			return a, fmt.Errorf("stream %q partition %d: %w", p.Stream().Name, p.Number, err)
		}
		a.Led = append(a.Led, p.Number)
		a.Erasures = append(a.Erasures, one)
	}
	if !r.Begin.Check {
		// Followers serve readers too, so wait until they hide the records as well.
		jb.replicas.AwaitFollowers(ctx, parts)
	}
	return a, nil
}

// listHere returns the partitions whose leadership this node can confirm, and their unfinished erasures. It leaves out
// the others, because a deposed leader may not know of the latest erasures.
func (jb *Jobs) listHere(ctx context.Context, parts []*replica.Partition) (confirmed []uint32, found []api.Erasure) {
	soon, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, p := range parts {
		asked.Go(func() {
			if p.Confirm(soon) == nil {
				here := jb.unfinished(ctx, p)
				mu.Lock()
				defer mu.Unlock()
				confirmed = append(confirmed, p.Number)
				found = append(found, here...)
			}
		})
	}
	asked.Wait()
	return confirmed, found
}

// unwatchedPrefix begins the ID of an erasure whose end no client can wait for. A later erasure that covers the same
// records may therefore replace it.
const unwatchedPrefix = "unwatched-"

// eraseIn begins an erasure in a partition that this node leads. With r.Check, a dry run, it only finds where the
// erasure would end. With r.Count it only counts the records, for at most countTimeout.
func (jb *Jobs) eraseIn(
	ctx context.Context, p *replica.Partition, r *api.Erase, countTimeout time.Duration,
) (out api.Erasure, err error) {
	out = api.Erasure{ID: r.ID, Partition: p.Number, Below: p.High()}
	if st := jb.Catalog.State().Streams[p.Stream().ID]; st != nil && (st.Tiering != nil || p.Tiered()) {
		return out, replica.ErrNoErasure(st)
	} else if st != nil && st.Sealed {
		return out, st.SealedError("loses no records")
	}
	if r.Before != nil {
		out.Below, err = p.ResolveByStamp(*r.Before)
		if err != nil {
			return out, err
		}
	}
	if r.Count {
		return out, countErased(p, ctx, r, countTimeout, &out)
	}
	e := erase.New(r.ID, r.Subject, r.Key, storage.Offset(out.Below))
	if findBegun(p, r, &e, &out) || r.Check {
		// A repeated request finds the erasure that it has begun before, and must not begin a second one.
		return out, nil
	}
	allRecords := r.Subject == "" && len(r.Key) == 0
	if !allRecords {
		if err := jb.StoreDropped(p.Stream()); err != nil {
			return out, err
		}
	}
	// A partition has room for only so many erasures. A full purge can replace an earlier erasure that it covers.
	replaced := -1
	unfinished := p.Erasures.All()
	if len(unfinished) >= erase.MaxErasures {
		replaced = slices.IndexFunc(unfinished, func(old erase.Erasure) bool {
			return allRecords && old.Below <= e.Below && strings.HasPrefix(old.ID, unwatchedPrefix)
		})
		if replaced < 0 {
			return out, &wire.Error{
				Code:       wire.CodeOverloaded,
				Bits:       wire.ErrorRetriable,
				RetryAfter: time.Second,
				Value:      erase.MaxErasures,
				Message: fmt.Sprintf(
					"%d erasures of the partition are not finished, and each needs all replicas: wait for them, or start the node that is down", erase.MaxErasures),
			}
		}
	}
	if sparesOlder(r) {
		if err := jb.DeleteUncovered(ctx, p, r, out.Below); err != nil {
			return out, err
		}
	}
	e.Began = jb.Config().Clock().UnixMilli()
	if err := p.Raft.ControlToFree(erase.Begin(&e)); err != nil {
		return out, err
	}
	// Read back what was stored: a concurrent request with this ID may have been faster. A replaced erasure is ended
	// only after this one, which covers it, has begun, so its records never show again.
	findBegun(p, r, &e, &out)
	if out.Other || replaced < 0 {
		return out, nil
	}
	return out, p.Raft.ControlToFree(erase.End(unfinished[replaced].ID))
}

// findBegun reports whether the partition has an unfinished erasure with the ID of e. If so, it sets out.Below to that
// erasure's end, and out.Other if that erasure is about other records.
func findBegun(p *replica.Partition, r *api.Erase, e *erase.Erasure, out *api.Erasure) bool {
	for _, first := range p.Erasures.All() {
		if first.ID == e.ID {
			otherEnd := r.Before != nil && r.Before.From == wire.FromOffset && first.Below != e.Below
			out.Below = uint64(first.Below)
			out.Other = otherEnd || first.Key != e.Key || !slices.Equal(first.Subject, e.Subject)
			return true
		}
	}
	return false
}

// countTime is the longest time that a node spends counting records for one request.
const countTime = 4 * time.Second

// countErased counts the records that an erasure would remove, for at most timeout, and stores the result in out.
func countErased(
	p *replica.Partition, ctx context.Context, r *api.Erase, timeout time.Duration, out *api.Erasure,
) error {
	start := p.Start()
	high := p.High()
	below := out.Below
	match := erase.NewMatcher([]erase.Erasure{erase.New(r.ID, r.Subject, r.Key, storage.Offset(below))})
	const includeHidden = true
	reader := p.Survey(start, includeHidden)
	defer reader.Close()
	for began := time.Now(); reader.Position() < below && time.Since(began) < timeout && ctx.Err() == nil; {
		chunk, err := reader.Next(below, replica.ChunkBytes)
		if gap := replica.AsReadError(err); gap.Why == replica.Deleted { // retention has deleted the records meanwhile
			reader.Seek(max(gap.Start+1, gap.End))
			continue
		}
		if err == nil {
			err = chunk.Records(func(rec *replica.Record) {
				if match.Match(storage.Offset(rec.Offset), rec.Record) {
					out.Records++
					out.Bytes += uint64(len(rec.Subject) + len(rec.Key) + len(rec.Value))
				}
			})
		}
		if err != nil {
			return err
		}
	}
	out.Complete = reader.Position() >= below
	if !out.Complete && r.Subject == "" && len(r.Key) == 0 { // estimate the count from the offsets
		out.Records = p.Span(start, below)
		out.Complete = true
		out.AtMost = !p.Gapless()
		logBytes := p.Raft.Log().Bounds().Bytes
		logRecords := max(p.Span(start, high), 1)
		out.Bytes = uint64(float64(logBytes) * float64(out.Records) / float64(logRecords))
	}
	return nil
}

// unfinished returns the erasures of a partition that this node leads, with the replicas that may still have the
// records.
func (jb *Jobs) unfinished(ctx context.Context, p *replica.Partition) (out []api.Erasure) {
	all := p.Erasures.All()
	if len(all) == 0 {
		return nil
	}
	replicas := jb.erasuresOfAll(ctx, p)
	stuck := false // a replica does not answer, or reports why it cannot continue
	for _, r := range replicas {
		stuck = stuck || r == nil || r.Why != ""
	}
	for _, e := range all {
		one := api.Erasure{ID: e.ID, Partition: p.Number, Below: uint64(e.Below), Began: e.Began}
		for server, r := range replicas {
			switch {
			case r == nil:
				// The replica does not answer, so it may still have the records.
				one.Replicas = append(one.Replicas, api.ErasingReplica{Node: jb.NodeOf(server)})
			case stuck && slices.Contains(r.Waiting, e.ID):
				// This replica waits for a stuck one. The client is told why, because that wait may never end.
				one.Replicas = append(one.Replicas, api.ErasingReplica{
					Node:      jb.NodeOf(server),
					Reachable: true,
					Reason:    "it erases records with keys when all replicas have caught up",
				})
			case !slices.Contains(r.Clean, e.ID):
				one.Replicas = append(one.Replicas, api.ErasingReplica{
					Node:      jb.NodeOf(server),
					Reachable: true,
					Left:      uint64(r.Left),
					Reason:    r.Why,
				})
			}
		}
		slices.SortFunc(one.Replicas, func(a, b api.ErasingReplica) int { return int(a.Node) - int(b.Node) })
		out = append(out, one)
	}
	return out
}

// Erase begins an erasure, or only checks or counts it, and returns the result for each partition. engine.Caller.Erase
// calls it.
func (jb *Jobs) Erase(ctx context.Context, e api.Erase) ([]api.Erasure, error) {
	if e.Once {
		return jb.eraseOnce(ctx, e)
	}
	if e.ID == "" {
		e.ID = unwatchedPrefix + rand.Text()
	}
	return jb.erase(ctx, e)
}

// erase begins or checks an erasure at the leaders of its partitions.
func (jb *Jobs) erase(ctx context.Context, e api.Erase) ([]api.Erasure, error) {
	request := eraseRequest{Stream: e.Stream, Begin: &e}
	if e.Partition != nil { // if this node leads it, no other node has to answer
		if here, err := jb.eraseHere(ctx, request); err != nil || len(here.Led) > 0 {
			return here.Erasures, err
		}
	}
	if e.Partition == nil && !e.Check {
		jb.prepare(ctx, e)
	}
	return jb.eraseEverywhere(ctx, request)
}

// sparesOlder reports whether an erasure can remove a record of a key and leave an older record of that key.
func sparesOlder(e *api.Erase) bool { return e.Partition != nil || e.Subject != "" }

// prepare runs before an erasure of all partitions of a KV bucket in which one key may have records in several. The
// erasure begins at different times in each, so an older value could show for a moment. prepare writes tombstones for
// such values first.
//
// The erasure continues if this fails: its final result is right without it, and it may have to free a full disk.
func (jb *Jobs) prepare(ctx context.Context, e api.Erase) {
	if st := jb.Catalog.State().Streams[e.Stream]; st != nil && replica.Scattered(st) {
		ctx, cancel := context.WithTimeout(ctx, countTime)
		defer cancel()
		e.Check = true
		_, _ = jb.eraseEverywhere(ctx, eraseRequest{Stream: e.Stream, Begin: &e, Prepare: true})
	}
}

// Removals asks the leader of a stream's first partition for its count of removals; see erase.State.Removals.
func (jb *Jobs) Removals(ctx context.Context, st *catalog.Stream) (uint64, error) {
	var a eraseAnswer
	err := jb.replicas.AtLeader(ctx, st, 0, peer.AskErase, eraseRequest{Stream: st.ID, Sum: true}, &a)
	if err == nil && a.Refused != nil {
		err = a.Refused
	}
	return a.Removals, err
}

// Erasures returns the erasures of a stream that are not finished. unknown are the partitions without a leader.
func (jb *Jobs) Erasures(ctx context.Context, st *catalog.Stream) (found []api.Erasure, unknown []uint32) {
	// A leader waits up to StatusTime for a majority, and again for all replicas.
	ctx, cancel := context.WithTimeout(ctx, 3*peer.StatusTime)
	defer cancel()
	request := eraseRequest{Stream: st.ID}
	all, _ := jb.collectAnswers(ctx, jb.partitionsOf(request), request)
	for i := range st.Partitions {
		if !slices.Contains(all.Led, uint32(i)) {
			unknown = append(unknown, uint32(i))
		}
	}
	return all.Erasures, unknown
}
