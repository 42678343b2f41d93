package raft

import (
	"context"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"

	netlink "github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// pipeline sends entries to one follower before raft asks for that. followers.mu guards it.
//
// raft sends an append only after the answer to the last one, and only after the leader's own sync. So once a follower
// has accepted an append, the pipeline sends what follows: old entries from the log, and new ones while the leader
// syncs them (Raft thesis, §10.2.1 and §10.2.2). When raft sends the same entries, it gets the answer to the pipeline's
// append.
//
//	StoreLogs    sendEarly ── write, fdatasync ──▶ returns
//	follower        └──────── write, fdatasync ──────────▶ answers
//	replicator                                     AppendEntries ─┴─▶ raft counts the follower
//
// Any failure closes the pipeline. raft's own appends then find out where the follower's log ends.
//
// raft still counts each replica only after that replica's sync, and followers only after the leader's. So nothing is
// committed earlier than it would be on a faster network. If the leader fails during its sync, followers may have
// entries that it lacks. No client got an ack for them, and the leader never leads in that term again, so it cannot
// give their indexes to others.
type pipeline struct {
	ctx    context.Context // ends when the pipeline is closed
	cancel context.CancelFunc
	lane   rpc.Lane

	sent    []*sentAppend // oldest first; raft has not got their answers
	end     rpc.Position  // the last entry that was sent
	bytes   int           // payload of sent
	loading bool          // the last append in sent is still being loaded or waits to be sent
	// awaited is set while raft waits for the answer to sent[0]. raft briefly has two replicators for a server that is
	// added again, and only one may wait.
	awaited bool
	size    int // how much payload the next append from the log may have
}

// sentAppend is an append of a pipeline. It keeps no payload.
type sentAppend struct {
	prev, commit uint64 // its PrevLogEntry and LeaderCommitIndex
	await        rpc.AwaitAnswer

	// These are set before await returns without an error.
	last       hraft.Log
	bytes      int
	upToDateAt time.Time // when last was the end of the leader's log; zero if it was not
}

const (
	// farAppends and pipelineBytes limit the pipeline to a follower that is at least farRoundTrip away.
	farAppends    = 64
	pipelineBytes = 16 << 20
	farRoundTrip  = netlink.Far
	// firstAppendBytes is the first pipeline.size. It grows by what the follower accepts, and falls to a quarter with
	// each failure. So a slow connection that breaks again and again still completes most of its appends.
	firstAppendBytes = 16 << 10
)

// isFar reports whether the pipeline is open, and the round trip to the follower takes at least farRoundTrip.
func (p *pipeline) isFar() bool { return p != nil && p.lane.RoundTrip() >= farRoundTrip }

// hasRoom reports whether the pipeline is open and may send another append.
func (p *pipeline) hasRoom() bool {
	if p == nil || p.loading {
		return false
	}
	if len(p.sent) < rpc.NearAppends {
		return true
	}
	withinLimits := len(p.sent) < farAppends && p.bytes < pipelineBytes
	return p.isFar() && withinLimits && !p.lane.Crowded()
}

// noteSent records the entries of the newest append.
func (p *pipeline) noteSent(a *sentAppend, entries []*hraft.Log) {
	last := entries[len(entries)-1]
	a.last = hraft.Log{Index: last.Index, Term: last.Term}
	a.bytes = rpc.PayloadBytes(entries)
	p.end = rpc.Position{Term: storage.Term(last.Term), Index: storage.Index(last.Index)}
	p.bytes += a.bytes
}

// openPipeline starts a pipeline after the last entry that f has accepted, unless f has one.
func (t *transport) openPipeline(f *follower) {
	if !t.group.isMember(ServerID(f.id)) {
		return
	}
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	// Without an accepted entry, the leader does not know where the follower's log continues.
	if f.pipeline != nil || s.byServer[f.id] != f || f.matched == 0 {
		return
	}
	if lane := t.group.cfg.Peers.Lane(t.group.cfg.ID, ServerID(f.id)); lane != nil {
		p := &pipeline{
			lane: lane,
			size: max(firstAppendBytes, f.lastSize/4),
			end:  rpc.Position{Term: storage.Term(f.term), Index: storage.Index(f.matched)},
		}
		p.ctx, p.cancel = context.WithCancel(s.ctx)
		f.pipeline = p
		t.fillLocked(f)
	}
}

func (f *follower) closePipelineLocked() {
	if f.pipeline != nil {
		f.pipeline.cancel()
		// raft will send the unanswered entries again. Refund their bytes, so that they do not wait for the throttle
		// twice.
		f.credit.spent -= int64(f.pipeline.bytes)
		f.lastSize = f.pipeline.size
		f.pipeline = nil
	}
}

// closePipelines closes the pipelines of the servers that match.
func (s *followers) closePipelines(match func(hraft.ServerID) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, f := range s.byServer {
		if match(id) {
			f.closePipelineLocked()
		}
	}
}

// replicatingRun returns the current run if it leads a group of several servers, and otherwise nil.
func (g *Group) replicatingRun() *run {
	r := g.current()
	if r == nil || g.single.Load() || r.raft.State() != hraft.Leader {
		return nil
	}
	return r
}

// sendEarly sends entries that this replica is about to write, if it leads. raft's main goroutine calls it, so the
// answer of State holds until StoreLogs returns. It does not block.
func (g *Group) sendEarly(logs []*hraft.Log) {
	if r := g.replicatingRun(); r != nil && mayGoEarly(logs) {
		r.trans.fillPipelines(logs, logs[len(logs)-1].Index)
	}
}

// afterWrite is called when entries are durable on this replica. A leader then sends what it could not send early.
func (g *Group) afterWrite(logs []*hraft.Log) {
	var roundTrip time.Duration
	if r := g.replicatingRun(); r != nil {
		r.led.note(logs[len(logs)-1])
		g.logs.yield.caughtUp()
		if far := r.trans.fillPipelines(nil, logs[len(logs)-1].Index); far {
			roundTrip = r.trans.quorumRoundTrip()
		}
	}
	if g.cfg.wrote != nil {
		g.cfg.wrote(logs, roundTrip)
	}
}

// quorumRoundTrip returns how long the network delays a commit; 0 if that is unknown.
func (t *transport) quorumRoundTrip() time.Duration {
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	times := make([]time.Duration, 1, 8) // round trips to the voters; times[0] is the leader's own, 0
	for id, f := range t.followers.byServer {
		if f.pipeline == nil || len(f.pipeline.sent) >= farAppends || t.group.isLearner(ServerID(id)) {
			continue
		}
		if f.pipeline.isFar() || time.Since(f.upToDateAt) < currentFor { // a near follower that lags does not help
			times = append(times, f.pipeline.lane.RoundTrip())
		}
	}
	slices.Sort(times)
	// A majority is the leader and the nearest half of the voters, so the farthest of these decides.
	if needed := int(t.group.voters.Load()) / 2; needed < len(times) {
		return times[needed]
	}
	return 0
}

// mayGoEarly reports whether the entries are commands that fit into one request. Changes of membership wait for the
// leader's disk.
func mayGoEarly(logs []*hraft.Log) bool {
	onlyCommands := !slices.ContainsFunc(logs, func(l *hraft.Log) bool { return l.Type != hraft.LogCommand })
	bytesFit := len(logs) == 1 || rpc.PayloadBytes(logs) <= rpc.MaxAppendBytes
	return onlyCommands && len(logs) <= rpc.MaxAppendEntries && bytesFit
}

// fillPipelines sends the next append on each pipeline that has not reached entry last. It reports whether any follower
// is far. writing are the entries that the leader is still writing, if they may be sent early.
func (t *transport) fillPipelines(writing []*hraft.Log, last uint64) (far bool) {
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing = writing
	for _, f := range s.byServer {
		if f.pipeline != nil && uint64(f.pipeline.end.Index) < last {
			t.fillLocked(f)
		}
		far = far || f.pipeline.isFar()
	}
	return far
}

// fillLocked sends f the next append, if there are entries for it and its pipeline has room. It does not block.
func (t *transport) fillLocked(f *follower) {
	g := t.group
	s := &t.followers
	p := f.pipeline
	if !p.hasRoom() || p.ctx.Err() != nil || g.Failed() != nil {
		return
	}
	// Entries that the leader is still writing go out early only if they are next for this follower. A learner never
	// gets them early: it does not count for the commit.
	writingNext := len(s.writing) > 0 && s.writing[0].Term == s.term && s.writing[0].Index == uint64(p.end.Index)+1
	early := writingNext && !g.isLearner(ServerID(f.id))
	if !early && p.end.Index >= g.cfg.Log.Bounds().Last {
		return
	}
	req := t.appendAfter(f, s.term, uint64(g.commitIndex()))
	req.PrevLogEntry = uint64(p.end.Index)
	req.PrevLogTerm = uint64(p.end.Term)
	a := &sentAppend{prev: req.PrevLogEntry, commit: req.LeaderCommitIndex}
	p.sent = append(p.sent, a)
	f.sentCommit = max(f.sentCommit, min(a.commit, f.matched))
	if early {
		req.Entries = s.writing
		a.upToDateAt = time.Now()
		a.await = p.lane.TrySend(&req)
		if a.await != nil {
			p.noteSent(a, req.Entries)
			return
		}
	}
	// The append cannot go out without blocking, so a goroutine sends it.
	size := p.size
	sent := make(chan rpc.AwaitAnswer, 1)
	p.loading = true
	a.await = func(ctx context.Context, resp *hraft.AppendEntriesResponse) error {
		await := <-sent
		return await(ctx, resp)
	}
	s.calls.Go(func() { sent <- t.loadAndSend(f, p, a, &req, size) })
}

// loadAndSend sends an append that has to wait for the disk, the throttle or the connection, and then continues with the
// next one. If req has no entries, it gets about size bytes from the log. After an error, the pipeline sends no more.
func (t *transport) loadAndSend(
	f *follower, p *pipeline, a *sentAppend, req *hraft.AppendEntriesRequest, size int,
) rpc.AwaitAnswer {
	g := t.group
	if len(req.Entries) == 0 {
		now := time.Now()
		end := g.cfg.Log.Bounds().Last
		if err := g.loadNext(req, end, size); err != nil {
			return rpc.AnswerWith(nil, err)
		}
		if last, _ := rpc.LastOf(req); last == uint64(end) {
			a.upToDateAt = now
		}
	}
	if err := t.throttle(p.ctx, f, rpc.PayloadBytes(req.Entries)); err != nil {
		return rpc.AnswerWith(nil, err)
	}
	t.followers.mu.Lock()
	p.noteSent(a, req.Entries)
	t.followers.mu.Unlock()
	await, err := t.sendLoaded(f, p, req)
	if err != nil {
		return rpc.AnswerWith(nil, err)
	}
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	p.loading = false
	t.fillLocked(f)
	return await
}

// sendLoaded sends an append whose entries are loaded. It returns once req is certain to arrive before the next append.
func (t *transport) sendLoaded(f *follower, p *pipeline, req *hraft.AppendEntriesRequest) (rpc.AwaitAnswer, error) {
	if t.mayHaveSeed(f, req) { // outlines keep no order, so they go one at a time
		var resp hraft.AppendEntriesResponse
		err := t.sendOutline(p.ctx, f, req, &resp)
		return rpc.AnswerWith(&resp, nil), err
	}
	return p.lane.Send(p.ctx, req)
}

// answerFromPipeline answers raft's request req with the answer to an append that the pipeline has already sent, and
// reports whether that worked. The append must begin where req begins, and f must have accepted it. req is then changed
// to end where the append ends, because raft continues after the last entry of req.
//
// In any other case answerFromPipeline closes the pipeline, and the caller sends req itself.
func (t *transport) answerFromPipeline(
	f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) bool {
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	p := f.pipeline
	beginsAlike := p != nil && len(p.sent) > 0 && p.sent[0].prev == req.PrevLogEntry
	if !beginsAlike || p.awaited {
		f.closePipelineLocked()
		return false
	}
	a := p.sent[0]
	p.awaited = true
	f.appending = true
	f.heartbeats = 0
	s.mu.Unlock()
	err := a.await(p.ctx, resp)
	s.mu.Lock()
	p.awaited = false
	if err != nil || !resp.Success {
		f.closePipelineLocked()
		f.appending = false
		f.connectionBroke = rpc.ConnectionBroke(err)
		return false
	}
	req.Entries = append(req.Entries[:0], &a.last)
	req.LeaderCommitIndex = a.commit
	p.sent = slices.Delete(p.sent, 0, 1)
	p.bytes -= a.bytes
	p.size = min(p.size+a.bytes, rpc.MaxAppendBytes)
	if !a.upToDateAt.IsZero() {
		f.upToDateAt = a.upToDateAt
	}
	t.fillLocked(f)
	return true
}
