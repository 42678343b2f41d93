package rpc

import (
	"context"
	"io"
	"time"

	hraft "github.com/hashicorp/raft"
)

// Transport is all that a group needs of the network. It is safe for concurrent use.
type Transport interface {
	// Call sends a request to the group's replica on another server, and waits for the answer until ctx ends. The other
	// node passes the request to Replica.Serve. body is the snapshot of an install, and otherwise nil. Call writes the
	// answer to response, whose type depends on the request:
	//
	//	*hraft.AppendEntriesRequest            *hraft.AppendEntriesResponse
	//	*hraft.RequestVoteRequest              *hraft.RequestVoteResponse
	//	*hraft.RequestPreVoteRequest           *hraft.RequestPreVoteResponse
	//	*hraft.TimeoutNowRequest               *hraft.TimeoutNowResponse
	//	*hraft.InstallSnapshotRequest          *hraft.InstallSnapshotResponse
	//	*InstallRecordsRequest                 *hraft.InstallSnapshotResponse
	//	*ConfirmRequest, *ReadIndexRequest     *ConfirmResponse
	//	*ForwardRequest                        *ForwardResponse
	//	*RecordsRequest, *SizedRecordsRequest  *RecordsResponse
	//	*LedRequest                            *LedResponse
	//	*SurveyRequest                         *SurveyResponse
	//	*OutlineRequest                        *OutlineResponse
	//
	// Nobody may change the payload of the entries in a request, not even after Call has returned, because the log keeps
	// the same bytes in memory.
	//
	// ErrNoPeer means that the request was not sent, and ErrUnknownOutcome that the connection was lost before the
	// answer arrived. Among the errors of the other node, errors.Is finds these two, ErrNotLeader (with the leader's
	// name), ErrClosed and ErrRefused.
	Call(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error
	// Lane returns an ordered channel for the appends of a group to a server, or nil if there is no connection.
	Lane(group uint64, to ServerID) Lane
	// Tell sends req without blocking, and the other node does not answer. It returns false if it has not sent req.
	// mode is not SendNow.
	Tell(group uint64, to ServerID, req *hraft.AppendEntriesRequest, mode SendMode) bool
	// Rest asks the follower of an idle group to rest, so that the connection replaces its heartbeats. It returns nil
	// if it has not sent req. If late is true, the call's beats come half a period after those of the group's other
	// calls.
	Rest(group uint64, to ServerID, req *RestRequest, late bool) RestCall
	// Receiving reports whether a large message from a server has recently been arriving slowly.
	Receiving(from ServerID) bool
	// Transient reports whether the error of a call ends by itself, when the connection or the other replica is back.
	Transient(err error) bool
	// WireID returns the number by which other nodes know a group.
	WireID(group uint64) uint64
}

// RestCall is a RestRequest that was sent. While it is unanswered, the leader checks the connection at regular beats.
type RestCall interface {
	// Alive reports whether the follower's node was heard just now.
	Alive() bool
	// AwaitBeat waits for the next beat at which that node is alive. It returns false if the rest or ctx ends first.
	AwaitBeat(ctx context.Context) bool
}

// AwaitAnswer waits for the answer to an append until ctx ends. Its errors are those of Transport.Call.
type AwaitAnswer func(ctx context.Context, resp *hraft.AppendEntriesResponse) error

// AnswerWith returns the AwaitAnswer of an append that has ended.
func AnswerWith(answer *hraft.AppendEntriesResponse, err error) AwaitAnswer {
	return func(_ context.Context, resp *hraft.AppendEntriesResponse) error {
		if err == nil {
			*resp = *answer
		}
		return err
	}
}

// Lane carries the appends of one pipeline in order. The functions that wait for the answers need not be called.
// One goroutine at a time may send.
type Lane interface {
	// TrySend sends req without blocking. It returns nil if it has not sent req.
	TrySend(req *hraft.AppendEntriesRequest) AwaitAnswer
	// Send returns once req is certain to arrive before any later append.
	Send(ctx context.Context, req *hraft.AppendEntriesRequest) (AwaitAnswer, error)
	// RoundTrip returns the delay of the network; 0 if that is unknown.
	RoundTrip() time.Duration
	// Crowded reports whether the other node holds too many unanswered appends of all groups.
	Crowded() bool
}

// SendMode selects the goroutine that writes a message.
type SendMode uint8

const (
	// SendNow: the caller writes it, unless another goroutine is writing or the connection is busy. A write blocks
	// while the other node does not read, at most until the connection counts as lost.
	SendNow SendMode = iota
	// SendGathered: it waits up to mux.GatherTime for others, to be written together.
	SendGathered
	// SendWithoutBlocking: the caller writes it only if the socket has room. Otherwise another goroutine does.
	SendWithoutBlocking
)

// Replica is all that the network needs of a group.
type Replica interface {
	// Serve answers a request; see raft.Group.Serve.
	Serve(ctx context.Context, request any, body []byte) (response any, err error)
	// BeginRest reports whether the replica rests. It then calls ended when the rest ends, at the latest with conn.
	// It does not block.
	BeginRest(conn context.Context, req *RestRequest, ended func()) bool
}

// origin is a value of the contexts that a Mux gives to Group.Serve. They end with the connection.
type origin struct {
	sender ServerID
	mux    context.Context
}

type originKey struct{}

// WithOrigin returns the context for the requests of a server. mux ends when the Mux is closed.
func WithOrigin(mux context.Context, sender ServerID) context.Context {
	return context.WithValue(mux, originKey{}, origin{sender: sender, mux: mux})
}

// SenderOf returns the server that has sent the request with this context, or "" if it did not come through a Mux.
func SenderOf(ctx context.Context) ServerID {
	o, _ := ctx.Value(originKey{}).(origin)
	return o.sender
}

// BeyondConnection returns a context for work that must outlast the connection of the request with context ctx. It ends
// when the Mux is closed. If the request did not come through a Mux, the result is ctx.
func BeyondConnection(ctx context.Context) context.Context {
	if o, ok := ctx.Value(originKey{}).(origin); ok {
		return o.mux
	}
	return ctx
}
