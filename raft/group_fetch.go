package raft

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// fetcher gets good copies of corrupt entries from the other replicas.
type fetcher struct {
	*survey
	limit storage.Index // only entries below this index are fetched

	// These fields describe the entries that could not be fetched.
	copyMayExist  bool // a replica may still have a good copy of one
	settled       bool // a replica has settled one
	confirmedLost bool // a replica already knows that one is lost
}

// repair rewrites the segment that holds the damage, if another replica has any of the damaged entries.
func (f *fetcher) repair(damage *storage.CorruptError, pause func(int64) error) (storage.Repaired, error) {
	// A dry run comes first: it stops with errEnough at the first entry that another replica sends.
	if err := f.fill(damage, func(storage.Entry) error { return errEnough }); err != errEnough {
		return storage.Repaired{Left: []*storage.CorruptError{damage}}, err
	}
	return f.group.cfg.Log.Repair(damage.FirstIndex, storage.Repairing{Fill: f.fill, Pause: pause})
}

// fill fetches the entries of a damaged range from the other replicas, and passes them to add (storage.Repairing.Fill).
func (f *fetcher) fill(damage *storage.CorruptError, add func(storage.Entry) error) error {
	h := describeHole(f.group.cfg.Log, damage)
	end := min(damage.EndIndex, f.limit)
	f.copyMayExist = f.copyMayExist || end < damage.EndIndex
	for at := damage.FirstIndex; at < end; {
		var entries []storage.Entry
		entries, at = f.get(&h, at, end)
		for _, e := range entries {
			if err := add(e); err != nil {
				return err
			}
		}
	}
	// Report a cancelled fetch. The caller would otherwise conclude that no replica has the missing entries.
	return f.ctx.Err()
}

// get asks the other replicas for the entries [from, end) of a hole. It returns good copies from entry from on, if
// there are any, and the index of the next entry that is worth asking for.
//
// Another replica's entry at the same index may be from another term. So get accepts a copy only if the two logs are
// known to agree there, or if it resembles the corrupt bytes that remain here (storage.Remains).
func (f *fetcher) get(h *hole, from, end storage.Index) (entries []storage.Entry, next storage.Index) {
	next = end
	var (
		knownLost bool // a replica has already given the entry up
		ambiguous bool // a replica may have its contents, but cannot prove that they are the same
		settled   bool // a replica has replaced the entry by a snapshot, and still has records
	)
	complete := f.askAll(rpc.SurveyRequest{From: from, To: end}, func(_ ServerID, a *rpc.SurveyResponse) bool {
		list := a.List()
		agreed := h.sameUpTo(f.group.committed(), a)
		switch {
		case len(list) == 0: // that replica has no readable copy
			if from < a.First {
				// That replica has deleted or settled the entry, so its answer does not prove that the entry is lost.
				ambiguous = true
				settled = settled || a.Settled > a.Start
			}
			if a.Next > from {
				next = min(next, a.Next)
			}
		case isLost(list[0]):
			// That replica has declared the entries lost. Its verdict holds here only if both logs have the same
			// entries.
			next = min(next, list[len(list)-1].Index+1)
			knownLost = knownLost || next <= agreed+1
		case from <= agreed:
			// The logs are the same up to agreed, so the copies up to there are certainly the right entries.
			entries = slices.DeleteFunc(list, func(e storage.Entry) bool { return e.Index > agreed })
		case f.group.cfg.Log.Remains(from).Resembles(list[0]):
			// The logs are not known to agree, but this one copy matches the corrupt bytes here.
			entries = list[:1]
		default: // it may be another entry; that matters only if it has a payload, unlike a no-op or a barrier
			if h.mayHold(list[0]) && len(list[0].Payload) > 0 {
				ambiguous = true
			}
			next = from + 1
		}
		return len(entries) > 0
	})
	if len(entries) > 0 {
		return entries, entries[len(entries)-1].Index + 1
	}
	e, hasRemains := f.splice(h, from)
	if e != nil {
		return []storage.Entry{*e}, from + 1
	}
	if hasRemains {
		next = from + 1 // the next entry may have remains too
	}
	f.confirmedLost = f.confirmedLost || knownLost
	if !knownLost {
		// The entry counts as lost only if every replica has answered, and none may have it.
		f.copyMayExist = f.copyMayExist || !complete || ambiguous
		f.settled = f.settled || settled
	}
	return nil, next
}

// splice rebuilds entry i from the corrupt copies of all replicas, which were just asked for it. If that fails, it
// returns nil, and whether another replica has a corrupt copy.
func (f *fetcher) splice(h *hole, i storage.Index) (_ *storage.Entry, hasRemains bool) {
	all := []storage.Remains{f.group.cfg.Log.Remains(i)}
	for _, id := range f.answered() {
		all = append(all, f.answers[id].Remains)
	}
	for n, remains := range all {
		e, ok := remains.Splice(all)
		own := n == 0
		if ok && e.Index == i {
			// all[n] is from the server f.answered()[n-1]. Its entry is usable only if both logs agree up to i.
			if own || i <= h.sameUpTo(f.group.committed(), f.answers[f.answered()[n-1]]) {
				return &e, true
			}
		}
		if !own && len(remains) > 0 {
			hasRemains = true
		}
	}
	return nil, hasRemains
}

// FirstRepairable returns the first offset of the corrupt range [from, to) that Repair would bring back, or to.
func (g *Group) FirstRepairable(
	ctx context.Context, damage *storage.CorruptError, from, to storage.Offset,
) storage.Offset {
	f := &fetcher{survey: g.newSurvey(ctx), limit: rpc.UnknownIndex}
	_ = f.fill(damage, func(e storage.Entry) error { // it fails only if ctx ends
		if e.Records == 0 || e.Base+storage.Offset(e.Records) <= from {
			return nil
		}
		to = min(to, max(from, e.Base))
		return errEnough
	})
	return to
}
