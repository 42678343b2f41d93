package raft

import (
	"context"
	"io"

	"github.com/tidewire/tidewire/storage"
)

// ServerID identifies a server in a group's configuration by node and incarnation, for example "3.1". It also serves as the address. Peers
// knows where the server currently is; the Raft log does not.
type ServerID string

// Peers sends the requests of all groups to other nodes. It separates Raft from the network. A node without peers uses NoPeers.
type Peers interface {
	// Call sends a request to the group's replica on another server and waits for the answer until ctx ends. The other node passes the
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
	//
	// The payload of the entries in a request must never be changed, not even
	// after Call has returned, because the log keeps the same bytes in memory.
	//
	// Errors of the other node: errors.Is finds ErrNotLeader (with the leader's name), ErrUnknownOutcome, ErrClosed and ErrRefused.
	// ErrNoPeer means that the request was not sent.
	Call(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error
}

// ConfirmRequest asks the leader up to which index a replica must apply the log to have everything that was acknowledged earlier.
type ConfirmRequest struct{}

// ConfirmResponse answers a ConfirmRequest.
type ConfirmResponse struct{ Applied storage.Index }

// ForwardRequest carries Data to GroupConfig.Forwarded on the leader.
type ForwardRequest struct{ Data []byte }

// ForwardResponse means that Forwarded succeeded.
type ForwardResponse struct{}

// NoPeers is the Peers of a node without other nodes. Every call fails with ErrNoPeer.
type NoPeers struct{}

// Call fails with ErrNoPeer.
func (NoPeers) Call(_ context.Context, group uint64, to ServerID, _, _ any, _ io.Reader) error {
	return &PeerError{Group: group, Server: to, reason: ErrNoPeer}
}
