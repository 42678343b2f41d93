package raft

import (
	"context"
	"errors"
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

// muxTransport is the peerTransport for the groups of one generation.
type muxTransport struct {
	mux  *Mux
	bits uint64
}

// transportOf returns the transport for the groups of a generation.
func (m *Mux) transportOf(generation uint16) peerTransport {
	return muxTransport{m, uint64(generation) << generationShift}
}

func (t muxTransport) wireID(group uint64) uint64 { return group | t.bits }

func (t muxTransport) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return t.mux.CallContext(ctx, t.wireID(group), to, request, response, body)
}

func (t muxTransport) lane(group uint64, to ServerID) appendLane {
	return t.mux.lane(t.wireID(group), to)
}

func (t muxTransport) tell(group uint64, to ServerID, req *hraft.AppendEntriesRequest, mode sendMode) bool {
	return t.mux.tell(t.wireID(group), to, req, mode)
}

func (t muxTransport) rest(group uint64, to ServerID, req *restRequest, late bool) restCall {
	return t.mux.rest(t.wireID(group), to, req, late)
}

func (t muxTransport) receiving(from ServerID) bool { return t.mux.receiving(from) }

func (muxTransport) transient(err error) bool {
	return errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNoPeer) || errors.Is(err, ErrClosed)
}

// Generation returns the Peers for groups of a generation. Those of generation 0 are the Mux itself.
func (m *Mux) Generation(generation uint16) Peers {
	if generation == 0 {
		return m
	}
	return generationPeers{m, m.transportOf(generation)}
}

func (m *Mux) transport() peerTransport { return m.transportOf(0) }

type generationPeers struct {
	mux *Mux
	via peerTransport
}

var _, _ ContextPeers = (*Mux)(nil), generationPeers{}

func (p generationPeers) transport() peerTransport { return p.via }

func (p generationPeers) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.mux.Call(p.via.wireID(group), to, request, response, body)
}

func (p generationPeers) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.via.CallContext(ctx, group, to, request, response, body)
}

func (p generationPeers) Pipeline(group uint64, to ServerID) (hraft.AppendPipeline, error) {
	return p.mux.Pipeline(group, to)
}
