package upkeep

import (
	"context"
	"runtime"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/sys"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Keeper does the work in the background that deletes or moves records.
type Keeper struct {
	*env.Env
	disk      *disk.Disk
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers

	Settle func(*cluster.Stream) error // streamrules.Stream.Settle, for a stream that this node leads

	Reconfigured chan struct{} // tells the keeper that its interval may have changed
}

// New returns the Keeper of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, ps *peer.Peers, rs *replica.Replicas, cs *consume.Consumers) *Keeper {
	kp := &Keeper{Env: nodeEnv, disk: dk, peers: ps, replicas: rs, consumers: cs}
	kp.Reconfigured = make(chan struct{}, 1)
	peer.Handle(kp.peers, peer.AskErase, func(ctx context.Context, r eraseRequest) (eraseAnswer, error) {
		a, err := kp.eraseHere(ctx, r)
		if err != nil {
			a.Refused = kp.WireError(err)
		}
		return a, nil
	})
	peer.Handle(kp.peers, peer.AskSettle, func(_ context.Context, stream uint64) (peer.Nothing, error) {
		return peer.Nothing{}, kp.SettleHere(kp.Catalog.State().Streams[stream])
	})
	return kp
}

// Run runs retention and purges deleted streams until the node stops.
func (kp *Keeper) Run() {
	tick := time.NewTicker(kp.Config().KeepInterval)
	defer tick.Stop()
	clock := disk.NewDeleteTime(kp.Config().Clock, kp.Log)
	noted, err := kp.disk.Data.ReadClock()
	if err != nil {
		kp.Log.Warn("the file with what this node knew about its clock cannot be read", zap.Error(err))
	}
	clock.Note = kp.disk.Data.WriteClock
	clock.Start(noted, kp.Config().DeleteGrace)
	waited := disk.LoadGraceTime(kp.disk.Data, kp.Log)
	defer waited.Save()
	for {
		kp.replicas.StartMissing()
		kp.replicas.RemovePurged()
		kp.consumers.ExpireConsumers(time.Now())
		kp.consumers.WatchProgress(time.Now())
		before := clock.Last
		now, settle, grace := clock.Look(), kp.Config().ClockSettle, kp.Config().DeleteGrace
		waited.Count(kp.Catalog.State().Streams, clock.Last-before, grace)
		agree := kp.ClocksAgree()
		trusted := agree && clock.Trusted(settle)
		kp.disk.ClockDoubt.Store(!trusted)
		kp.disk.Trusted.Store(nil)
		if trusted {
			kp.disk.Trusted.Store(&now)
		}
		kp.Retain(now, trusted)
		steady := agree && clock.Trusted(max(settle, grace))
		if steady {
			clock.Settled()
		}
		kp.purgeDeleted(func(st *cluster.Stream) bool {
			return now.UnixMilli()-st.Deleted >= grace.Milliseconds() && (steady || waited.Over(st, grace))
		})
		if !kp.untilNext(tick) {
			return
		}
	}
}

// untilNext waits until it is time to look at all partitions. Meanwhile, a partition that seals a segment deletes at once what exceeds its
// limits of size and number. It returns false when the node stops.
func (kp *Keeper) untilNext(tick *time.Ticker) bool {
	for {
		select {
		case p := <-kp.replicas.Sealed:
			if kp.replicas.Partitions.All()[replica.Key{Stream: p.Stream().ID, Number: p.Number}] == p && p.Raft.IsLeader() && kp.disk.MayDelete() { // only while p is open
				kp.retainIn(p, time.Time{})
			}
		case <-tick.C:
			return true
		case <-kp.Reconfigured:
			tick.Reset(kp.Config().KeepInterval)
			return true
		case <-kp.Ctx.Done():
			return false
		}
	}
}

// coolAfter is how long a log must be idle before it gives up the memory of its hot tail, and its descriptors.
const coolAfter = 10 * time.Second

// Cool has idle logs leave descriptors, and the memory for hot tails, to the logs that are in use, and has an idle node that owns its
// process return memory, until the node stops.
func (kp *Keeper) Cool() {
	var idle sys.IdleMemory
	for range kp.Every(coolAfter) {
		for _, p := range kp.replicas.Partitions.All() {
			p.Raft.Cool()
		}
		kp.disk.LogFiles.Cool()
		if kp.Config().OwnsProcess {
			idle.Look()
		}
	}
}

// PackHeap collects garbage while many partitions are being opened, for at most a fifth of the time, until the node stops. Go never moves an
// object. With rare collections, the objects of partitions lie scattered among garbage, and keep twice their size in pages for ever.
func (kp *Keeper) PackHeap() {
	for {
		select {
		case <-kp.disk.ManyOpened:
			began := time.Now()
			runtime.GC()
			kp.Pause(4 * time.Since(began))
		case <-kp.Ctx.Done():
			return
		}
	}
}

// purgeDeleted purges the streams whose grace time is over.
func (kp *Keeper) purgeDeleted(over func(*cluster.Stream) bool) {
	if !kp.disk.MayDelete() || !kp.Catalog.Leads() { // one node decides for all
		return
	}
	for id, st := range kp.Catalog.State().Streams {
		if st.Deleted == 0 || !over(st) {
			continue
		}
		ctx, cancel := context.WithTimeout(kp.Ctx, env.RequestTimeout)
		_, err := kp.Catalog.PurgeStream(ctx, id, cluster.WithETag(st.ETag())) // fails if the stream was undeleted meanwhile
		cancel()
		if err != nil && kp.Ctx.Err() == nil {
			kp.Log.Warn("a deleted stream could not be purged", zap.String("stream", st.Name), zap.Error(err))
		}
	}
}

// ClocksAgree reports whether the clocks of the nodes that answer agree with this one's. The leading node stamps records and deletions with
// its clock. A node whose clock is days ahead would take all of them for old.
// It also updates Disk.ClusterTime.
func (kp *Keeper) ClocksAgree() bool {
	ctx, cancel := context.WithTimeout(kp.Ctx, time.Second)
	defer cancel()
	agree, own := true, kp.Config().Clock()
	var others []time.Time
	for r := range peer.AskAll[int64](ctx, kp.peers, kp.peers.LinkedServers(), peer.AskClock, nil) {
		if r.Err == nil {
			others = append(others, time.UnixMilli(r.Reply))
		}
		if apart := kp.Config().Clock().Sub(time.UnixMilli(r.Reply)).Abs(); r.Err == nil && apart > diagnose.MostClockSpread {
			kp.Log.Warn("clocks differ: nothing is deleted for its age until they agree", zap.String("node", string(r.From)), zap.Duration("apart", apart.Round(time.Second)))
			agree = false
		}
	}
	kp.disk.ClusterTime.Note(own, others)
	return agree
}

// WatchTraffic samples the counters of all partitions until the node stops.
func (kp *Keeper) WatchTraffic() {
	for range kp.Every(replica.TrafficEvery) {
		kp.Clients.Sample(time.Now())
		for _, p := range kp.replicas.Partitions.All() {
			p.Traffic.Sample(time.Now(), p.Written.Load(), p.High())
			consume.Of(p).SamplePace(time.Now())
		}
	}
}
