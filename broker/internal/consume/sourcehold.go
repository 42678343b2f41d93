package consume

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/raft"
)

// A backup saves the consumers before the sources. A job that finishes in between is unfinished in the backup, so the
// backup needs the pins of its results. A hold keeps the nodes from releasing pins meanwhile. It is not replicated:
// without it, a result may be repeated after a restore, but none is lost.

const (
	// maxHoldTime ends the hold of a backup that was killed.
	maxHoldTime = 5 * time.Minute
	// maxHolds is how many holds a node has at once.
	maxHolds = 16
	// maxHeldPins is how many pins the held partitions of a node may have. With more, all holds end, so that they cost
	// little memory and fill no source.
	maxHeldPins = sources.MaxUnfinished / 2
)

// SourceHold begins or ends a hold.
type SourceHold struct {
	ID      string
	Streams []uint64 `json:",omitempty"` // ascending
	End     bool     `json:",omitempty"`
}

// sourceHolds has the holds of a node.
type sourceHolds struct {
	mu   sync.Mutex
	byID map[string]heldStreams
}

type heldStreams struct {
	streams []uint64 // ascending
	until   time.Time
}

// HoldSources begins or ends a hold at all nodes. At its end, broken reports whether a node has not kept it. It checks
// no permissions.
func (cs *Consumers) HoldSources(ctx context.Context, h SourceHold) (broken bool) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	servers := append(cs.peers.WorkingServers(), cs.peers.Self)
	for kept := range peer.AskAll[bool](ctx, cs.peers, servers, peer.AskHoldSources, h) {
		if h.End && kept.Err == nil && !kept.Reply {
			broken = true
		}
	}
	return broken
}

// holdHere serves HoldSources at one node.
func (cs *Consumers) holdHere(_ context.Context, h SourceHold) (kept bool, _ error) {
	return cs.sourceHolds.change(h, time.Now()), nil
}

// change begins or ends a hold, and reports whether it was in force.
func (s *sourceHolds) change(h SourceHold, now time.Time) (kept bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireLocked(now)
	_, kept = s.byID[h.ID]
	switch {
	case h.End:
		delete(s.byID, h.ID)
	case !kept && len(s.byID) < maxHolds:
		if s.byID == nil {
			s.byID = make(map[string]heldStreams)
		}
		s.byID[h.ID] = heldStreams{streams: h.Streams, until: now.Add(maxHoldTime)}
	}
	return kept
}

func (s *sourceHolds) expireLocked(now time.Time) {
	maps.DeleteFunc(s.byID, func(_ string, h heldStreams) bool { return !now.Before(h.until) })
}

// keeps reports whether a partition of the stream must keep the pins of its inputs. The caller asks for each partition
// in turn, and keeps adds up their pins in held.
func (s *sourceHolds) keeps(stream uint64, inputs []raft.Input, held *int, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireLocked(now)
	for _, h := range s.byID {
		if _, found := slices.BinarySearch(h.streams, stream); !found {
			continue
		}
		for _, in := range inputs {
			*held += in.Unfinished
		}
		if *held > maxHeldPins {
			clear(s.byID)
		}
		return *held <= maxHeldPins
	}
	return false
}
