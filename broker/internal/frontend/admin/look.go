package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// clusterView is a snapshot of the cluster, reduced to what one caller may see. Findings and status calls are computed
// from it.
type clusterView struct {
	*diagnose.Snapshot
	info  ClusterInfo
	state *adminv1.ClusterState // shares its messages with the snapshot
}

// Snapshot returns the state of the cluster with all streams, and with the consumers that list returns. It is for the
// node itself.
func (s *Server) Snapshot(ctx context.Context, list lister) *diagnose.Snapshot {
	return s.viewCluster(ctx, nodeViewer(s.state()), list).Snapshot
}

// lister returns the states of all consumers, and the partitions that did not answer.
type lister = func(context.Context) ([]api.ConsumerState, []api.SilentPartition)

func (s *Server) allConsumers(ctx context.Context) ([]api.ConsumerState, []api.SilentPartition) {
	return s.consumers.Consumers(ctx, "")
}

// viewCluster asks all nodes for their state, and removes what v may not see. If list is nil, it leaves out what needs
// the disks: the consumers, and the size of deleted streams.
func (s *Server) viewCluster(ctx context.Context, v *viewer, list lister) *clusterView {
	catalogState := v.catalog
	await := func() (diskState, bool) { return diskState{}, false }
	if list != nil {
		await = s.startDiskRead(ctx, catalogState, list)
	}
	l := new(clusterView)
	l.info = s.observer.Cluster(ctx)
	l.state = &adminv1.ClusterState{Activity: cmp.Or(l.info.Survey.Activity, new(adminv1.GetActivityResponse))}
	slices.SortFunc(l.info.Nodes, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	for i := range l.info.Nodes {
		l.state.Nodes = append(l.state.Nodes, l.info.Nodes[i].proto())
	}
	read, inTime := await()
	for _, st := range slices.SortedFunc(maps.Values(catalogState.Streams), byListOrder) {
		p := s.toProto(st, withoutPartitions)
		p.DeletedBytes = read.deletedBytes[st.ID]
		p.NatsSettings = ""
		l.state.Streams = append(l.state.Streams, p)
	}
	var unwatched map[string]bool
	if list != nil {
		l.state.Consumers, unwatched = consumersFor(v, &read)
	}
	if !inTime { // without their states, the catalog's consumers would seem to have no stream
		l.state.Consumers = nil
	}
	activity := l.state.Activity
	activity.Nodes = v.activity(activity.Nodes)

	l.Snapshot = diagnose.NewSnapshot(l.state)
	l.Add(&l.info.Survey)
	for _, n := range l.Nodes {
		n.NodeFacts = v.facts(n.NodeFacts)
	}
	if list != nil {
		l.Forecasts = filter(l.info.Survey.Forecasts, v.seesForecast)
	}
	l.Unwatched = unwatched
	l.Withheld = make(map[uint64]bool)
	for c, listed := range v.listed {
		if !listed {
			l.Withheld[c.Stream] = true
		}
	}
	if err := catalogState.Accepts(catalog.NewestFormat); err != nil {
		l.FormatWaits = err.Error()
	}
	l.Unanswered = !inTime || len(read.silent) > 0
	l.Autopilot = autopilotOf(catalogState, &l.info, v.sees)
	l.Unmirrored = v.unmirrored()
	l.Hide(v.hides)
	activity.Streams = filter(activity.Streams, v.seesActivity)
	unseen := func(st *adminv1.Stream) bool { return !v.sees(catalogState.Streams[st.Id]) }
	l.state.Streams = slices.DeleteFunc(l.state.Streams, unseen)
	l.Deleted = slices.DeleteFunc(l.Deleted, unseen)
	return l
}

// consumersFor returns the consumers that the viewer may see, with their partitions.
func consumersFor(v *viewer, read *diskState) (all []*adminv1.Consumer, unwatched map[string]bool) {
	unwatched = make(map[string]bool)
	for _, n := range v.listable(read.consumers) {
		states := n.states
		for i := range states {
			c := &states[i]
			if r := c.OldestRecord; r != nil && !v.mayReadFilters(c.Config.Filters) {
				c.OldestRecord = &api.UnfinishedRecord{Offset: r.Offset, Failures: r.Failures, Rejected: r.Rejected}
			}
			if c.Unwatched() {
				unwatched[c.Name] = true
			}
		}
		n.silent = read.silent
		all = append(all, n.describe(withPartitions))
	}
	return all, unwatched
}

// diskState is the part of a clusterView that is read from the disks.
type diskState struct {
	consumers    []api.ConsumerState
	silent       []api.SilentPartition
	deletedBytes map[uint64]uint64 // by the number of the stream
}

const (
	// diskReadTimeout is how long viewCluster waits for this node's disk. It must answer even if the disk hangs.
	diskReadTimeout = 3 * time.Second
	// maxDiskReaders is how many goroutines may wait for the disk at once. Further views have no consumers.
	maxDiskReaders = 64
	// maxSizedStreams is the most deleted streams whose size one view measures.
	maxSizedStreams = 10
)

// startDiskRead starts to read the diskState in the background, and returns a function that waits for the result.
func (s *Server) startDiskRead(
	ctx context.Context, state *catalog.State, list lister,
) (await func() (read diskState, inTime bool)) {
	if s.reading.Add(1) > maxDiskReaders {
		s.reading.Add(-1)
		return func() (diskState, bool) { return diskState{}, false }
	}
	done := make(chan diskState, 1)
	late := time.After(diskReadTimeout)
	go func() {
		defer s.reading.Add(-1)
		read := diskState{deletedBytes: make(map[uint64]uint64)}
		for _, st := range state.Streams {
			if st.Deleted != 0 && len(read.deletedBytes) < maxSizedStreams {
				read.deletedBytes[st.ID] = s.engine.DeletedBytes(st)
			}
		}
		read.consumers, read.silent = list(ctx)
		done <- read
	}()
	return func() (diskState, bool) {
		select {
		case read := <-done:
			return read, true
		case <-late:
			return diskState{}, false
		}
	}
}
