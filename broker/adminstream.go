package broker

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// update has the partition serve st, unless the partition already serves a later change of the stream. It returns what the partition served
// before.
func (p *partition) update(st *cluster.Stream) *cluster.Stream {
	for {
		old := p.meta.Load()
		if old.Revision >= st.Revision || p.meta.CompareAndSwap(old, st) {
			return old
		}
	}
}

// announce tells subscriptions that begin from now on what the stream is about to become.
func (p *partition) announce(st *cluster.Stream) {
	for {
		old := p.upcoming.Load()
		if old != nil && old.Revision >= st.Revision || p.upcoming.CompareAndSwap(old, st) {
			return
		}
	}
}

// streamUpdated takes over a change of a stream, in three steps. First, cursors that read without a filter get one if they may not see the
// new subjects. Then publishers may use the change. Then subscriptions that match the stream for the first time follow it.
func (n *Node) streamUpdated(st *cluster.Stream) {
	var parts []*partition
	all := n.partitions.all()
	for i := range st.Partitions {
		if p := all[partKey{st.ID, uint32(i)}]; p != nil && !p.gone.Load() && p.stream().Revision < st.Revision {
			parts = append(parts, p)
		}
	}
	if len(parts) == 0 {
		return
	}
	for _, p := range parts {
		p.announce(st) // before narrow, so that a subscription that begins after narrow has its filter
	}
	n.hooks.listener.narrow(parts, st)
	had := len(st.Partitions)
	for i, p := range parts {
		if old := p.update(st); i == 0 { // so that only one of several calls sees that there are more now
			had = len(old.Partitions)
		}
		if p.latest != nil {
			p.latest.Keep(func() int { return int(p.stream().KeepLatest) })
		}
	}
	n.hooks.listener.updated(parts)
	n.hooks.onChange()
	if had < len(st.Partitions) {
		n.requests.Go(func() { n.grown(st, had) })
	}
}

// eachLoopWait has each loop call f, and waits until all have.
func (n *Node) eachLoopWait(f func(*loop)) {
	done := make(chan struct{}, len(n.loops))
	asked := 0
	for _, l := range n.loops {
		l.mu.Lock()
		bound := l.events != nil // otherwise the loop has no session, and forgets what is posted
		l.mu.Unlock()
		if bound {
			asked++
			l.post(func() { f(l); done <- struct{}{} })
		}
	}
	for range asked {
		select {
		case <-done:
		case <-n.ctx.Done():
			return
		}
	}
}

// narrow gives a filter to cursors that have none, if the stream is about to capture subjects that their subscription does not match.
func (s *session) narrow(parts []*partition, st *cluster.Stream) {
	s.recheckFetches(parts, st)
	for sub := range s.subscriptions {
		if len(sub.cursors) == 0 || covers(st, sub.pattern) || !overlaps(parts[0].stream(), sub.pattern) {
			continue // it reads none of the partitions, or may see all their records
		}
		for _, p := range parts {
			key := partKey{st.ID, p.number}
			c := sub.cursors[key]
			if c == nil || c.filter != "" {
				continue
			}
			// A reader goroutine may be using the cursor, so another cursor goes on from the same place.
			place := c.resumeStart()
			sub.detach(key, c)
			sub.attach(key, p, sub.pattern, place)
		}
		sub.tidy()
	}
}

// updateStream changes a stream. It returns when this node, and the others that answer, serve the change.
func (n *Node) updateStream(ctx context.Context, name string, update cluster.StreamUpdate, options ...cluster.Option) (*cluster.Stream, error) {
	known, err := n.roomToGrow(name, &update)
	if err != nil {
		return nil, err
	}
	had := 0 // partitions
	if old := n.catalog.State().Stream(name); old != nil {
		had = len(old.Partitions)
	}
	st, err := n.catalog.UpdateStream(ctx, name, update, options...)
	known()
	if err != nil {
		return st, err
	}
	if update.Partitions != nil {
		if err := n.startStream(n.ctx, st); err != nil { // not under ctx: the client may go, but the partitions are there for all
			return st, err
		}
	}
	n.streamUpdated(st) // the catalog calls it too; whichever call comes first, the change is served when this one returns
	n.updateElsewhere(ctx, st)
	if update.Partitions != nil {
		n.awaitLeaders(ctx, st, had)
	}
	return st, nil
}

// updateElsewhere waits until the other nodes with replicas of the stream serve it as it is at present. Until then, a leader among them
// would refuse records with new subjects. It does not wait for a node that cannot be reached.
func (n *Node) updateElsewhere(ctx context.Context, st *cluster.Stream) {
	var servers []raft.ServerID
	for id, m := range n.catalog.State().Nodes {
		if id != n.identity.Node && slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return slices.Contains(p.Nodes, id) }) {
			servers = append(servers, m.Server())
		}
	}
	n.awaitUpdate(ctx, servers, st.ID)
}

// awaitUpdate waits until servers know the catalog as it is now, and serve the stream with this id accordingly.
func (n *Node) awaitUpdate(ctx context.Context, servers []raft.ServerID, stream uint64) {
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	for r := range askAll[nothing](ctx, n.peers, servers, askUpdate, stream) {
		if r.Err != nil {
			n.log.Debug("another node learns of a change later", zap.Uint64("node", r.Node), zap.Error(r.Err))
		}
	}
}

// answerUpdate answers askUpdate.
func (n *Node) answerUpdate(ctx context.Context, stream uint64) (nothing, error) {
	if err := n.catalog.Confirm(ctx); err != nil {
		return nothing{}, err
	}
	if st := n.catalog.State().Streams[stream]; st != nil {
		n.streamUpdated(st)
	}
	return nothing{}, nil
}

// undeleteStream makes a deleted stream live again in the catalog, if the node has room for it. revive starts its partitions.
func (n *Node) undeleteStream(ctx context.Context, id uint64, options ...cluster.Option) (*cluster.Stream, error) {
	if st := n.catalog.State().Streams[id]; st != nil {
		known, err := n.roomFor(cluster.StreamSpec{Name: st.Name, Partitions: uint32(len(st.Partitions))})
		if err != nil {
			return nil, err
		}
		defer known()
	}
	return n.catalog.UndeleteStream(ctx, id, options...)
}

// revive starts the partitions of an undeleted stream. The node stays ready meanwhile.
func (n *Node) revive(ctx context.Context, st *cluster.Stream) error {
	defer n.partitions.starting(st.ID)()
	return n.reopen(ctx, st)
}

// reopen starts the partitions of a stream. First it closes those that a deletion has left open, so that their logs are free.
func (n *Node) reopen(ctx context.Context, st *cluster.Stream) error {
	n.stopStream(st, false) // closes only the partitions that the deletion has marked
	return n.startStream(ctx, st)
}
