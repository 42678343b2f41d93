package raft

import (
	"context"
	"io"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// adapt returns the transport for Peers. No other file may ask what type they have.
func adapt(peers Peers) rpc.Transport {
	call := func(_ context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
		return peers.Call(group, to, request, response, body)
	}
	if p, ok := peers.(ContextPeers); ok {
		call = p.CallContext
	}
	if p, ok := peers.(muxPeers); ok {
		return muxAdapter{p.transport(), call}
	}
	return callAdapter{call}
}

// noPeers reports whether the node has no peers, so that none of its groups has more than one server.
func (c *GroupConfig) noPeers() bool {
	_, none := c.Peers.(NoPeers)
	return none
}

type callFunc func(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error

// muxPeers are a Mux, one of its generations, or a type that embeds a Mux.
type muxPeers interface{ transport() rpc.Transport }

var _, _ muxPeers = (*Mux)(nil), generationPeers{}

// muxAdapter is the transport of muxPeers. Calls pass through them, because a type that embeds a Mux may intercept calls.
type muxAdapter struct {
	rpc.Transport
	call callFunc
}

func (a muxAdapter) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return a.call(ctx, group, to, request, response, body)
}

// callAdapter is the transport of Peers that can only call. It knows nothing of their connections.
type callAdapter struct{ call callFunc }

func (a callAdapter) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	if _, sized := request.(*rpc.SizedRecordsRequest); sized { // Peers.Call does not list it
		return ErrRefused
	}
	return a.call(ctx, group, to, request, response, body)
}

func (a callAdapter) Lane(group uint64, to ServerID) rpc.Lane { return callLane{a.call, group, to} }

func (callAdapter) Tell(uint64, ServerID, *hraft.AppendEntriesRequest, rpc.SendMode) bool {
	return false
}
func (callAdapter) Rest(uint64, ServerID, *rpc.RestRequest, bool) rpc.RestCall { return nil }
func (callAdapter) Receiving(ServerID) bool                                    { return false }
func (callAdapter) Transient(error) bool                                       { return false }
func (callAdapter) WireID(group uint64) uint64                                 { return group }

// callLane waits for each answer, because calls keep no order.
type callLane struct {
	call  callFunc
	group uint64
	to    ServerID
}

func (callLane) TrySend(*hraft.AppendEntriesRequest) rpc.AwaitAnswer { return nil }
func (callLane) RoundTrip() time.Duration                            { return 0 }
func (callLane) Crowded() bool                                       { return false }

func (l callLane) Send(ctx context.Context, req *hraft.AppendEntriesRequest) (rpc.AwaitAnswer, error) {
	var resp hraft.AppendEntriesResponse
	err := l.call(ctx, l.group, l.to, req, &resp, nil)
	return rpc.AnswerWith(&resp, nil), err
}
