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

// In a compacted stream, a record can replace a value that its key has on another subject. A replica that never got the
// record would keep that value. So an erasure by subject spares the records with keys until all replicas have them.

// highsPause is the time between two calls of AskHighs for each partition, so that the answers fit on a narrow link.
const highsPause = 50 * time.Millisecond

func (p *Partition) waitsForReplicas(e erase.Erasure) bool {
	return p.Latest() != nil && len(e.Subject) > 0
}

// AskHighs asks for the high watermarks of other replicas that SweepPartition needs, and must run in its goroutine.
// It returns how long to wait before the next call.
func (rs *Replicas) AskHighs(parts []*Partition) (pause time.Duration) {
	var request replicasRequest
	var servers []raft.ServerID
	highs := make(map[uint64]map[raft.ServerID]uint64)
	for _, p := range parts {
		if left, _ := p.unswept(); slices.ContainsFunc(left, p.waitsForReplicas) {
			request.Groups, servers = append(request.Groups, p.Group), append(servers, rs.otherMembers(p)...)
			highs[p.Group] = make(map[raft.ServerID]uint64)
		}
		p.Erasures.highs = highs[p.Group]
	}
	slices.Sort(servers)
	ctx, cancel := context.WithTimeout(rs.Ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[[]State](ctx, rs.peers, slices.Compact(servers), peer.AskReplicas, request) {
		for _, s := range r.Reply {
			if of := highs[s.Group]; of != nil {
				of[r.From] = s.High
			}
		}
	}
	return time.Duration(len(highs)) * highsPause
}

// spareKeys sets Keyless in the erasures that have to wait, and leaves out those that have done that part.
func (p *Partition) spareKeys(erasures []erase.Erasure) []erase.Erasure {
	for i, e := range erasures {
		erasures[i].Keyless = p.waitsForReplicas(e) && !p.allHave(uint64(e.Below))
	}
	return slices.DeleteFunc(erasures, func(e erase.Erasure) bool { return e.Keyless && p.Erasures.keyless[e.Instance()] })
}

var errNewReplica = errors.New("a replica lacks the records")

// guardKeys returns the Guard for a sweep of what spareKeys has returned. It stops the sweep if a replica is added.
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

// allHave reports whether all replicas are known to have the records below an offset that this one would erase.
func (p *Partition) allHave(below uint64) bool {
	if high := p.High(); high < below {
		if p.Stream().KeepLatest > 1 { // the missing records would find room in the history, and replace nothing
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
