package upkeep

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/traffic"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Jobs runs the background work that deletes or moves records.
type Jobs struct {
	*env.Env
	disk      *disk.Disk
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers
	rules     streamrules.Streams

	Reconfigured chan struct{} // tells Run that its interval may have changed

	// DeleteUncovered writes tombstones for keys whose older values an erasure would expose. The node sets it to
	// engine.Engine.DeleteUncovered.
	DeleteUncovered func(ctx context.Context, p *replica.Partition, e *api.Erase, below uint64) error

	clocksDiffer atomic.Bool // see ClocksAgree
}

// New returns the Jobs of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, ps *peer.Peers, rs *replica.Replicas, cs *consume.Consumers) *Jobs {
	jb := &Jobs{Env: nodeEnv, disk: dk, peers: ps, replicas: rs, consumers: cs}
	jb.rules.Memory = &jb.Memory.Index
	jb.Reconfigured = make(chan struct{}, 1)
	peer.Handle(jb.peers, peer.AskErase, func(ctx context.Context, r eraseRequest) (eraseAnswer, error) {
		a, err := jb.eraseHere(ctx, r)
		if err != nil {
			a.Refused = jb.WireError(err)
		}
		return a, nil
	})
	peer.Handle(jb.peers, peer.AskUncompact, jb.answerUncompact)
	peer.Handle(jb.peers, peer.AskStoreDropped, func(_ context.Context, stream uint64) (peer.Nothing, error) {
		return peer.Nothing{}, jb.StoreDropped(jb.Catalog.State().Streams[stream])
	})
	return jb
}

// Run runs retention and purges deleted streams until the node stops.
//
// Both delete data because of its age, so a clock that jumps ahead would destroy records. Each pass therefore first
// decides whether the clock is trusted: it must agree with the other nodes, and must not have jumped within
// Config.ClockSettle. Other jobs read that decision from Disk.Trusted.
func (jb *Jobs) Run() {
	tick := time.NewTicker(jb.Config().KeepInterval)
	defer tick.Stop()
	clock := disk.NewDeleteTime(jb.Config().Clock, jb.Log)
	noted, err := jb.disk.Data.ReadClock()
	if err != nil {
		jb.Log.Warn("the file with what this node knew about its clock cannot be read", zap.Error(err))
	}
	clock.Note = jb.disk.Data.WriteClock
	clock.Start(noted, jb.Config().DeleteGrace)
	graceTime := disk.LoadGraceTime(jb.disk.Data, jb.Log)
	defer graceTime.Save()
	for {
		jb.replicas.StartMissing()
		jb.replicas.RemovePurged()
		jb.consumers.ExpireConsumers(time.Now())
		jb.consumers.WatchProgress(time.Now())

		before := clock.Last
		now := clock.Look()
		settle := jb.Config().ClockSettle
		grace := jb.Config().DeleteGrace
		graceTime.Count(jb.Catalog.State().Streams, clock.Last-before, grace)
		clocksCompared := !jb.Clustered || jb.CaughtUp.Load() // before that, no other node may have answered with its clock
		agree := jb.ClocksAgree()
		trusted := agree && clock.Trusted(settle)
		jb.disk.ClockDoubt.Store(!trusted)
		jb.disk.Trusted.Store(nil)
		if trusted {
			jb.disk.Trusted.Store(&now)
		}
		jb.Retain(now, trusted && clocksCompared)

		// A purge cannot be undone. So the clock must also have been steady for the whole grace time, or else the node
		// must have counted that time itself.
		steady := agree && clock.Trusted(max(settle, grace))
		if steady {
			clock.EndDoubt()
		}
		jb.purgeDeleted(func(st *catalog.Stream) bool {
			overByClock := now.UnixMilli()-st.Deleted >= grace.Milliseconds()
			return overByClock && (steady || graceTime.Over(st, grace))
		})
		if !jb.waitForNextPass(tick) {
			return
		}
	}
}

// waitForNextPass waits until the next pass over all partitions is due. Meanwhile, it applies the limits on size and
// record count at once to each partition that seals a segment. It returns false when the node stops.
func (jb *Jobs) waitForNextPass(tick *time.Ticker) bool {
	for {
		select {
		case p := <-jb.replicas.Sealed:
			isOpen := jb.replicas.Partitions.All()[replica.Key{Stream: p.Stream().ID, Number: p.Number}] == p
			if isOpen && p.Raft.IsLeader() && jb.disk.MayDelete() {
				jb.retainIn(p, time.Time{})
			}
		case <-tick.C:
			return true
		case <-jb.Reconfigured:
			tick.Reset(jb.Config().KeepInterval)
			return true
		case <-jb.Ctx.Done():
			return false
		}
	}
}

// coolAfter is how long a log must be idle before it releases its file descriptors and the cache of its newest entries
// (the hot tail).
const coolAfter = 10 * time.Second

// ReleaseIdle releases the file descriptors and hot tails of idle logs, until the node stops. If the node is idle and
// owns its process, it also returns free memory to the operating system.
func (jb *Jobs) ReleaseIdle() {
	var idle sys.IdleMemory
	for range jb.Every(coolAfter) {
		for _, p := range jb.replicas.Partitions.All() {
			p.Raft.Cool()
		}
		jb.disk.LogFiles.Cool()
		if jb.Config().OwnsProcess {
			idle.Look()
		}
	}
}

// PackHeap runs the garbage collector while many partitions are being opened, for at most a fifth of the time, until
// the node stops. Go never moves an object. With rare collections, the long-lived objects of partitions would be
// scattered among garbage, and would permanently occupy twice their size in pages.
func (jb *Jobs) PackHeap() {
	for {
		select {
		case <-jb.disk.ManyOpened:
			began := time.Now()
			runtime.GC()
			jb.Pause(4 * time.Since(began))
		case <-jb.Ctx.Done():
			return
		}
	}
}

// purgeDeleted purges the streams whose grace time is over.
func (jb *Jobs) purgeDeleted(over func(*catalog.Stream) bool) {
	if !jb.disk.MayDelete() || !jb.Catalog.Leads() { // one node decides for all
		return
	}
	for id, st := range jb.Catalog.State().Streams {
		if st.Deleted == 0 || !over(st) {
			continue
		}
		ctx, cancel := context.WithTimeout(jb.Ctx, env.RequestTimeout)
		// This fails if the stream was undeleted meanwhile.
		_, err := jb.Catalog.PurgeStream(ctx, id, catalog.WithETag(st.ETag()))
		cancel()
		if err != nil && jb.Ctx.Err() == nil {
			jb.TaskFailed("purge", st, err)
		}
	}
}

// ClocksAgree reports whether the clocks of the nodes that answer agree with this node's. A leader stamps records and
// deletions with its own clock, so a node whose clock is days ahead would take all of them for old. After a difference,
// only the answers of a majority restore the agreement. ClocksAgree also updates Disk.ClusterTime.
func (jb *Jobs) ClocksAgree() bool {
	ctx, cancel := context.WithTimeout(jb.Ctx, time.Second)
	defer cancel()
	agree := true
	own := jb.Config().Clock()
	var others []time.Time
	for r := range peer.AskAll[int64](ctx, jb.peers, jb.peers.LinkedServers(), peer.AskClock, nil) {
		if r.Err == nil {
			others = append(others, time.UnixMilli(r.Reply))
		}
		apart := jb.Config().Clock().Sub(time.UnixMilli(r.Reply)).Abs()
		if r.Err == nil && apart > diagnose.MostClockSpread {
			jb.Log.Warn("clocks differ: nothing is deleted for its age until they agree",
				zap.String("node", string(r.From)), zap.Duration("apart", apart.Round(time.Second)))
			agree = false
		}
	}
	jb.disk.ClusterTime.Note(own, others)
	if majority := 2*(len(others)+1) > len(jb.Catalog.State().Nodes); majority || !agree {
		jb.clocksDiffer.Store(!agree)
	}
	return !jb.clocksDiffer.Load()
}

// WatchTraffic samples the counters of all partitions until the node stops.
func (jb *Jobs) WatchTraffic() {
	for range jb.Every(traffic.Every) {
		jb.Clients.Sample(time.Now())
		for _, p := range jb.replicas.Partitions.All() {
			p.Traffic.Sample(time.Now(), p.Written.Load(), p.High())
			consume.Of(p).SamplePace(time.Now())
		}
	}
}
