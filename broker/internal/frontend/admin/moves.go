package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// checkNode returns an error if the cluster does not have the node that a field of a request names.
func (s *Server) checkNode(field string, id uint64) error {
	nodes := s.state().Nodes
	switch {
	case id == 0:
		return badField(field, "is missing: give the number of a node")
	case len(nodes) > 0 && nodes[id] == nil:
		return badField(field, "there is no node %d", id)
	}
	return nil
}

// DrainNode implements adminv1.ClusterServiceServer.
func (s *Server) DrainNode(ctx context.Context, r *adminv1.DrainNodeRequest) (*adminv1.DrainNodeResponse, error) {
	err := s.checkNode("node", r.Node)
	if err == nil {
		const drained = true
		err = s.placer.Drain(ctx, r.Node, drained, r.ValidateOnly)
	}
	if err != nil {
		return nil, err
	}
	_, work := s.placer.Moves(ctx, nil, r.Node)
	out := &adminv1.DrainNodeResponse{Work: workToProto(work)}
	sees := s.streamVisibility(ctx)
	onlyHere := func(p catalog.Partition) bool { return len(p.Nodes) == 1 && p.Nodes[0] == r.Node }
	for _, st := range s.state().Living() {
		if slices.ContainsFunc(st.Partitions, onlyHere) && sees(st) {
			out.OnlyHere = append(out.OnlyHere, st.Name)
		}
	}
	return out, nil
}

// UndrainNode implements adminv1.ClusterServiceServer.
func (s *Server) UndrainNode(ctx context.Context, r *adminv1.UndrainNodeRequest) (*adminv1.UndrainNodeResponse, error) {
	err := s.checkNode("node", r.Node)
	if err == nil {
		const drained = false
		err = s.placer.Drain(ctx, r.Node, drained, r.ValidateOnly)
	}
	if err != nil {
		return nil, err
	}
	return &adminv1.UndrainNodeResponse{}, nil
}

// RemoveNode implements adminv1.ClusterServiceServer.
func (s *Server) RemoveNode(ctx context.Context, r *adminv1.RemoveNodeRequest) (*adminv1.RemoveNodeResponse, error) {
	alreadyRemoved := &adminv1.RemoveNodeResponse{Work: &adminv1.Work{}} // so that a repeated call succeeds
	if state := s.state(); r.Node != 0 && state.Nodes[r.Node] == nil && r.Node <= state.LastNode {
		return alreadyRemoved, nil
	}
	err := s.checkNode("node", r.Node)
	if err == nil && r.Successor != 0 {
		err = s.checkNode("successor", r.Successor)
	}
	if err == nil && r.Successor == r.Node {
		err = badField("successor", "node %d is the one that leaves", r.Node)
	}
	if err != nil {
		return nil, err
	}
	before := s.state()
	planned, err := s.placer.Remove(ctx, r.Node, r.Successor, r.ValidateOnly)
	if errors.Is(err, catalog.ErrNodeRemoved) {
		return alreadyRemoved, nil
	}
	if err != nil {
		return nil, err
	}
	_, work := s.placer.Moves(ctx, movesOffNode(s.state(), planned, r.Node), r.Node)
	out := &adminv1.RemoveNodeResponse{Work: workToProto(work)}
	if calls.Caller(ctx).Method != "none" { // an open cluster has no certificates
		out.CertificateKeptReason = before.KeepsCertificate(r.Node)
		out.RevokesCertificate = out.CertificateKeptReason == ""
	}
	return out, nil
}

// KeepNode implements adminv1.ClusterServiceServer.
func (s *Server) KeepNode(ctx context.Context, r *adminv1.KeepNodeRequest) (*adminv1.KeepNodeResponse, error) {
	err := s.checkNode("node", r.Node)
	if err == nil {
		err = s.placer.CancelRemoval(ctx, r.Node, r.ValidateOnly)
	}
	if err != nil {
		return nil, err
	}
	return &adminv1.KeepNodeResponse{}, nil
}

// Rebalance implements adminv1.ClusterServiceServer.
func (s *Server) Rebalance(ctx context.Context, r *adminv1.RebalanceRequest) (*adminv1.RebalanceResponse, error) {
	start := !r.Stop
	planned, err := s.placer.Rebalance(ctx, start, r.ValidateOnly)
	if err != nil {
		return nil, err
	}
	_, work := s.placer.Moves(ctx, planned, 0)
	return &adminv1.RebalanceResponse{Work: workToProto(work)}, nil
}

// ListMoves implements adminv1.ClusterServiceServer.
func (s *Server) ListMoves(ctx context.Context, r *adminv1.ListMovesRequest) (*adminv1.ListMovesResponse, error) {
	state := s.state()
	planned := state.Ahead()
	if r.From != 0 {
		planned = movesOffNode(state, planned, r.From)
	}
	if r.Stream != "" {
		planned = movesOfStream(state.Stream(r.Stream), planned)
	}
	moving, left := s.placer.Moves(ctx, planned, r.From)
	if r.Stream != "" {
		left.Leaderships = 0
	}
	sees := s.streamVisibility(ctx)
	out := &adminv1.ListMovesResponse{Left: workToProto(left)}
	for i := range moving {
		m := &moving[i]
		otherStream := r.Stream != "" && m.Stream.Name != r.Stream
		otherNode := r.From != 0 && !slices.Contains(m.From, r.From)
		if otherStream || otherNode || !sees(m.Stream) {
			continue
		}
		out.Moves = append(out.Moves, &adminv1.Move{
			Stream:         m.Stream.Name,
			Partition:      uint32(m.Partition),
			From:           m.From,
			To:             m.To,
			Bytes:          m.Bytes,
			CopiedBytes:    m.Copied,
			BytesPerSecond: m.Rate,
			WaitsFor:       m.WaitsFor,
		})
	}
	return out, nil
}

// movesOffNode returns the moves that take a replica away from a node.
func movesOffNode(state *catalog.State, moves []catalog.Move, node uint64) []catalog.Move {
	onNode := make(map[uint64]bool) // groups with a replica on the node
	for _, st := range state.Streams {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; slices.Contains(p.Nodes, node) {
				onNode[p.Group] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(moves), func(m catalog.Move) bool {
		return !onNode[m.Group] || slices.Contains(m.Target, node)
	})
}

// movesOfStream returns the moves that concern a stream. If st is nil, there are none.
func movesOfStream(st *catalog.Stream, moves []catalog.Move) []catalog.Move {
	groups := make(map[uint64]bool)
	if st != nil {
		for i := range st.Partitions {
			groups[st.Partitions[i].Group] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(moves), func(m catalog.Move) bool { return !groups[m.Group] })
}

func workToProto(w api.Work) *adminv1.Work {
	return &adminv1.Work{
		Partitions:  uint32(w.Partitions),
		Replicas:    uint32(w.Replicas),
		Bytes:       w.Bytes,
		Leaderships: uint32(w.Leaderships),
	}
}
