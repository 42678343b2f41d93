package raft

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// transport connects one run of raft to the network. It has no Close method, because raft would call it when one group
// shuts down, but all groups share the connections behind Peers.
type transport struct {
	group *Group

	consumer chan hraft.RPC
	// ctx ends before Shutdown. Then no more requests are delivered, and calls to peers end.
	ctx       context.Context
	stop      context.CancelFunc
	followers followers
	rest      followerRest
	timers    timers

	booted func() // called when NewRaft has read the log, before it starts its goroutines
}

var (
	_ hraft.Transport   = (*transport)(nil)
	_ hraft.WithPreVote = (*transport)(nil) // without this interface, raft silently disables pre-vote
)

func newTransport(g *Group, booted func()) *transport {
	t := &transport{
		group:    g,
		consumer: make(chan hraft.RPC),
		booted:   booted,
	}
	t.ctx, t.stop = context.WithCancel(context.Background())
	return t
}

func (t *transport) Consumer() <-chan hraft.RPC { return t.consumer }

func (t *transport) LocalAddr() hraft.ServerAddress { return hraft.ServerAddress(t.group.cfg.Server) }

// EncodePeer and DecodePeer use a server's id as its address.
func (t *transport) EncodePeer(id hraft.ServerID, _ hraft.ServerAddress) []byte { return []byte(id) }
func (t *transport) DecodePeer(b []byte) hraft.ServerAddress                    { return hraft.ServerAddress(b) }

// SetHeartbeatHandler ignores the handler. With it, raft would handle heartbeats on the goroutine of the transport.
// They would change term and state while the main goroutine is writing or running an election. That can lead to two
// leaders in one term, or to two entries with the same index and term (hashicorp/raft #695). So heartbeats take the
// same channel as every other request.
//
// NewRaft calls this method after it has scanned the log and before it starts a goroutine, which is exactly the end of
// the start.
func (t *transport) SetHeartbeatHandler(func(hraft.RPC)) { t.booted() }

// deliver ends a rest, and then gives a request to raft.
func (t *transport) deliver(request any) (any, error) {
	if t.rests() {
		t.wake()
	}
	return t.handOver(request)
}

// handOver gives one request to raft's main goroutine and waits for the answer. While that goroutine waits for the
// disk, candidates continue to ask for votes, and their requests would accumulate. So handOver drops a vote request
// after the election timeout, when its sender has stopped waiting.
func (t *transport) handOver(request any) (any, error) {
	switch request.(type) {
	case *hraft.RequestVoteRequest, *hraft.RequestPreVoteRequest:
		return t.handOverInElection(request)
	}
	return t.handOverUntil(t.ctx, request)
}

// handOverInElection returns ErrDiskStalled if raft does not take the request within the election timeout, which
// may grow meanwhile.
func (t *transport) handOverInElection(request any) (any, error) {
	for began := time.Now(); time.Since(began) < t.electionTimeout(); {
		ctx, cancel := context.WithDeadline(t.ctx, began.Add(t.electionTimeout()))
		response, err := t.handOverUntil(ctx, request)
		cancel()
		if !errors.Is(err, ErrDiskStalled) {
			return response, err
		}
	}
	return nil, ErrDiskStalled
}

// handOverUntil gives a request to raft and waits for the answer. If ctx ends before raft takes the request, it returns
// ErrDiskStalled, or ErrClosed if the run has ended.
func (t *transport) handOverUntil(ctx context.Context, request any) (any, error) {
	answer := make(chan hraft.RPCResponse, 1)
	select {
	case t.consumer <- hraft.RPC{Command: request, RespChan: answer}:
	case <-ctx.Done():
		if t.ctx.Err() == nil {
			return nil, ErrDiskStalled
		}
		return nil, ErrClosed
	}
	// Once raft has taken a request, it answers it before it checks its shutdown channel again.
	r := <-answer
	return r.Response, r.Error
}

// close ends all requests to and from this replica.
func (t *transport) close() {
	t.stop()
	t.wake()
	t.followers.close()
	t.followers.calls.Wait()
}

// call sends a request, unless the group has failed. After a failed write, the group's term and vote in memory may
// differ from those on disk, so the group must not send anything.
func (t *transport) call(ctx context.Context, to hraft.ServerID, request, response any, body io.Reader) error {
	if err := t.group.Failed(); err != nil {
		return err
	}
	return t.group.call(ctx, ServerID(to), request, response, body)
}

// sendOneWay sends an empty append that gets no answer, without blocking. It reports whether it could.
func (t *transport) sendOneWay(to hraft.ServerID, req *hraft.AppendEntriesRequest, mode rpc.SendMode) bool {
	return t.group.Failed() == nil && t.group.cfg.Peers.Tell(t.group.cfg.ID, ServerID(to), req, mode)
}

// callInElection sends a request whose answer is useless after the time of an election.
func (t *transport) callInElection(to hraft.ServerID, request, response any) error {
	ctx, cancel := context.WithTimeout(t.ctx, t.electionTimeout())
	defer cancel()
	return t.call(ctx, to, request, response, nil)
}

// AppendEntries sends entries or a heartbeat. raft calls it from goroutines that do not notice a hung
// disk. If a leader with a hung disk continued to send heartbeats, its followers would never elect
// another leader (hashicorp/raft #666). So while a write takes too long, it sends only entries.
func (t *transport) AppendEntries(
	id hraft.ServerID, _ hraft.ServerAddress, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) error {
	f, ctx := t.followers.get(t.ctx, id, req.Term)
	if f == nil {
		return t.group.notLeader()
	}
	if len(req.Entries) == 0 && t.group.stalled() {
		// A resting follower's timers do not run. End the rest, so that the follower notices the silence.
		t.endRest(f)
		return rpc.NewPeerError(t.group.cfg.ID, ServerID(id), ErrDiskStalled)
	}
	if len(req.Entries) == 0 && t.answerWhileResting(ctx, f, req, resp) {
		return nil
	}
	if rpc.IsHeartbeat(req) {
		return t.sendHeartbeat(ctx, f, req, resp)
	}
	if len(req.Entries) > 0 && t.answerFromPipeline(f, req, resp) {
		t.followers.noteAnswer(f, req, resp, nil)
		t.push()
		return nil
	}
	return t.sendEntries(ctx, f, req, resp)
}

// sendEntries sends raft's own append, and opens a pipeline if the follower accepts it.
func (t *transport) sendEntries(
	ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) error {
	t.followers.shortenAfterBreak(f, req)
	err := t.load(req)
	if err != nil {
		return err
	}
	if err := t.throttle(ctx, f, rpc.PayloadBytes(req.Entries)); err != nil {
		return err
	}
	for {
		// raft first sends its newest entries, to find out where the follower's log ends. A Seed lacks those entries,
		// so an outline is sent only if the append continues the follower's log.
		continues := t.followers.appendBegan(f, req)
		if continues && t.mayHaveSeed(f, req) {
			err = t.sendOutline(ctx, f, req, resp)
		} else {
			err = t.call(ctx, f.id, req, resp, nil)
		}
		t.followers.noteAnswer(f, req, resp, err)
		if err == nil && resp.Success {
			t.openPipeline(f)
		}
		t.push()
		resend := err != nil && len(req.Entries) > 0 && t.shouldResend(f, err)
		if !resend || !backoff.Sleep(ctx, resendAfter) {
			return err
		}
		t.followers.shortenAfterBreak(f, req)
	}
}

// resendAfter is how long the leader waits before it sends entries again that did not reach a follower.
const resendAfter = 100 * time.Millisecond

// shouldResend reports whether err means that f has lost its connection or is restarting, and f is still a member. raft
// would send the entries again only with the next one, or after CommitTimeout. Reads on f would wait that long.
func (t *transport) shouldResend(f *follower, err error) bool {
	return t.group.cfg.Peers.Transient(err) && t.group.isMember(ServerID(f.id))
}

// AppendEntriesPipeline returns an error, because the transport has its own pipeline. raft's would send only after the
// leader's sync, only 32 entries for each new one, and can wait for ever for a decoder that has ended (hashicorp/raft
// #612).
func (t *transport) AppendEntriesPipeline(hraft.ServerID, hraft.ServerAddress) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
}

func (t *transport) RequestVote(
	id hraft.ServerID, _ hraft.ServerAddress, req *hraft.RequestVoteRequest, resp *hraft.RequestVoteResponse,
) error {
	if err := t.group.mayCampaign(); err != nil {
		return err
	}
	// An answer that is too late for this election still tells how long the next one must wait.
	ctx, cancel := context.WithTimeout(t.ctx, max(maxElection, t.electionTimeout()))
	defer cancel()
	t.group.votes.asking.Add(1)
	defer t.group.votes.asking.Add(-1)
	began := time.Now()
	err := t.call(ctx, id, req, resp, nil)
	if err == nil {
		t.group.noteVoteDuration(time.Since(began))
	}
	return err
}

func (t *transport) RequestPreVote(
	id hraft.ServerID, _ hraft.ServerAddress, req *hraft.RequestPreVoteRequest, resp *hraft.RequestPreVoteResponse,
) error {
	// A replica that may not campaign discards the answer. It still sends the request, so that another replica in doubt
	// learns of this one (doubts.noteSender).
	err := t.callInElection(id, req, resp)
	return cmp.Or(t.group.mayCampaign(), err)
}

func (t *transport) TimeoutNow(
	id hraft.ServerID, _ hraft.ServerAddress, req *hraft.TimeoutNowRequest, resp *hraft.TimeoutNowResponse,
) error {
	return t.callInElection(id, req, resp)
}

// InstallSnapshot sends the log-start snapshot, which has a few KB. The entries follow as ordinary appends. If older
// records are settled, the follower first fetches those that it lacks. That may take long, so the call ends with the
// leadership.
func (t *transport) InstallSnapshot(
	id hraft.ServerID, _ hraft.ServerAddress,
	req *hraft.InstallSnapshotRequest, resp *hraft.InstallSnapshotResponse, body io.Reader,
) error {
	f, ctx := t.followers.get(t.ctx, id, req.Term)
	if f == nil {
		return t.group.notLeader()
	}
	t.followers.closePipelines(func(server hraft.ServerID) bool { return server == id })
	snapshot, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	request := t.group.snapshotRequests(req)
	// Each attempt sends the same snapshot. A newer one would not fit the records that the follower has fetched so far.
	for {
		err := t.call(ctx, id, request(), resp, bytes.NewReader(snapshot))
		resend := rpc.ConnectionBroke(err) && t.shouldResend(f, err)
		if !resend || !backoff.Sleep(ctx, resendAfter) {
			return err
		}
	}
}

// timeoutNow makes this server start an election at once, as it does when a leader transfers leadership to it. Without
// it, a server that is the only voter would wait 2-4 s at every start.
func (t *transport) timeoutNow() error {
	_, err := t.deliver(&hraft.TimeoutNowRequest{
		ProtocolVersion: hraft.ProtocolVersionMax,
		ID:              []byte(t.group.cfg.Server),
		Addr:            []byte(t.group.cfg.Server),
	})
	return err
}

// defaultDiskStall is how long a write may run before this node stops sending heartbeats.
const defaultDiskStall = 5 * time.Second
