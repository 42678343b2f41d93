package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/raft"
)

// This file orders erasures by subject in compacted streams. There, a record can replace a value that its key has on
// another subject. If the record were erased before some replica got it, that replica would keep the old value. So such
// an erasure first removes only records without a key (erase.Erasure.Keyless), and the others when all replicas have
// them.

// highsPause is the time between two calls of AskHighs, per partition, so that the answers do not fill a slow link.
const highsPause = 50 * time.Millisecond

// waitsForReplicas reports whether an erasure must spare records with keys until all replicas have them.
func (p *Partition) waitsForReplicas(e erase.Erasure) bool {
	return p.Latest() != nil && len(e.Subject) > 0
}

// AskHighs fetches the high watermarks of the other replicas, which SweepPartition needs. It must run in the same
// goroutine as SweepPartition. It returns how long to wait before the next call.
func (rs *Replicas) AskHighs(parts []*Partition) (pause time.Duration) {
	var request replicasRequest
	var servers []raft.ServerID
	highs := make(map[uint64]map[raft.ServerID]uint64)
	for _, p := range parts {
		if left, _ := p.unswept(); slices.ContainsFunc(left, p.waitsForReplicas) {
			request.Groups = append(request.Groups, p.Group)
			servers = append(servers, rs.otherMembers(p)...)
			highs[p.Group] = make(map[raft.ServerID]uint64)
		}
		p.Erasures.highs = highs[p.Group]
	}
	slices.Sort(servers)
	ctx, cancel := context.WithTimeout(rs.Ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[[]State](ctx, rs.peers, slices.Compact(servers), peer.AskReplicas, request) {
		for _, s := range r.Reply {
			if byServer := highs[s.Group]; byServer != nil {
				byServer[r.From] = s.High
			}
		}
	}
	return time.Duration(len(highs)) * highsPause
}

// spareKeys limits the erasures that have to wait for other replicas to records without a key. It leaves out those
// whose records without a key are gone already.
func (p *Partition) spareKeys(erasures []erase.Erasure) []erase.Erasure {
	for i, e := range erasures {
		erasures[i].Keyless = p.waitsForReplicas(e) && !p.allHave(uint64(e.Below))
	}
	return slices.DeleteFunc(erasures, func(e erase.Erasure) bool {
		return e.Keyless && p.Erasures.keylessSwept[e.Instance()]
	})
}

var errNewReplica = errors.New("a replica lacks the records")

// guardKeys returns the erase.Config.Guard for a sweep of the erasures that spareKeys has returned. The guard stops the
// sweep if a new replica lacks the records. It is nil if the sweep needs none.
func (p *Partition) guardKeys(erasures []erase.Erasure) func() error {
	var below uint64
	for _, e := range erasures {
		if p.waitsForReplicas(e) && !e.Keyless {
			below = max(below, uint64(e.Below))
		}
	}
	if below == 0 {
		return nil
	}
	return func() error {
		if !p.allHave(below) {
			return errNewReplica
		}
		return nil
	}
}

// allHave reports whether all replicas are known to have the records below an offset, as far as this one would erase
// them.
func (p *Partition) allHave(below uint64) bool {
	if high := p.High(); high < below {
		// This replica lacks some itself. If keys have a history, erasing now would make room in it. The missing
		// records would then not push out the values that they replace on other replicas.
		if p.Stream().KeepLatest > 1 {
			return false
		}
		below = high // a full follower has to erase before it can catch up
	}
	others := p.replicas.otherMembers(p)
	if len(others) == 0 {
		return p.Raft.Group().Alone()
	}
	return !slices.ContainsFunc(others, func(s raft.ServerID) bool { return p.Erasures.highs[s] < below })
}
