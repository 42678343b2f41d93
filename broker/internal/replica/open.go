package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// StartParallel is how many partitions the node starts, stops or removes at a time. Each waits for a few fsyncs.
	StartParallel = 16
	// StreamParallel is how many of those may belong to one stream. So a large stream leaves room for others, which
	// wait for a few of its partitions and not for all.
	StreamParallel = StartParallel / 2
	// StopParallel is how many partitions are closed at a time when the node stops. Each takes a thread while it waits
	// for the disk, and memory for its state.
	StopParallel = 64
)

// StartStream opens those of the stream's partitions that are not open, and returns when all take publishes. It only
// logs a failure of this node's disk if the other replicas are a majority: they serve the stream, and StartMissing
// tries again.
func (rs *Replicas) StartStream(ctx context.Context, st *catalog.Stream) error {
	unlock, err := rs.Partitions.LockForChange(ctx, st.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if rs.Ctx.Err() != nil {
		return env.ErrDraining // Close has already closed all partitions
	}
	// The stream may have been deleted meanwhile. stopStream runs after the catalog has noted the deletion, and waits
	// for the lock. So either the deletion is seen here, or stopStream stops what is started here.
	now := rs.Catalog.State().Streams[st.ID]
	if now == nil || now.Deleted != 0 {
		return catalog.UnknownStream(st.Name, "was deleted meanwhile")
	}
	err = rs.startPartitions(ctx, StreamParallel, now)
	if err != nil && env.ToWire(err) == nil && now.Replicas > 2 {
		rs.TaskFailed("replica_start", st, err)
		return nil
	}
	return err
}

// StartAll opens the partitions of all living streams that are not open. A node calls it before it serves clients, and
// again when it knows the latest catalog.
func (rs *Replicas) StartAll(ctx context.Context) error {
	rs.Partitions.working.RLock()
	defer rs.Partitions.working.RUnlock()
	living := rs.Catalog.State().Living()
	for _, st := range living { // stopStream may run at the same time, but holds only one lock
		unlock, err := rs.Partitions.Lock(ctx, st.ID)
		if err != nil {
			return err
		}
		defer unlock()
	}
	now := rs.Catalog.State() // some may have been deleted before they were locked
	living = slices.DeleteFunc(slices.Clone(living), func(st *catalog.Stream) bool {
		return now.Streams[st.ID] == nil || now.Streams[st.ID].Deleted != 0
	})
	return rs.startPartitions(ctx, StartParallel, living...)
}

// startPartitions opens the partitions of streams that are not open, parallel at a time. The caller holds the locks of
// the streams.
func (rs *Replicas) startPartitions(ctx context.Context, parallel int, streams ...*catalog.Stream) error {
	defer rs.noteFailedStarts(ctx, streams)
	var mu sync.Mutex
	started := make(map[Key]*Partition)
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	newLogs := 0
	for _, st := range streams {
		existing, fresh := rs.closedPartitions(st)
		if len(fresh) > 0 && st.Replicas > 1 &&
			!rs.disk.State().RoomForLogs(newLogs+len(fresh), rs.Config().SegmentBytes) {
			// The disk has no room for new logs. Open only the existing ones, and leave the rest to StartMissing.
			rs.TaskFailed("replica_start", st, errNoRoomForLogs)
			fresh = nil
		}
		newLogs += len(fresh)
		for n, i := range append(existing, fresh...) {
			key := Key{st.ID, uint32(i)}
			meta := st.Partitions[i]
			g.Go(func() error {
				return rs.Partitions.withSlot(gctx, func() error {
					// Only new logs are throttled, because clients may be waiting for an existing one.
					if n >= len(existing) {
						defer rs.Bulk.Step(disk.LogWork)()
					}
					p, err := rs.startPartition(gctx, st, key.Number, &meta)
					if errors.Is(err, errNotCaughtUp) {
						return nil // StartMissing follows when the catalog is known
					}
					if err != nil {
						return fmt.Errorf("stream %q partition %d: %w", st.Name, key.Number, err)
					}
					mu.Lock()
					started[key] = p
					mu.Unlock()
					return nil
				})
			})
		}
	}
	err := g.Wait()
	if len(started) == 0 {
		return err
	}
	// After an error too: what has started is kept.
	rs.Partitions.Change(func(next map[Key]*Partition) { maps.Copy(next, started) })
	parts := slices.Collect(maps.Values(started))
	if slices.ContainsFunc(parts, func(p *Partition) bool { return p.Erasures.Unfinished() }) {
		rs.ErasuresChanged()
	}
	for _, p := range parts { // an update may have come before the set had the partition
		if now := rs.Catalog.State().Streams[p.Stream().ID]; now != nil && now.Revision > p.Stream().Revision {
			rs.StreamUpdated(now) // waits for the loops, which never wait for a stream's lock
		}
	}
	rs.Hooks.Listener.Started(parts)
	rs.Hooks.OnChange()
	for _, p := range parts {
		if p.Joining.Load() { // clients that subscribe here read it from another node
			st := p.Stream()
			rs.Hooks.Listener.Incomplete(st)
		}
	}
	return err
}

// These are Raft's timeouts for partitions. They are long, because a node may have thousands of partitions. The failure
// detector notices a lost leader sooner, and followers are told of commits directly, so the timeouts only make up for
// lost messages. With a shorter partitionHeartbeat, idle groups would not become quiescent.
const (
	partitionHeartbeat = 3 * time.Second
	partitionCommit    = 5 * time.Second
)

// startPartition opens a log and its Raft group. If this replica is the only one, it leads when startPartition returns.
// Otherwise the group may still have to elect a leader.
func (rs *Replicas) startPartition(
	ctx context.Context, st *catalog.Stream, number uint32, meta *catalog.Partition,
) (*Partition, error) {
	group := meta.Group
	p := &Partition{replicas: rs, Number: number, Group: group, opened: *meta}
	p.meta.Store(st)
	p.Attached = rs.Hooks.Attach(p)
	p.Erasures.replicas = rs
	p.Erasures.openID = uint64(time.Now().UnixNano())
	p.Tier = tier.NewPartition(rs.Tiering.cache, rs.tierPrefix(st.ID, group))
	p.Wakers = rs.Hooks.Listener.Wakers()
	// Package raft adds the number of the group.
	log := rs.Log.WithLazy(zap.String("stream", st.Name), zap.Uint32("partition", number))
	stable, err := rs.disk.Stable.Group(group)
	if err != nil {
		return nil, err
	}
	data, err := rs.openLog(p, stable, log)
	if errors.Is(err, storage.ErrRemoved) { // that call has finished a removal that a crash interrupted
		data, err = rs.openLog(p, stable, log)
	}
	if err != nil {
		return nil, err
	}
	err = errors.Join(rs.checkEnd(p, data, stable, log), rs.doubtOldMove(p, data, stable), p.loadTimestamps(data))
	if err != nil {
		return nil, errors.Join(err, data.Close())
	}
	for _, found := range data.Recovered().Damaged {
		rs.FoundDamage(p, found)
	}
	isNew := data.Bounds().Last == 0
	if rs.Clustered && isNew && !rs.CaughtUp.Load() {
		return nil, errors.Join(errNotCaughtUp, data.Close())
	}
	if !rs.Clustered && len(meta.Nodes) > 1 { // the partition has other replicas, but this node cannot reach any peer
		return nil, errors.Join(peer.ErrNoSecret, data.Close())
	}

	p.Count = rs.Metrics.Stream(st.Name)
	cfg := rs.raftConfig(p, st, data, stable, log)
	if rs.Clustered {
		rs.configureReplication(&cfg, p, meta, isNew)
	}
	p.Raft, err = raft.StartPartition(cfg)
	if err != nil {
		rs.Metrics.Release(p.Count)
		return nil, errors.Join(err, data.Close())
	}
	p.Commits.started.Store(true)
	if err := rs.addKeeper(p, st); err != nil {
		rs.Metrics.Release(p.Count)
		return nil, errors.Join(err, rs.closePartition(p))
	}
	if cfg.Join && rs.seeding.backups != nil {
		p.Raft.UseSeed(rs.seeding.backups.Partition(st.ID, number, log))
	}
	rs.Partitions.groups.Store(group, p)
	rs.failedStarts.Delete(group)
	p.Attached.Opened()

	// Wait for the election only if this replica wins it alone. Any other election depends on other nodes, and the
	// start must not wait for them.
	mayLackEntries, _ := p.Raft.Group().Doubt()
	electsItself := !mayLackEntries && p.alone(rs.Self) && !p.Joining.Load()
	if !electsItself {
		if isNew && !cfg.Join && rs.peers.FirstUp(meta.Servers) == rs.Self && meta.Servers[0] != rs.Self {
			// The replica that should lead the new partition is down, and this one is next in line. If the campaign
			// fails, Raft's timers decide.
			_ = p.Raft.Group().Campaign()
		}
		return p, nil
	}
	select {
	case <-p.Raft.Leading():
		return p, nil
	case <-rs.Failed():
		err = rs.Err()
	case <-ctx.Done():
		err = ctx.Err()
	}
	rs.Metrics.Release(p.Count)
	return nil, errors.Join(err, rs.closePartition(p))
}

// raftConfig returns the settings of a partition's Raft group, except for those that only a cluster needs.
func (rs *Replicas) raftConfig(
	p *Partition, st *catalog.Stream, data *storage.Log, stable *raft.Stable, log *zap.Logger,
) raft.PartitionConfig {
	cfg := raft.PartitionConfig{
		ID:          p.Group,
		Server:      rs.Self,
		Log:         data,
		Stable:      stable,
		Logger:      log,
		Fatal:       rs.Fatal,
		Committed:   rs.Hooks.Committed,
		Lost:        p.knownLost,
		Advanced:    p.Advanced,
		SourcesDue:  rs.Hooks.OnSources,
		ReadersWait: p.ReadersWait,
		Budget:      rs.disk.Budget,
		Bulk:        &rs.Bulk,
		Clock:       rs.Config().Clock,
		Observer:    p.Traffic.Begin(time.Now(), rs.Metrics.Partition(p.Count)),
		Attachment:  (*replicated)(p),
		Older:       p.Tier,
		Damaged:     func(c *storage.CorruptError) { rs.FoundDamage(p, c) },
		Leadership: func(leads bool, term storage.Term) {
			if leads {
				p.Erasures.away.Store(0) // a leader has missed no deletions
			}
			p.Attached.Lead(leads)
			p.CommitWatchers.lead(leads, term)
			rs.leadershipChanged(p, leads)
			if leads && term == firstElection {
				rs.disk.LeadsNewPartition()
			}
		},
	}
	if st.KeepLatest > 0 { // the stream is compacted
		cfg.Grace = latest.DefaultGrace
	}
	return cfg
}

// configureReplication adds the settings for a cluster to cfg, and notes in p whether the replica is still being copied
// (joining). isNew says that its log is empty.
func (rs *Replicas) configureReplication(cfg *raft.PartitionConfig, p *Partition, meta *catalog.Partition, isNew bool) {
	cfg.Peers = rs.peers.Mux.Transport(meta.Generation)
	cfg.Full = rs.disk.Space.Full.Load
	cfg.Learners = rs.MoveRate
	if !isNew {
		p.Erasures.away.Add(1) // the replica may have missed deletions while it was closed
	}
	cfg.Room = rs.disk.Space.Borrow
	cfg.HeartbeatTimeout = partitionHeartbeat
	cfg.CommitTimeout = partitionCommit
	if len(meta.Nodes) > 1 { // the only replica of a partition starts empty if its disk was lost
		cfg.Voters = meta.Servers
		// This replica is new, or takes the place of one that was lost.
		cfg.Join = meta.Moved || !slices.Contains(meta.Servers, rs.Self)
	}
	p.Joining.Store(slices.Contains(meta.Joining, rs.Identity.Node))
	cfg.Joining = p.Joining.Load
	cfg.Holders = p.holders
	cfg.GoodCopy = p.goodCopyForPeer
	if isNew && !p.Joining.Load() {
		p.Lead.Preferred = meta.Nodes[0] // the first leader is elected; nobody has to ask for the leadership
	}
}

// openLog opens the log of a partition, or creates it.
//
// Votes without a log mean that the log is lost, or that a crash interrupted the removal of the replica. The catalog
// records a removal until the votes are gone too, but a node that starts may not have applied that entry again yet.
func (rs *Replicas) openLog(p *Partition, votes *raft.Stable, log *zap.Logger) (*storage.Log, error) {
	dir := disk.PartitionDir(p.Group)
	switch {
	case rs.disk.Data.Exists(dir):
	case rs.Clustered && !rs.CaughtUp.Load():
		return nil, errNotCaughtUp
	case votes.Voted():
		return nil, rs.disk.Data.Missing(dir, fmt.Sprintf("stream %q, partition %d", p.Stream().Name, p.Number))
	case slices.Contains(p.opened.Joining, rs.Identity.Node):
		const durably = true
		// A note about an earlier replica here would make the new log pass for an old copy.
		if err := rs.noteCommits(durably); err != nil {
			return nil, err
		}
	}
	return rs.disk.OpenLog(disk.LogOptions{
		Dir:        dir,
		Group:      p.Group,
		Votes:      votes,
		Replicated: len(p.Stream().Partitions[p.Number].Nodes) > 1,
		Sealed:     func() { rs.segmentSealed(p) },
		Written:    &p.Written,
	}, log.WithLazy(zap.Uint64("group", p.Group)))
}

// doubtOldMove marks a joining replica as possibly incomplete ("in doubt") if an older build began to copy it. Such a
// build may not have stored how much the replica must copy before it votes, and a half-copied log can name this node as
// the voter that it once was.
func (rs *Replicas) doubtOldMove(p *Partition, data *storage.Log, votes *raft.Stable) error {
	begun := rs.Clustered && slices.Contains(p.opened.Joining, rs.Identity.Node) && data.Bounds().Last > 0
	if begun && !votes.InDoubt() && rs.peers.Upgrading() {
		return votes.NoteTorn()
	}
	return nil
}

// errNotCaughtUp keeps a partition without a log closed until the node has the current catalog. The catalog from before
// the restart may list a replica here that has since moved away. Opening it would start a second Raft group, with
// different records.
var errNotCaughtUp = errors.New("the node must know the latest catalog before it begins a new log")

// sealedQueueSize is the capacity of Replicas.Sealed. A partition that does not fit waits for the next pass over all
// partitions.
const sealedQueueSize = 256

// segmentSealed queues a partition that has sealed a segment. The goroutine that writes to the log calls it, so it does
// not block.
func (rs *Replicas) segmentSealed(p *Partition) {
	select {
	case rs.Sealed <- p:
	default:
	}
}

// StartMissing starts partitions that could not be started when their stream was created.
func (rs *Replicas) StartMissing() {
	if rs.Clustered && !rs.CaughtUp.Load() {
		return // Start calls it again
	}
	for _, st := range rs.Catalog.State().Living() {
		if !rs.Serves(st) {
			rs.tryStart(st)
		}
	}
}

// StartHere starts this node's new replicas of a stream. The node stays ready meanwhile.
func (rs *Replicas) StartHere(st *catalog.Stream) {
	defer rs.Partitions.Starting(st.ID)()
	rs.tryStart(st)
}

// tryStart starts this node's replicas of a stream. It logs errors, as no caller waits for them.
func (rs *Replicas) tryStart(st *catalog.Stream) {
	ctx, cancel := context.WithTimeout(rs.Ctx, env.RequestTimeout)
	defer cancel()
	if err := rs.reopen(ctx, st); err != nil && rs.Ctx.Err() == nil && !errors.Is(err, catalog.ErrUnknownStream) {
		rs.TaskFailed("replica_start", st, err)
	}
}

// Revive starts the partitions of an undeleted stream. The node stays ready meanwhile.
func (rs *Replicas) Revive(ctx context.Context, st *catalog.Stream) error {
	defer rs.Partitions.Starting(st.ID)()
	return rs.reopen(ctx, st)
}

// reopen starts the partitions of a stream. First it closes those that a deletion has left open, so that their logs are
// free.
func (rs *Replicas) reopen(ctx context.Context, st *catalog.Stream) error {
	const remove = false
	rs.stopStream(st, remove) // closes only the partitions that the deletion has marked
	return rs.StartStream(ctx, st)
}

// latestMemory is the largest size, in bytes, of the node's cache for the newest records of keys.
const latestMemory = 32 << 20

// addKeeper gives a partition its directory of keys (latest.Keeper), if the stream is compacted and the partition has
// none yet.
func (rs *Replicas) addKeeper(p *Partition, st *catalog.Stream) error {
	if st.KeepLatest == 0 || p.Latest() != nil {
		return nil
	}
	keeper, err := latest.New(p.Raft, latest.Config{
		Keep:          int(st.KeepLatest),
		Cache:         rs.latestCache,
		Now:           p.hidesExpiredAt,
		Removed:       p.Erasures.removed,
		Pause:         rs.Yield,
		ClockDoubt:    rs.disk.ClockDoubt.Load,
		Room:          rs.disk.Space.RoomToRewrite,
		Missing:       p.LostSince,
		Span:          p.Span,
		Clock:         func() time.Time { return rs.Config().Clock() },
		Created:       st.Created,
		Elsewhere:     p.ValuesElsewhere,
		Memory:        rs.Memory.Keys.Add,
		Subjects:      rs.subjectCounter(p),
		KeepsReplaced: func() bool { return streamrules.RulesOf(p.Stream()).RemovesReplaced() },
		LongerGrace:   func() time.Duration { return streamnotes.Kafka(p.Stream().Notes).TombstoneTime() },
		Young: func(at storage.Offset, stamp int64) bool {
			lag := streamnotes.Kafka(p.Stream().Notes).CompactionLag()
			now := rs.Config().Clock().UnixMilli()
			return lag > 0 && (rs.disk.ClockDoubt.Load() || p.StoredBy(uint64(at), stamp, now) > now-lag.Milliseconds())
		},
		Fetch: func(from, to storage.Offset) ([]storage.Entry, error) {
			ctx, cancel := context.WithTimeout(rs.Ctx, fetchRecordsTime)
			defer cancel()
			return p.Raft.Group().Records(ctx, from, to)
		},
		Damaged: func(c *storage.CorruptError) bool {
			rs.FoundDamage(p, c)
			return p.hasCopies() && p.Damage.repairable() && c.End > p.Raft.LocalStart()
		},
		Lost: func(c *storage.CorruptError) bool { return AsReadError(p.keysError(p.Start(), c)).Why == Lost },
	})
	p.latest.CompareAndSwap(nil, keeper)
	return err
}

// fetchRecordsTime bounds how long the records of a damaged range may take to arrive from another node.
const fetchRecordsTime = time.Minute
