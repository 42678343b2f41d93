package raft

import (
	"errors"
	"fmt"
	"slices"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A replica copies entries directly from another log, while raft is stopped, if raft cannot replicate them:
//
//   - Only a learner has the entries, and a learner never leads.
//   - The entries are lost, or follow lost ones in the same term. A follower cannot compute their offsets
//     (group_chain.go).
//
// A copy has the effect of appends whose answers never arrive, so it commits nothing.

// copyLog copies the entries [from, to] from a server whose last entry has the given term. Both logs must be the same
// before from.
func (s *survey) copyLog(server ServerID, term storage.Term, from, to storage.Index) error {
	g := s.group
	log := g.cfg.Log
	same := from - 1 // the logs are the same up to here
	for from <= to {
		a := s.ask(server, rpc.SurveyRequest{From: from, To: to + 1})
		// With the same last term, all answers are about the log of one leader.
		sameLog := a != nil && a.End.Term == term
		if sameLog && from < a.First && !a.Leads {
			// The server no longer has entry from, because a snapshot has replaced it.
			return s.skipToSnapshot(server, a.First-1, same)
		}
		// An older log must not replace this one, unless the requested entries are committed.
		outdated := sameLog && a.End.Below(endOf(log)) && a.Committed < to
		if !sameLog || len(a.Entries) == 0 || outdated {
			return fmt.Errorf("raft: %s cannot send entry %d of group %d now", server, from, g.cfg.ID)
		}
		entries := a.List()
		// Skip the entries that this log has already, up to the first one whose term differs.
		for len(entries) > 0 && from <= log.Bounds().Last {
			own, err := log.Header(from)
			if err != nil && !errors.Is(err, storage.ErrCorrupt) {
				return err
			}
			// A corrupt entry has no term to compare. If a later entry matches, all earlier ones match too (Log
			// Matching).
			if err == nil {
				if own.Term != entries[0].Term {
					break
				}
				same = from
			}
			entries = entries[1:]
			from++
		}
		var err error
		switch {
		case len(entries) == 0:
			continue
		case same < log.Bounds().Last: // remove the conflicting end; the next round asks for these entries again
			err = g.truncate(same + 1)
		default:
			err = g.appendCopies(entries, a.Committed)
		}
		if err != nil {
			return err
		}
		same = log.Bounds().Last
		from = same + 1
	}
	return nil
}

// skipToSnapshot handles a server that cannot send the entries up to last, because a snapshot has replaced them there.
// It extends this log with a hole up to that snapshot. closeHoles later fetches the snapshot, and Repair the records.
// Both logs agree up to index same.
func (s *survey) skipToSnapshot(server ServerID, last, same storage.Index) error {
	g := s.group
	_, blob, err := s.askSnapshot(server, last)
	if blob == nil {
		return err
	}
	end := endOf(g.cfg.Log)
	// This log already has the snapshot's last entry, so it needs no hole.
	if g.holdsEntry(blob.index, blob.term) {
		return g.saveSnapshot(blob)
	}
	// Entries of the snapshot's own term come from the same leader, so they and all before them match the server's. Any
	// other entries after same are unverified, and are removed.
	leadsToSnapshot := end.Term == blob.term && end.Index < blob.index
	if end.Index > same && !leadsToSnapshot {
		if err := g.truncate(same + 1); err != nil {
			return err
		}
	}
	if err := g.cfg.Stable.AdvanceTerm(uint64(blob.term)); err != nil {
		return err
	}
	return g.cfg.Log.AppendLost(storage.Entry{Index: blob.index, Term: blob.term, Base: blob.mark.end}, blob.index)
}

// appendCopies appends entries of an rpc.SurveyResponse.
func (g *Group) appendCopies(entries []storage.Entry, committed storage.Index) error {
	last := entries[len(entries)-1]
	if end := g.cfg.Log.Bounds().End; entries[0].Base != end {
		return fmt.Errorf("%w: entry %d begins at offset %d, not at %d",
			storage.ErrSequence, entries[0].Index, entries[0].Base, end)
	}
	if g.cfg.Full() {
		return ErrFull
	}
	if err := g.cfg.Stable.AdvanceTerm(uint64(last.Term)); err != nil {
		return err
	}
	if isLost(last) {
		return g.cfg.Log.AppendLost(last, committed)
	}
	if err := g.cfg.Log.Append(entries, min(committed, last.Index)); err != nil {
		return err
	}
	// The copies may include a change of members, which must never look like a torn write (see logStore.StoreLogs).
	return g.cfg.Log.Checkpoint()
}

// needsCopy reports whether an append has entries whose offsets this replica cannot compute, so that it must copy them.
func (g *Group) needsCopy(req *hraft.AppendEntriesRequest) bool {
	chainLost := g.logs.chainLost.Load()
	return slices.ContainsFunc(req.Entries, func(l *hraft.Log) bool {
		// The leader sends a lost entry as a command without data.
		offsetsUnknown := len(l.Data) == 0 || l.Term <= chainLost
		return l.Type == hraft.LogCommand && offsetsUnknown && !g.matches(l.Index, l.Term)
	})
}

// matches reports whether this replica has an entry of the leader, or knows it to be lost.
func (g *Group) matches(index, term uint64) bool {
	if index <= uint64(g.Applied()) {
		return true
	}
	h, err := g.logs.header(storage.Index(index))
	return err == nil && uint64(h.Term) == term
}

// copyAppend answers, in raft's place, an append for which needsCopy is true. If the append continues the log,
// copyAppend starts the copy and returns an error, so that the leader sends the append again later.
func (g *Group) copyAppend(r *run, req *hraft.AppendEntriesRequest) (any, error) {
	fits := func() bool { return req.Term >= uint64(g.Term()) && g.matches(req.PrevLogEntry, req.PrevLogTerm) }
	switch {
	case !fits():
		// Refuse as raft would, so that the leader steps down or goes back to an earlier entry.
		return &hraft.AppendEntriesResponse{
			Term:           r.raft.CurrentTerm(),
			LastLog:        r.raft.LastIndex(),
			NoRetryBackoff: true,
		}, nil
	case g.cfg.Full():
		return nil, ErrFull
	}
	g.repairOffline(r, func(s *survey) error {
		if !fits() { // another leader came first
			return nil
		}
		last, _ := rpc.LastOf(req)
		from := max(storage.Index(req.PrevLogEntry), g.committed()) + 1
		return s.copyLog(ServerID(req.ID), storage.Term(req.Term), from, storage.Index(last))
	})
	return nil, ErrClosed
}
