package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A replica that has settled its older entries (storage.Log.Settle) cannot send them to a follower that lacks them.
// Instead it sends its newest snapshot, and the follower fetches the records in between by offset. Offsets are the same
// on every replica, however much each has removed. The follower gets only what is left of the records, and no entry for
// each of the removed ones.

// lastTime returns the time of the last record, if the group is that of a partition.
func (g *Group) lastTime() int64 {
	if m, ok := g.cfg.Machine.(recordMachine); ok {
		return m.LastTime()
	}
	return 0
}

// recordsBytes is about how many bytes one answer carries, but at least one entry.
const recordsBytes = 1 << 20

// readRecords answers a request for the committed records [r.From, r.To), with about that many bytes of them.
func (g *Group) readRecords(r *rpc.RecordsRequest, bytes int) (*rpc.RecordsResponse, error) {
	m, ok := g.cfg.Machine.(recordMachine)
	// Records that are not known to be committed may never be.
	if ok && r.To > m.HighWatermark() && r.To > committedEnd(g.cfg.Log) {
		return nil, fmt.Errorf("%w: this replica does not have all records below offset %d yet", ErrRefused, r.To)
	}
	reader := g.cfg.Log.Reader(r.From)
	defer reader.Close()
	entries, err := reader.Next(r.To, min(bytes, recordsBytes))
	if err != nil {
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
			if damage.Start > r.From { // compaction has removed the records before the damage
				return &rpc.RecordsResponse{Next: min(damage.Start, r.To)}, nil
			}
			// Send the records of which no replica has a good copy as one lost entry, so that the copy can continue.
			if to := g.cfg.GoodCopy(r.From, min(damage.End, r.To, r.From+maxRecords)); to > r.From {
				lost := storage.Entry{Index: damage.FirstIndex, Base: r.From, Records: uint32(to - r.From)}
				return &rpc.RecordsResponse{Next: to, Entries: rpc.AppendEntry(nil, lost)}, nil
			}
			g.damaged(err) // a replica with a good copy can lead instead
		}
		return nil, err
	}
	a := &rpc.RecordsResponse{Next: r.To}
	// An error ends the answer after the records that were read. The next request meets the error again and reports it.
	for len(entries) > 0 && err == nil {
		for _, e := range entries {
			a.Entries = rpc.AppendEntry(a.Entries, e)
		}
		a.Next = reader.Position()
		if len(a.Entries) >= bytes*3/4 {
			break
		}
		entries, err = reader.Next(r.To, min(bytes-len(a.Entries), recordsBytes))
	}
	return a, nil
}

// serveRecords answers a request for records. It renews the lease on the tombstones, and throttles answers to learners.
func (g *Group) serveRecords(ctx context.Context, r *rpc.RecordsRequest, bytes int) (*rpc.RecordsResponse, error) {
	if err := g.tombstones.renew(ctx); err != nil {
		return nil, err
	}
	a, err := g.readRecords(r, bytes)
	if err != nil {
		return nil, err
	}
	return a, g.throttleAnswer(ctx, len(a.Entries))
}

// InstallRecords installs the snapshot of a leader with settled records. While it fetches the records, raft runs as
// usual. Only then does it shut down raft and replace the log, as Install does.
//
// If ctx is the context of a connection, the fetch continues after that connection ends. The leader then sends the
// request again, and the new call waits for the running fetch.
func (g *Group) InstallRecords(
	ctx context.Context, req *rpc.InstallRecordsRequest, body []byte,
) (*hraft.InstallSnapshotResponse, error) {
	m, state, err := splitBody(body)
	if err != nil {
		return nil, err
	}
	if _, err := decodeConfiguration(req.Configuration); err != nil {
		return nil, err
	}
	if err := g.Failed(); err != nil {
		return nil, err
	}
	if g.Repairing() {
		return nil, ErrClosed
	}
	for !g.importing.TryLock() {
		// Only a request that came over a connection waits for the running fetch.
		if rpc.SenderOf(ctx) == "" || !backoff.Sleep(ctx, fetchPause) {
			return nil, fmt.Errorf("%w: group %d is fetching records already", ErrRefused, g.cfg.ID)
		}
	}
	defer g.importing.Unlock()
	index := storage.Index(req.LastLogIndex)
	term := storage.Term(req.LastLogTerm)
	if req.Term < uint64(g.Term()) || g.holdsEntry(index, term) {
		return g.Install(req.InstallSnapshotRequest, body) // which changes nothing
	}
	// Keep the entries that are certainly committed. The log's start counts too, because a snapshot may cover barriers,
	// which never count as applied.
	after := max(g.Applied(), g.cfg.Log.Bounds().First-1)
	// If the leader may have dropped tombstones that this replica lacks, fetch everything again.
	if g.lastTime() < req.Since {
		after = 0
	}
	im, err := g.cfg.Log.Import(after, req.LogStart)
	if err != nil {
		return nil, fmt.Errorf("raft: fetching records for group %d: %w", g.cfg.ID, err)
	}
	defer im.Discard()
	ctx, cancel := context.WithCancel(rpc.BeyondConnection(ctx))
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	g.logger.Info("fetching records that the leader cannot send as entries",
		zap.Uint64("from", uint64(im.From())), zap.Uint64("to", uint64(m.end)))
	if s := g.seeding.Load(); s != nil && !s.settled.Swap(true) {
		g.logger.Info("the replica copies records from the leader and not from the backup, " +
			"because the leader may have removed some of them")
	}
	if err := g.fetch(ctx, ServerID(req.ID), storage.Term(req.Term), im, m.end); err != nil {
		return nil, fmt.Errorf("raft: fetching records for group %d: %w", g.cfg.ID, err)
	}
	return g.install(req.InstallSnapshotRequest, &snapshotBlob{
		index:         index,
		term:          term,
		configIndex:   req.ConfigurationIndex,
		configuration: req.Configuration,
		mark:          m,
		state:         state,
	}, im.Commit)
}

// fetch adds the leader's records below end to im. If the connection is lost, it retries until the leader's term has
// ended or maxCopyPause has passed.
func (g *Group) fetch(
	ctx context.Context, leader ServerID, term storage.Term, im *storage.Import, end storage.Offset,
) error {
	reserved := int64(0)
	refusals := 0
	add := func(entries []byte) error {
		bytes := int64(len(entries))
		refusals = 0
		if g.Term() > term { // install would refuse the snapshot
			return g.notLeader()
		}
		if g.cfg.Full() {
			// The disk is nearly full, so each answer needs a reservation. A failed fetch returns all of them.
			if !g.cfg.Room(bytes) {
				g.refusedAsFull.Store(true)
				return ErrFull
			}
			reserved += bytes
		}
		if s := g.seeding.Load(); s != nil {
			s.appended.Add(bytes)
		}
		return rpc.EachEntry(entries, im.Add)
	}
	shouldRetry := func(err error) bool {
		// A broken connection does not count as a refusal, so it is retried for as long as the term lasts.
		if !rpc.ConnectionBroke(err) || !g.cfg.Peers.Transient(err) {
			refusals++
		}
		return refusals < fetchAttempts && g.Term() <= term
	}
	err := g.copyRecords(leader, im.From(), end).each(ctx, add, shouldRetry)
	if err != nil {
		g.cfg.Room(-reserved)
	}
	return err
}

// snapshotRequests returns a function that makes the request for each attempt to send this leader's snapshot. That is
// req itself if the snapshot is at the log start and no records are settled. Otherwise it is an InstallRecordsRequest,
// which makes the follower fetch the records first. The choice and the log start are fixed now, so that later retention
// does not change them.
func (g *Group) snapshotRequests(req *hraft.InstallSnapshotRequest) func() any {
	infos := g.cfg.Log.Snapshots()
	b := g.cfg.Log.Bounds()
	atLogStart := len(infos) == 0 || uint64(infos[0].Index) >= req.LastLogIndex
	if b.Settled <= b.Start && atLogStart {
		return func() any { return req }
	}
	return func() any {
		var since int64
		m, ok := g.cfg.Machine.(recordMachine)
		// Without a grace period no tombstone has been dropped, and since stays 0.
		if grace := time.Duration(g.grace.Load()); ok && grace > 0 {
			since = m.knownSince(grace)
		}
		return &rpc.InstallRecordsRequest{InstallSnapshotRequest: req, LogStart: b.Start, Since: since}
	}
}
