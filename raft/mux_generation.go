package raft

import (
	"context"
	"io"

	hraft "github.com/hashicorp/raft"
)

// After Recover, the former members of a group can still elect a leader, in any term. So a recovered group gets a new
// generation, and its requests carry that in the upper bits of the group's number. A node refuses other generations.

const generationShift = 48

// SplitGroup separates the argument of MuxConfig.Group into the group and the generation of the sender.
func SplitGroup(id uint64) (group uint64, generation uint16) {
	return id & (1<<generationShift - 1), uint16(id >> generationShift)
}

// WireID returns the number of the group together with its generation.
func (g *Group) WireID() uint64 {
	p, _ := g.cfg.Peers.(generationPeers)
	return g.cfg.ID | p.bits
}

// Generation returns the Peers for groups of a generation. Those of generation 0 are the Mux itself.
func (m *Mux) Generation(generation uint16) Peers {
	if generation == 0 {
		return m
	}
	return generationPeers{m, uint64(generation) << generationShift}
}

type generationPeers struct {
	mux  *Mux
	bits uint64
}

var (
	_ ContextPeers = generationPeers{}
	_ directPeers  = generationPeers{}
)

func (p generationPeers) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.mux.Call(group|p.bits, to, request, response, body)
}

func (p generationPeers) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.mux.CallContext(ctx, group|p.bits, to, request, response, body)
}

func (p generationPeers) Pipeline(group uint64, to ServerID) (hraft.AppendPipeline, error) {
	return p.mux.Pipeline(group|p.bits, to)
}

func (p generationPeers) lane(group uint64, to ServerID) appendLane {
	return p.mux.lane(group|p.bits, to)
}

func (p generationPeers) receiving(from ServerID) bool { return p.mux.receiving(from) }

func (p generationPeers) tell(group uint64, to ServerID, req *hraft.AppendEntriesRequest, mode sendMode) bool {
	return p.mux.tell(group|p.bits, to, req, mode)
}

func (p generationPeers) rest(group uint64, to ServerID, req *restRequest, late bool) restCall {
	return p.mux.rest(group|p.bits, to, req, late)
}
