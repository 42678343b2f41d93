package raft

import (
	"errors"
	"slices"
	"sync"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// hole is a range of corrupt entries, with what can be concluded about them from the readable entries around it.
type hole struct {
	*storage.CorruptError
	minTerm, maxTerm storage.Term   // the bounds for the terms of its entries
	lastTerm         storage.Term   // the term of its last entry; minTerm if that is unknown
	known            []rpc.Position // positions that the log certainly has, at or after the hole's last entry
}

// describeHole derives the possible terms of corrupt entries from their readable neighbours. It relies on each term
// beginning with a no-op entry.
func describeHole(log *storage.Log, damage *storage.CorruptError) hole {
	after := readableFrom(log, damage.EndIndex)
	h := hole{
		CorruptError: damage,
		minTerm:      readableBefore(log, damage.FirstIndex).Term,
		maxTerm:      after.Term,
	}
	h.lastTerm = h.minTerm
	h.known = []rpc.Position{{Term: after.Term, Index: after.Index}, endOf(log)}
	switch {
	case hraft.LogType(after.Type) == hraft.LogNoop: // the next entry begins a term, so the hole has earlier ones
		h.maxTerm = max(h.minTerm, after.Term-1)
	case after.Index <= damage.EndIndex && hraft.LogType(after.Type) != hraft.LogConfiguration:
		// The next entry continues a term. A configuration might not, because Recover begins a term with one.
		h.lastTerm = after.Term
	}
	oneWithRecords := damage.EndIndex == damage.FirstIndex+1 && damage.End > damage.Start
	// An entry with records does not begin a term, so it has the term of the entry directly before it.
	if oneWithRecords && readableBefore(log, damage.FirstIndex).Index+1 == damage.FirstIndex {
		h.maxTerm = h.minTerm
	}
	// With only one possible term, the position of the hole's last entry is certain too.
	if h.minTerm == h.maxTerm {
		h.known = append(h.known, rpc.Position{Term: h.minTerm, Index: damage.EndIndex - 1})
	}
	return h
}

// sameUpTo returns the index up to which this log is certainly the same as the log that answer a describes. Two rules
// prove that. Entries that both replicas know to be committed are the same (Raft §5.4.3). And if both logs have an
// entry of the same term, each matches the log of that term's leader up to its entry (§5.3), so they match each other
// up to the lower of the two indexes.
func (h *hole) sameUpTo(committed storage.Index, a *rpc.SurveyResponse) storage.Index {
	upTo := min(committed, a.Committed)
	theirs := []rpc.Position{a.After, a.End}
	for _, e := range a.List() {
		if !isLost(e) {
			theirs = append(theirs, rpc.Position{Term: e.Term, Index: e.Index})
		}
	}
	for _, p := range h.known {
		for _, q := range theirs {
			if p.Term == q.Term {
				upTo = max(upTo, min(p.Index, q.Index))
			}
		}
	}
	return upTo
}

// mayHold reports whether the term and offsets of e, an entry of another log, fit into the hole.
func (h *hole) mayHold(e storage.Entry) bool {
	termFits := e.Term >= h.minTerm && e.Term <= h.maxTerm
	offsetsFit := e.Base >= h.Start && e.Base+storage.Offset(e.Records) <= h.End
	return termFits && offsetsFit
}

// readableFrom returns the header of the first readable entry from i on, or else the index and term of the log's end.
func readableFrom(log *storage.Log, i storage.Index) storage.Entry {
	for {
		e, err := log.Header(i)
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
			i = damage.EndIndex
			continue
		}
		if err != nil {
			end := endOf(log)
			return storage.Entry{Index: end.Index, Term: end.Term}
		}
		return e
	}
}

// readableBefore returns the last entry before i whose term the log or a snapshot has; index 0 if there is none.
func readableBefore(log *storage.Log, i storage.Index) rpc.Position {
	found := rpc.Position{Term: 1}
	for _, s := range log.Snapshots() {
		if s.Index < i {
			found = rpc.Position{Term: s.Term, Index: s.Index}
		}
	}
	for i > found.Index+1 {
		e, err := log.Header(i - 1)
		if err == nil {
			return rpc.Position{Term: e.Term, Index: e.Index}
		}
		damage, ok := errors.AsType[*storage.CorruptError](err)
		if !ok {
			break
		}
		i = damage.FirstIndex
	}
	return found
}

// isLost reports whether e stands for an entry of which no replica has a good copy.
func isLost(e storage.Entry) bool {
	return hraft.LogType(e.Type) == hraft.LogCommand && len(e.Payload) == 0
}

// lostEntries are the corrupt entries of which no replica has a good copy. A replica asks again after a restart.
type lostEntries struct {
	mu     sync.Mutex
	ranges [][2]storage.Index // [from, to)
}

func (l *lostEntries) add(from, to storage.Index) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := [2]storage.Index{from, to}; !slices.Contains(l.ranges, r) {
		l.ranges = append(l.ranges, r)
	}
}

func (l *lostEntries) has(i storage.Index) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.ranges, func(r [2]storage.Index) bool { return r[0] <= i && i < r[1] })
}

// truncate forgets the entries from i on.
func (l *lostEntries) truncate(i storage.Index) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for n := range l.ranges {
		l.ranges[n][1] = min(l.ranges[n][1], i)
	}
}
