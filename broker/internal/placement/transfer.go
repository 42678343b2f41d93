package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Transfer moves leaderships at an operator's request, and returns how many it has moved. If a requested one has not
// moved, it also returns an error.
func (pl *Placer) Transfer(ctx context.Context, r api.TransferRequest) (moved int, err error) {
	state := pl.Catalog.State()
	var to raft.ServerID
	if r.To != 0 {
		m := state.Nodes[r.To]
		if m == nil {
			return 0, &wire.Error{
				Code:    wire.CodeUnknownPart,
				Message: fmt.Sprintf("there is no node %d: see `tidewire cluster status`", r.To),
			}
		}
		to = m.Server()
	}
	streams := state.Living()
	if r.Stream != nil {
		streams = []*catalog.Stream{r.Stream}
	}
	statuses := pl.Statuses(ctx, state)
	if _, answers := statuses[r.To]; r.To != 0 && !answers {
		return 0, unsafeErrorf("node %d does not answer, so it cannot lead; start it, or choose another node", r.To)
	}
	if r.To != 0 && state.Nodes[r.To].Probation.Strikes > 1 && state.Nodes[r.To].Probation.Active() {
		return 0, unsafeErrorf(
			"node %d is on probation, and would hand the leadership back; see `tidewire why node %[1]d`, or choose another node", r.To)
	}
	leaders := make(map[uint64]raft.ServerID)
	terms := make(map[uint64]uint64)
	// The nodes may disagree about a leader. The report with the highest term is the latest.
	for _, s := range statuses {
		for _, p := range s.Replicas {
			if p.Leader != "" && p.Term >= terms[p.Group] {
				leaders[p.Group] = p.Leader
				terms[p.Group] = p.Term
			}
		}
	}
	var errs []error
	// move transfers one group, whose replicas are on nodes. what names the group in errors.
	move := func(what string, group uint64, nodes []uint64) {
		leader := leaders[group]
		switch {
		case leader == "":
			errs = append(errs, &wire.Error{
				Code:       wire.CodeNotLeader,
				Bits:       wire.ErrorRetriable,
				RetryAfter: time.Second,
				Message:    what + " has no leader right now: is a majority of its replicas running?",
			})
			return
		case r.From != 0 && pl.NodeOf(leader) != r.From: // the request is about another leader
			return
		case to == leader, len(nodes) < 2: // nothing to move
			return
		case to != "" && !slices.Contains(nodes, r.To) && r.From == 0:
			// The operator has named the target for this group, so a missing replica is an error. With r.From, the aim
			// is only to free that node, and another successor will do.
			errs = append(errs, fmt.Errorf("%s has no replica on node %d", what, r.To))
			return
		}
		target := to
		if !slices.Contains(nodes, r.To) { // the leader chooses its successor
			target = ""
		}
		request := transferRequest{Group: group, To: target}
		if err := pl.peers.Ask(ctx, leader, peer.AskTransfer, request, nil); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
			return
		}
		moved++
	}
	if r.Stream == nil {
		leaders[catalog.CatalogGroup] = pl.Catalog.Group().Leader()
		var voters []uint64
		for _, m := range pl.Catalog.Group().Members() {
			if m.Voter {
				voters = append(voters, pl.NodeOf(m.Server))
			}
		}
		move("the catalog", catalog.CatalogGroup, voters)
	}
	for _, st := range streams {
		for i := range st.Partitions {
			if len(r.Partitions) == 0 || slices.Contains(r.Partitions, uint32(i)) {
				move(fmt.Sprintf("stream %q partition %d", st.Name, i), st.Partitions[i].Group, st.Partitions[i].Nodes)
			}
		}
	}
	return moved, errors.Join(errs...)
}
