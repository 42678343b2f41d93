package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// look is the cluster at one moment, as one caller may see it.
type look struct {
	*diagnose.Snapshot
	info  ClusterInfo
	state *adminv1.ClusterState // shares its messages with the snapshot
}

// viewer says what a caller may see. Only one goroutine at a time may use it.
type viewer struct {
	sees    func(*cluster.Stream) bool
	reads   func(filters []string) bool
	clients bool   // it may see the clients of all users
	user    string // it may see the refusals and credentials of this user in any case
}

func (s *Server) viewerOf(ctx context.Context) viewer {
	id := calls.Caller(ctx)
	v := viewer{sees: s.sees(ctx), reads: func(filters []string) bool { return s.node.MayRead(id, filters) }, clients: s.node.SeesClients(id)}
	if id != nil {
		v.user = id.Name
	}
	return v
}

// Snapshot returns the state of the cluster with all streams, and with the consumers that list returns. It is for the node itself.
func (s *Server) Snapshot(ctx context.Context, list lister) (*diagnose.Snapshot, error) {
	l, err := s.look(ctx, viewer{func(*cluster.Stream) bool { return true }, func([]string) bool { return false }, true, ""}, list)
	if err != nil {
		return nil, err
	}
	return l.Snapshot, nil
}

// lister lists all consumers.
type lister = func(context.Context) ([]api.ConsumerState, []api.SilentPartition)

func (s *Server) allConsumers(ctx context.Context) ([]api.ConsumerState, []api.SilentPartition) {
	all, err := s.node.Consumers()
	if err != nil {
		return nil, nil
	}
	return all.Consumers(ctx, "")
}

// look asks all nodes. If list is nil, it leaves out what needs the disks: the consumers, and the size of deleted streams.
func (s *Server) look(ctx context.Context, v viewer, list lister) (*look, error) {
	from, err := s.node.Cluster()
	if err != nil {
		return nil, err
	}
	catalog, await := s.node.State(), func() (stored, bool) { return stored{}, false }
	if list != nil {
		await = s.readStored(ctx, catalog, list)
	}
	l := new(look)
	if l.info, err = from.Cluster(ctx); err != nil {
		return nil, err
	}
	l.state = &adminv1.ClusterState{Activity: cmp.Or(l.info.Survey.Activity, new(adminv1.GetActivityResponse))}
	slices.SortFunc(l.info.Nodes, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	for i := range l.info.Nodes {
		l.state.Nodes = append(l.state.Nodes, l.info.Nodes[i].proto())
	}
	read, inTime := await()
	seen := make(map[uint64]bool)
	for _, st := range slices.SortedFunc(maps.Values(catalog.Streams), byPlace) {
		seen[st.ID] = v.sees(st)
		p := s.toProto(st, false)
		p.DeletedBytes, p.NatsSettings = read.deletedBytes[st.ID], ""
		l.state.Streams = append(l.state.Streams, p)
	}
	unwatched := make(map[string]bool)
	for i := range read.consumers {
		if c := &read.consumers[i]; c.Unwatched() && seen[c.Stream.ID] {
			unwatched[c.Name] = true
		}
	}
	l.state.Consumers = consumersFor(v, seen, &read)

	l.Snapshot = diagnose.NewSnapshot(l.state)
	l.Add(&l.info.Survey)
	l.Unwatched = unwatched
	l.NoRecovery = catalog.AllRead(cluster.FormatKnownLosses) != nil
	l.NoKafkaFormat = catalog.AllRead(cluster.FormatKafka) != nil
	l.hideFacts(v, catalog, seen)
	l.Others, l.Unanswered = l.info.Problems, !inTime || len(read.silent) > 0
	l.Autopilot = autopilotOf(catalog, &l.info, func(st *cluster.Stream) bool { return seen[st.ID] })
	hidden := func(name string) bool { st := catalog.Stream(name); return st == nil || !seen[st.ID] }
	l.Hide(hidden)
	hideActivity(l.state.Activity, hidden)
	unseen := func(st *adminv1.Stream) bool { return !seen[st.Id] }
	l.state.Streams, l.Deleted = slices.DeleteFunc(l.state.Streams, unseen), slices.DeleteFunc(l.Deleted, unseen)
	return l, nil
}

// consumersFor returns the consumers of the streams that are seen, with their partitions. Keys and errors are only for those who may read them.
func consumersFor(v viewer, seen map[uint64]bool, read *stored) (all []*adminv1.Consumer) {
	states := slices.DeleteFunc(read.consumers, func(c api.ConsumerState) bool { return !seen[c.Stream.ID] })
	for i := range states {
		if r := states[i].OldestRecord; r != nil && !v.reads(states[i].Config.Filters) {
			states[i].OldestRecord = &api.UnfinishedRecord{Offset: r.Offset, Failures: r.Failures, Rejected: r.Rejected}
		}
	}
	slices.SortFunc(states, byPartition)
	for len(states) > 0 {
		n := ofFirst(states)
		all, states = append(all, merge(states[:n], read.silent, true)), states[n:]
	}
	return all
}

// stored is the part of a look that needs the disks.
type stored struct {
	consumers    []api.ConsumerState
	silent       []api.SilentPartition
	deletedBytes map[uint64]uint64 // by the number of the stream
}

const (
	// storedTime is how long a look waits for this node's disk. It must answer also when that hangs.
	storedTime = 3 * time.Second
	// mostReading is how many goroutines may wait for the disk for looks. Further looks go without consumers.
	mostReading = 64
	// mostSized is how many deleted streams a look measures.
	mostSized = 10
)

// readStored begins to read, and returns a function that waits for the result.
func (s *Server) readStored(ctx context.Context, catalog *cluster.State, list lister) (await func() (read stored, inTime bool)) {
	if s.reading.Add(1) > mostReading {
		s.reading.Add(-1)
		return func() (stored, bool) { return stored{}, false }
	}
	done, late := make(chan stored, 1), time.After(storedTime)
	go func() {
		defer s.reading.Add(-1)
		read := stored{deletedBytes: make(map[uint64]uint64)}
		for _, st := range catalog.Streams {
			if st.Deleted != 0 && len(read.deletedBytes) < mostSized {
				read.deletedBytes[st.ID] = s.node.DeletedBytes(st)
			}
		}
		read.consumers, read.silent = list(ctx)
		done <- read
	}()
	return func() (stored, bool) {
		select {
		case read := <-done:
			return read, true
		case <-late:
			return stored{}, false
		}
	}
}
