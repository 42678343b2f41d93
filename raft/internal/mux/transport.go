package mux

import (
	"context"
	"errors"
	"io"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// transport is the rpc.Transport for the groups of one generation. A group gets a new generation when it is recovered
// after the loss of its majority (raft.Recover). The generation is part of the group's number in each message, so the
// old replicas cannot be mistaken for the new ones.
type transport struct {
	mux  *Mux
	bits uint64 // the generation, shifted to its place in a group's number
}

// Transport returns the transport for the groups of a generation.
func (m *Mux) Transport(generation uint16) rpc.Transport {
	return transport{mux: m, bits: uint64(generation) << rpc.GenerationShift}
}

func (t transport) WireID(group uint64) uint64 { return group | t.bits }

func (t transport) Call(
	ctx context.Context, group uint64, to rpc.ServerID, request, response any, body io.Reader,
) error {
	return t.mux.call(ctx, t.WireID(group), to, request, response, body)
}

func (t transport) Lane(group uint64, to rpc.ServerID) rpc.Lane {
	return t.mux.lane(t.WireID(group), to)
}

func (t transport) Tell(group uint64, to rpc.ServerID, req *hraft.AppendEntriesRequest, mode rpc.SendMode) bool {
	return t.mux.tell(t.WireID(group), to, req, mode)
}

func (t transport) Rest(group uint64, to rpc.ServerID, req *rpc.RestRequest, late bool) rpc.RestCall {
	return t.mux.rest(t.WireID(group), to, req, late)
}

func (t transport) Receiving(from rpc.ServerID) bool { return t.mux.receiving(from) }

func (transport) Transient(err error) bool {
	return errors.Is(err, rpc.ErrUnknownOutcome) || errors.Is(err, rpc.ErrNoPeer) || errors.Is(err, rpc.ErrClosed)
}
