package raft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// A replica that has settled its older entries (storage.Log.Settle) cannot send them to a follower that lacks them. Instead it sends its
// newest snapshot, and the follower fetches the records in between by offset. Offsets are the same on every replica, however much each has
// removed. The follower gets only what is left of the records, and no entry for each of the removed ones.

// InstallRecordsRequest is an install of a snapshot by a leader with settled records.
type InstallRecordsRequest struct {
	*hraft.InstallSnapshotRequest
	LogStart storage.Offset // first offset that the leader can send
	// Since is a time, Unix milliseconds. The leader may have removed records of deletions that are older. A follower whose last record is
	// older does not know of these deletions, so it keeps none of its records.
	Since int64
}

// lastTime returns the time of the last record, if the group is that of a partition.
func (g *Group) lastTime() int64 {
	if m, ok := g.cfg.Machine.(recordMachine); ok {
		return m.LastTime()
	}
	return 0
}

// RecordsRequest asks a replica for its records with offsets of [From, To). Everything below To is committed.
type RecordsRequest struct{ From, To storage.Offset }

// RecordsResponse answers a RecordsRequest. Entries has the entries that hold the next records, one after the other:
//
//	Index u64 | Term u64 | Type u8 | Records u32 | Base u64 | Time i64 | Length u32 | Payload
//
// An entry without payload stands for records that are lost on all replicas.
type RecordsResponse struct {
	Next    storage.Offset // where the next request begins; To if nothing is left
	Entries []byte
}

// recordsBytes is about how many bytes one answer carries, but at least one entry.
const recordsBytes = 1 << 20

// recordsHere answers a RecordsRequest with about that many bytes.
func (g *Group) recordsHere(r *RecordsRequest, bytes int) (*RecordsResponse, error) {
	if m, ok := g.cfg.Machine.(recordMachine); ok && r.To > m.HighWatermark() && r.To > committedEnd(g.cfg.Log) { // what it has there may never be committed
		return nil, fmt.Errorf("%w: this replica does not have all records below offset %d yet", ErrRefused, r.To)
	}
	reader := g.cfg.Log.Reader(r.From)
	defer reader.Close()
	entries, err := reader.Next(r.To, min(bytes, recordsBytes))
	if err != nil {
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
			if damage.Start > r.From { // nothing is left of the records before
				return &RecordsResponse{Next: min(damage.Start, r.To)}, nil
			}
			if to := g.cfg.GoodCopy(r.From, min(damage.End, r.To, r.From+maxRecords)); to > r.From {
				lost := storage.Entry{Index: damage.FirstIndex, Base: r.From, Records: uint32(to - r.From)}
				return &RecordsResponse{Next: to, Entries: appendEntry(nil, lost)}, nil
			}
			g.damaged(err) // a replica with a good copy can lead instead
		}
		return nil, err
	}
	a := &RecordsResponse{Next: r.To}
	for len(entries) > 0 && err == nil { // the next request reports an error
		for _, e := range entries {
			a.Entries = appendEntry(a.Entries, e)
		}
		if a.Next = reader.Position(); len(a.Entries) >= bytes*3/4 {
			break
		}
		entries, err = reader.Next(r.To, min(bytes-len(a.Entries), recordsBytes))
	}
	return a, nil
}

// serveRecords is recordsHere within the limit for learners.
func (g *Group) serveRecords(ctx context.Context, r *RecordsRequest, bytes int) (*RecordsResponse, error) {
	if err := g.tombstones.renew(ctx); err != nil {
		return nil, err
	}
	a, err := g.recordsHere(r, bytes)
	if err != nil {
		return nil, err
	}
	return a, g.slowDownAnswer(ctx, len(a.Entries))
}

// appendEntry appends an entry as in a RecordsResponse.
func appendEntry(b []byte, e storage.Entry) []byte {
	b = appendUint64s(b, uint64(e.Index), uint64(e.Term))
	b = append(b, e.Type)
	b = binary.LittleEndian.AppendUint32(b, e.Records)
	b = appendUint64s(b, uint64(e.Base), uint64(e.Time))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Payload)))
	return append(b, e.Payload...)
}

// eachEntry calls add for each entry in b. The payload aliases b.
func eachEntry(b []byte, add func(storage.Entry) error) error {
	d := unpacker{b: b}
	for len(d.b) > 0 {
		e := storage.Entry{Index: storage.Index(d.u64()), Term: storage.Term(d.u64()), Type: d.u8(), Records: d.u32(),
			Base: storage.Offset(d.u64()), Time: int64(d.u64())}
		if e.Payload = d.take(uint64(d.u32())); d.bad {
			return malformed("message", "records are cut short")
		}
		if err := add(e); err != nil {
			return err
		}
	}
	return nil
}

// InstallRecords installs the snapshot of a leader with settled records. While it fetches the records, raft runs as usual. Only then does it
// shut down raft and replace the log, as Install does.
//
// The fetch outlasts ctx if that is the context of a connection. The leader then sends the request again, which waits for it.
func (g *Group) InstallRecords(ctx context.Context, req *InstallRecordsRequest, body []byte) (*hraft.InstallSnapshotResponse, error) {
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
		if senderOf(ctx) == "" || !sleep(ctx, fetchPause) {
			return nil, fmt.Errorf("%w: group %d is fetching records already", ErrRefused, g.cfg.ID)
		}
	}
	defer g.importing.Unlock()
	index, term := storage.Index(req.LastLogIndex), storage.Term(req.LastLogTerm)
	if req.Term < uint64(g.Term()) || g.holds(index, term) {
		return g.Install(req.InstallSnapshotRequest, body) // which changes nothing
	}
	after := max(g.Applied(), g.cfg.Log.Bounds().First-1) // a snapshot may cover barriers, which are not applied here
	if g.lastTime() < req.Since {
		after = 0
	}
	im, err := g.cfg.Log.Import(after, req.LogStart)
	if err != nil {
		return nil, fmt.Errorf("raft: fetching records for group %d: %w", g.cfg.ID, err)
	}
	defer im.Discard()
	ctx, cancel := context.WithCancel(beyondConnection(ctx))
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	g.logger.Info("fetching records that the leader cannot send as entries", zap.Uint64("from", uint64(im.From())), zap.Uint64("to", uint64(m.end)))
	if s := g.seeding.Load(); s != nil && !s.settled.Swap(true) {
		g.logger.Info("the replica copies records from the leader and not from the backup, because the leader may have removed some of them")
	}
	if err := g.fetch(ctx, ServerID(req.ID), storage.Term(req.Term), im, m.end); err != nil {
		return nil, fmt.Errorf("raft: fetching records for group %d: %w", g.cfg.ID, err)
	}
	return g.install(req.InstallSnapshotRequest, &snapshotBlob{
		index: index, term: term, configIndex: req.ConfigurationIndex, configuration: req.Configuration, mark: m, state: state,
	}, im.Commit)
}

// fetch adds the leader's records below end to im. It waits for a lost connection until the leader's term or
// copyPatience is over.
func (g *Group) fetch(ctx context.Context, leader ServerID, term storage.Term, im *storage.Import, end storage.Offset) error {
	reserved, refusals := int64(0), 0
	add := func(entries []byte) error {
		bytes := int64(len(entries))
		if refusals = 0; g.Term() > term { // install would refuse the snapshot
			return g.notLeader()
		}
		if g.cfg.Full() {
			if !g.cfg.Room(bytes) {
				g.refused.Store(true)
				return ErrFull
			}
			reserved += bytes
		}
		if s := g.seeding.Load(); s != nil {
			s.appended.Add(bytes)
		}
		return eachEntry(entries, im.Add)
	}
	err := g.copyRecords(leader, im.From(), end).each(ctx, add, func(err error) bool {
		if !connectionBroke(err) || !g.peers.transient(err) {
			refusals++
		}
		return refusals < fetchAttempts && g.Term() <= term
	})
	if err != nil {
		g.cfg.Room(-reserved)
	}
	return err
}

// snapshotRequests returns a function that makes the request for each attempt to install a snapshot of this leader. The
// request differs if the follower has to fetch records before the snapshot. Its kind and its log start belong to the
// snapshot, so later retention does not change them.
func (g *Group) snapshotRequests(req *hraft.InstallSnapshotRequest) func() any {
	infos, b := g.cfg.Log.Snapshots(), g.cfg.Log.Bounds()
	if b.Settled <= b.Start && (len(infos) == 0 || uint64(infos[0].Index) >= req.LastLogIndex) {
		return func() any { return req }
	}
	return func() any {
		var since int64
		m, ok := g.cfg.Machine.(recordMachine)
		if grace := time.Duration(g.grace.Load()); ok && grace > 0 { // otherwise no deletions of keys have been removed
			since = m.knownSince(grace)
		}
		return &InstallRecordsRequest{InstallSnapshotRequest: req, LogStart: b.Start, Since: since}
	}
}
