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
	awaitDisk := func() (diskState, bool) { return diskState{}, false }
	if list != nil {
		awaitDisk = s.startDiskRead(ctx, catalogState, list)
	}
	view := new(clusterView)
	view.info = s.observer.Cluster(ctx)
	view.state = &adminv1.ClusterState{Activity: cmp.Or(view.info.Survey.Activity, new(adminv1.GetActivityResponse))}
	slices.SortFunc(view.info.Nodes, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	for i := range view.info.Nodes {
		view.state.Nodes = append(view.state.Nodes, view.info.Nodes[i].proto())
	}
	disk, inTime := awaitDisk()
	for _, st := range slices.SortedFunc(maps.Values(catalogState.Streams), byListOrder) {
		p := s.toProto(st, withoutPartitions)
		p.DeletedBytes = disk.deletedBytes[st.ID]
		p.NatsSettings = ""
		view.state.Streams = append(view.state.Streams, p)
	}

	// Add the consumers and the nodes' reports, as far as v may see them.
	var unwatched map[string]bool
	if list != nil {
		view.state.Consumers, unwatched = consumersFor(v, &disk)
	}
	if !inTime { // without their states, the catalog's consumers would seem to have no stream
		view.state.Consumers = nil
	}
	activity := view.state.Activity
	activity.Nodes = v.activity(activity.Nodes)

	view.Snapshot = diagnose.NewSnapshot(view.state)
	view.Add(&view.info.Survey)
	for _, n := range view.Nodes {
		n.NodeFacts = v.facts(n.NodeFacts)
	}
	if list != nil {
		view.Forecasts = filter(view.info.Survey.Forecasts, v.seesForecast)
	}
	view.Unwatched = unwatched
	view.Withheld = make(map[uint64]bool)
	for c, listed := range v.listed {
		if !listed {
			view.Withheld[c.Stream] = true
		}
	}
	if err := catalogState.Accepts(catalog.NewestFormat); err != nil {
		view.FormatWaits = err.Error()
	}
	view.Unanswered = !inTime || len(disk.silent) > 0
	view.Autopilot = autopilotOf(catalogState, &view.info, v.sees)
	view.Unmirrored = v.unmirrored()

	// Remove the streams that v may not see.
	view.Hide(v.hides)
	activity.Streams = filter(activity.Streams, v.seesActivity)
	unseen := func(st *adminv1.Stream) bool { return !v.sees(catalogState.Streams[st.Id]) }
	view.state.Streams = slices.DeleteFunc(view.state.Streams, unseen)
	view.Deleted = slices.DeleteFunc(view.Deleted, unseen)
	return view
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
	deletedBytes map[uint64]uint64 // by stream ID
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
	timeout := time.After(diskReadTimeout)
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
		case <-timeout:
			return diskState{}, false
		}
	}
}
