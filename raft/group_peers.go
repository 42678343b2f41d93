package raft

import (
	"context"
	"io"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Peers sends the requests of all groups to other nodes. It separates Raft from the network. A node without peers uses NoPeers.
type Peers interface {
	// Call sends a request to the group's replica on another server and waits for the answer. The other node passes the
	// request to Group.Serve. Calls come from many goroutines, several for each group. raft repeats a call that failed. Call writes the
	// answer to response, whose type depends on the request:
	//
	//	*hraft.AppendEntriesRequest    *hraft.AppendEntriesResponse
	//	*hraft.RequestVoteRequest      *hraft.RequestVoteResponse
	//	*hraft.RequestPreVoteRequest   *hraft.RequestPreVoteResponse
	//	*hraft.TimeoutNowRequest       *hraft.TimeoutNowResponse
	//	*hraft.InstallSnapshotRequest  *hraft.InstallSnapshotResponse, with the snapshot in body (else nil)
	//	*ConfirmRequest                *ConfirmResponse
	//	*ForwardRequest                *ForwardResponse
	//	*InstallRecordsRequest         *hraft.InstallSnapshotResponse, with the snapshot in body
	//	*RecordsRequest                *RecordsResponse
	//	*EntriesRequest                *EntriesResponse
	//	*rpc.ReadIndexRequest              *ConfirmResponse; Peers that do not know it return ErrRefused
	//	*rpc.LedRequest                    *rpc.LedResponse; Peers that do not know it return ErrRefused
	//	*rpc.SurveyRequest                 *rpc.SurveyResponse; Peers that do not know it return ErrRefused
	//	*rpc.OutlineRequest                *rpc.OutlineResponse; Peers that do not know it return ErrRefused
	//
	// The payload of the entries in a request must never be changed, not even
	// after Call has returned, because the log keeps the same bytes in memory.
	//
	// Errors of the other node: errors.Is finds ErrNotLeader (with the leader's name), ErrUnknownOutcome, ErrClosed and ErrRefused.
	// ErrNoPeer means that the request was not sent.
	Call(group uint64, to ServerID, request, response any, body io.Reader) error

	// Pipeline may return hraft.ErrPipelineReplicationNotSupported. Groups do not call it (see transport.AppendEntriesPipeline).
	Pipeline(group uint64, to ServerID) (hraft.AppendPipeline, error)
}

// ContextPeers are Peers whose calls can be cancelled. A group uses CallContext if its Peers have it. Otherwise Stop waits for the calls
// in progress.
type ContextPeers interface {
	Peers
	// CallContext is Call, but waits only until ctx ends.
	CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error
}

// call sends a request to this group's replica on another server.
func (g *Group) call(ctx context.Context, to ServerID, request, response any, body io.Reader) error {
	return g.peers.CallContext(ctx, g.cfg.ID, to, request, response, body)
}

// WireID returns the number of the group together with its generation.
func (g *Group) WireID() uint64 { return g.peers.WireID(g.cfg.ID) }

// NoPeers is the Peers of a node without other nodes. Every call fails with ErrNoPeer.
type NoPeers struct{}

// Call fails with ErrNoPeer.
func (NoPeers) Call(group uint64, to ServerID, _, _ any, _ io.Reader) error {
	return rpc.NewPeerError(group, to, ErrNoPeer)
}

// Pipeline fails with hraft.ErrPipelineReplicationNotSupported.
func (NoPeers) Pipeline(uint64, ServerID) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
}
