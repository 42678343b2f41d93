package raft

import (
	"strings"
	"sync"

	"github.com/tidewire/tidewire/storage"
)

// Synced says that a server had synced its log up to an index while it was in a term. Raft removes such entries only
// in a later term.
type Synced struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// witness remembers how far other servers have synced their logs. A follower has synced what it has acknowledged, and a
// leader what it has declared committed. This knowledge outlasts a leadership, and reveals a server that returns with
// an old copy of its disk.
type witness struct {
	mu       sync.Mutex
	byServer map[ServerID]*Synced
}

// note records that a server had synced its log up to index in term, unless a later position is known.
func (w *witness) note(server ServerID, term, index uint64) {
	if index == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch s := w.byServer[server]; {
	case s == nil:
		if w.byServer == nil {
			w.byServer = make(map[ServerID]*Synced)
		}
		key := ServerID(strings.Clone(string(server))) // the clone keeps the argument off the heap
		w.byServer[key] = &Synced{Term: term, Index: index}
	case term > s.Term, term == s.Term && index > s.Index:
		*s = Synced{Term: term, Index: index}
	}
}

func (w *witness) forget(server ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.byServer, server)
}

// Witnessed returns what this replica knows another server to have synced.
func (g *Group) Witnessed(server ServerID) (_ Synced, known bool) {
	r := g.current()
	if r == nil {
		return Synced{}, false
	}
	w := &r.trans.followers.witness
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.byServer[server]; s != nil {
		return *s, true
	}
	return Synced{}, false
}

// Forgot reports whether this replica has lost entries without noticing it. s is what another replica has seen it sync
// (Witnessed). A known reason for a shorter log, such as corruption, a move or a later term, does not count.
func (g *Group) Forgot(s Synced) bool {
	r := g.current()
	if doubt, _ := g.Doubt(); r == nil || doubt || g.cfg.Joining() {
		return false
	}
	// Read the log before the term. The term rises before a new leader truncates the log, so a log that is shorter for
	// that reason is seen with the higher term.
	last := g.cfg.Log.Bounds().Last
	shorter := last > 0 && last < storage.Index(s.Index)
	return shorter && g.cfg.Stable.Term() <= s.Term && g.current() == r
}
