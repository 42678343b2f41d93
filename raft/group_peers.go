package raft

import (
	"context"
	"errors"
	"io"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// ServerID identifies a server in a group's configuration by node and incarnation, for example "3.1". It also serves as the address. Peers
// knows where the server currently is; the Raft log does not.
type ServerID string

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
	//	*readIndexRequest              *ConfirmResponse; Peers that do not know it return ErrRefused
	//	*ledRequest                    *ledResponse; Peers that do not know it return ErrRefused
	//	*surveyRequest                 *surveyResponse; Peers that do not know it return ErrRefused
	//	*outlineRequest                *outlineResponse; Peers that do not know it return ErrRefused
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

// peerTransport is all that a group needs of the network. It is safe for concurrent use.
type peerTransport interface {
	// CallContext sends a request and waits for the answer until ctx ends; see raft.Peers.
	CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error
	// lane returns the way for the appends of a group to a server, or nil if there is no connection.
	lane(group uint64, to ServerID) appendLane
	// tell sends req without blocking, and the other node does not answer. It returns false if it has not sent req.
	// mode is not sendNow.
	tell(group uint64, to ServerID, req *hraft.AppendEntriesRequest, mode sendMode) bool
	// rest sends req. It returns nil if it has not sent it. If late is true, the beats of the call lie between the
	// group's other beats.
	rest(group uint64, to ServerID, req *restRequest, late bool) restCall
	// receiving reports whether a large message of a server has been arriving slowly of late.
	receiving(from ServerID) bool
	// transient reports whether the error of a call ends by itself, when the connection or the other replica is back.
	transient(err error) bool
	// wireID returns the number by which other nodes know a group.
	wireID(group uint64) uint64
}

// restCall is a restRequest that was sent.
type restCall interface {
	// alive reports whether the follower's node was heard just now.
	alive() bool
	// awaitBeat waits for the next beat at which that node is alive. It returns false if the rest or ctx ends first.
	awaitBeat(ctx context.Context) bool
}

// awaitAnswer waits for the answer to an append until ctx ends. Its errors are those of Peers.Call.
type awaitAnswer func(ctx context.Context, resp *hraft.AppendEntriesResponse) error

// answerWith returns the awaitAnswer of an append that has ended.
func answerWith(answer *hraft.AppendEntriesResponse, err error) awaitAnswer {
	return func(_ context.Context, resp *hraft.AppendEntriesResponse) error {
		if err == nil {
			*resp = *answer
		}
		return err
	}
}

// appendLane carries the appends of one pipeline in order. The functions that wait for the answers need not be called.
type appendLane interface {
	// trySend sends req without blocking. It returns nil if it has not sent req.
	trySend(req *hraft.AppendEntriesRequest) awaitAnswer
	// send returns once req is certain to arrive before any later append.
	send(ctx context.Context, req *hraft.AppendEntriesRequest) (awaitAnswer, error)
	// roundTrip returns the delay of the network; 0 if that is unknown.
	roundTrip() time.Duration
	// crowded reports whether the other node holds too many unanswered appends of all groups.
	crowded() bool
}

// connectionBroke reports whether a call has failed for lack of a connection, and not with an error of the other node.
func connectionBroke(err error) bool {
	_, local := errors.AsType[*PeerError](err)
	return local
}

// call sends a request to this group's replica on another server.
func (g *Group) call(ctx context.Context, to ServerID, request, response any, body io.Reader) error {
	return g.peers.CallContext(ctx, g.cfg.ID, to, request, response, body)
}

// WireID returns the number of the group together with its generation.
func (g *Group) WireID() uint64 { return g.peers.wireID(g.cfg.ID) }

// ConfirmRequest asks the leader to commit a barrier, and up to which index a replica must apply the log to have everything before it.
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
func (NoPeers) Call(group uint64, to ServerID, _, _ any, _ io.Reader) error {
	return &PeerError{Group: group, Server: to, reason: ErrNoPeer}
}

// Pipeline fails with hraft.ErrPipelineReplicationNotSupported.
func (NoPeers) Pipeline(uint64, ServerID) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
}
