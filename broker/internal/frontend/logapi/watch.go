package logapi

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// nodeLayout is what WatchNode reports: the nodes of the cluster, and the replicas that this node holds or leads.
type nodeLayout struct {
	Cluster    string
	Node       uint64
	Draining   bool            // clients should use other nodes: this one is stopping, or partitioned from the others
	Nodes      []wire.NodeInfo // ordered by id
	External   []wire.NodeInfo // the same nodes, with their addresses for outside clients
	State      *catalog.State  // an immutable snapshot of the catalog
	Partitions []heldReplica
}

// heldReplica is one copy of a partition.
type heldReplica struct {
	Stream    uint64
	Partition uint32
	Epoch     uint64 // of the node's leadership; 0: another node leads
}

func (r *nodeLayout) equal(o *nodeLayout) bool {
	return r.Draining == o.Draining && r.State.MapVersion == o.State.MapVersion && slices.Equal(r.Nodes, o.Nodes) &&
		slices.Equal(r.External, o.External) && slices.Equal(r.Partitions, o.Partitions)
}

// watchInterval is how often the node looks for changes while somebody watches.
const watchInterval = 100 * time.Millisecond

// watch polls the node's layout, once for all callers of WatchNode.
type watch struct {
	env      *env.Env
	replicas *replica.Replicas

	mu      sync.Mutex // guards the fields below
	callers int
	stop    context.CancelFunc // ends the goroutine that polls; nil while nobody watches
	layout  *nodeLayout
	changed chan struct{} // closed when layout is replaced
}

// join registers a caller, and starts polling for the first one. The caller calls leave when it is done.
func (w *watch) join() (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.callers++
	if w.callers == 1 {
		ctx, stop := context.WithCancel(context.Background())
		first := w.readLayout()
		w.layout = &first
		w.changed = make(chan struct{})
		w.stop = stop
		go w.poll(ctx)
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.callers--
		if w.callers == 0 {
			w.stop()
		}
	}
}

// poll replaces w.layout whenever it has changed, until ctx ends.
func (w *watch) poll(ctx context.Context) {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		latest := w.readLayout()
		w.mu.Lock()
		// After ctx has ended, a new first caller may have started another poller. This one must not overwrite its
		// layout.
		if ctx.Err() == nil && !latest.equal(w.layout) {
			w.layout = &latest
			close(w.changed)
			w.changed = make(chan struct{})
		}
		w.mu.Unlock()
	}
}

// readLayout returns the node's current layout.
func (w *watch) readLayout() nodeLayout {
	state := w.env.Catalog.State()
	out := nodeLayout{
		Node:     w.env.Identity.Node,
		Draining: w.env.Draining.Load() || w.env.CutOff(),
		State:    state,
		Cluster:  w.env.Identity.ClusterHex,
		Nodes:    w.env.Nodes(env.Inside, state),
		External: w.env.Nodes(env.Outside, state),
	}
	for _, nodes := range [][]wire.NodeInfo{out.Nodes, out.External} {
		slices.SortFunc(nodes, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	}
	for _, p := range w.replicas.Partitions.All() {
		out.Partitions = append(out.Partitions, heldReplica{Stream: p.Stream().ID, Partition: p.Number, Epoch: p.LedTerm()})
	}
	slices.SortFunc(out.Partitions, func(a, b heldReplica) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}

// current returns the latest layout, and a channel that is closed at the next change.
func (w *watch) current() (*nodeLayout, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.layout, w.changed
}

// WatchNode implements logv1.LogServiceServer.
func (s *Service) WatchNode(_ *logv1.WatchNodeRequest, stream grpc.ServerStreamingServer[logv1.WatchNodeResponse]) error {
	ctx := stream.Context()
	defer s.watch.join()()
	for {
		layout, changed := s.watch.current()
		response := responseOf(layout, s.nodesFor(ctx, layout), s.guard.Sees(calls.Caller(ctx)))
		if err := stream.Send(response); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// nodesFor returns the nodes with the addresses that the caller learns.
func (s *Service) nodesFor(ctx context.Context, r *nodeLayout) []wire.NodeInfo {
	if p, ok := peer.FromContext(ctx); ok && s.env.SideOf(p.LocalAddr) == env.Outside {
		return r.External
	}
	return r.Nodes
}

// responseOf converts a layout to a response. It leaves out the streams that the caller may not see.
func responseOf(l *nodeLayout, nodes []wire.NodeInfo, sees func(*catalog.Stream) bool) *logv1.WatchNodeResponse {
	out := &logv1.WatchNodeResponse{ClusterId: l.Cluster, Node: l.Node, Draining: l.Draining}
	for _, n := range nodes {
		out.Nodes = append(out.Nodes, &logv1.Node{Id: n.ID, Address: n.Address})
	}
	replicas := make(map[uint64][]*logv1.Replica)
	for _, p := range l.Partitions {
		replicas[p.Stream] = append(replicas[p.Stream], &logv1.Replica{Partition: p.Partition, Epoch: p.Epoch})
	}
	for _, st := range l.State.Living() {
		if sees(st) {
			out.Streams = append(out.Streams, &logv1.StreamPlace{
				Id:         st.ID,
				Name:       st.Name,
				Subjects:   st.Subjects,
				Partitions: uint32(len(st.Partitions)),
				Replicas:   replicas[st.ID],
			})
		}
	}
	return out
}
