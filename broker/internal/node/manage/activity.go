package manage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/traffic"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// activity measures what this node does. It waits for no loop and no disk.
func (mg *Manager) activity(now time.Time) *placement.NodeActivity {
	disk := mg.disk.State()
	segment := mg.Config().SegmentBytes
	node := &adminv1.NodeActivity{
		Node:            mg.Identity.Node,
		Connections:     uint64(max(mg.Connections.Load(), 0)),
		Sync:            durationOrNil(mg.disk.SyncTimes.Median(now)),
		WriteAge:        durationpb.New(mg.replicas.WriteAge()),
		PublishMemory:   min(float64(mg.disk.Budget.Used())/float64(mg.disk.Budget.Limit()), 1),
		DiskFull:        disk.Full,
		ClockDistrusted: mg.disk.ClockDoubt.Load(),
		CatalogOlder:    mg.disk.CatalogOld.Load(),
		SegmentBytes:    uint64(segment),
	}
	node.DiskForecast, node.ConsumerForecasts = warnings(mg.Forecast())
	out := &placement.NodeActivity{Replicas: make(map[uint64]traffic.Rates)}
	if lags := mg.lags.latest.Load(); lags != nil {
		out.ForecastsLags = true
		out.Lags = lags.encoded
	}
	sizes := make(map[string]uint64)
	for _, p := range mg.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		r := p.Traffic.Measure(now, p.Written.Load())
		name := p.Stream().Name
		size := p.Raft.Log().Bounds().Bytes
		r.Subscriptions += uint32(p.CommitWatchers.Count.Load())
		if r != (traffic.Rates{}) {
			out.Replicas[p.Group] = r
		}
		node.PublishedRecords += r.Records
		node.StoredBytes += r.Written
		sizes[name] += uint64(size)
		if sizes[name] > node.LargestBytes {
			node.LargestStream = name
			node.LargestBytes = sizes[name]
		}
	}
	if r := mg.lastReport.Load(); r != nil && disk.Total > 0 {
		if f := r.Warning.Filling; f != nil {
			node.FullAfter = durationpb.New(max(f.FullTime.AsTime().Sub(now), time.Second))
			node.FillingStream = f.Stream
		}
		node.SizeLimits = r.Warning.Limits
	}
	out.Node, _ = proto.Marshal(node) // fails only for text that is not UTF-8, and names are ASCII
	return out
}

// durationOrNil converts d for the admin API; nil if d is not above 0.
func durationOrNil(d time.Duration) *durationpb.Duration {
	if d <= 0 {
		return nil
	}
	return durationpb.New(d)
}

// clusterActivity adds up what the nodes do for each stream.
func (mg *Manager) clusterActivity(
	state *catalog.State, statuses map[uint64]placement.NodeStatus, replicas map[uint64]placement.GroupReplicas,
) *adminv1.GetActivityResponse {
	out := &adminv1.GetActivityResponse{Time: timestamppb.New(mg.Config().Clock())}
	for _, id := range slices.Sorted(maps.Keys(statuses)) {
		node := new(adminv1.NodeActivity)
		if a := statuses[id].Activity; a != nil && proto.Unmarshal(a.Node, node) == nil {
			out.Nodes = append(out.Nodes, node)
		}
	}
	for _, st := range state.Living() {
		one := &adminv1.StreamActivity{Name: st.Name}
		addReplicas(one, st, replicas)
		addTraffic(one, st, statuses)
		out.Streams = append(out.Streams, one)
	}
	slices.SortFunc(out.Streams, func(a, b *adminv1.StreamActivity) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// addReplicas sets where a stream is, and how large it is.
func addReplicas(to *adminv1.StreamActivity, st *catalog.Stream, replicas map[uint64]placement.GroupReplicas) {
	for i := range st.Partitions {
		p := &st.Partitions[i]
		furthest := furthestOf(replicas[p.Group])
		to.Records += p.Span(furthest.Start, furthest.High)
		if furthest.High > furthest.Start && !furthest.Gapless { // some offsets may have no record
			to.RecordsAtMost = true
		}
		to.Bytes += furthest.Bytes
		to.Nodes = append(to.Nodes, p.Nodes...)
	}
	slices.Sort(to.Nodes)
	to.Nodes = slices.Compact(to.Nodes)
}

// furthestOf returns the replica with the highest high watermark.
func furthestOf(on placement.GroupReplicas) (furthest replica.State) {
	for _, r := range on {
		if r.High >= furthest.High {
			furthest = r
		}
	}
	return furthest
}

// addTraffic sets the rates and the readers of a stream.
func addTraffic(to *adminv1.StreamActivity, st *catalog.Stream, statuses map[uint64]placement.NodeStatus) {
	var entries, waited float64
	var sincePublished, sinceRead time.Duration
	for i := range st.Partitions {
		subscriptions := uint32(0)
		for _, s := range statuses {
			if s.Activity == nil {
				continue
			}
			r := s.Activity.Replicas[st.Partitions[i].Group]
			to.PublishedRecords += r.Records
			to.PublishedBytes += r.Bytes
			entries += r.Entries
			waited += r.Waited
			subscriptions += r.Subscriptions
			sincePublished = outlook.Lower(sincePublished, r.SincePublished)
			sinceRead = outlook.Lower(sinceRead, r.SinceRead)
		}
		to.Subscriptions = max(to.Subscriptions, subscriptions)
	}
	to.SincePublished = durationOrNil(sincePublished)
	to.SinceRead = durationOrNil(sinceRead)
	if entries > 0 {
		to.Ack = durationpb.New(time.Duration(waited / entries * float64(time.Second)))
	}
}
