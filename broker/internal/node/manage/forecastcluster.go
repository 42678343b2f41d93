package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// outlookAnswer is the reply to AskOutlook: the forecast of one node.
type outlookAnswer struct {
	Forecast []byte          `json:"forecast"` // adminv1.Forecast; empty: there is none yet
	Report   *outlook.Report `json:"report"`
	Lags     *outlook.Lags   `json:"lags,omitempty"`
}

// answerOutlook answers AskOutlook.
func (mg *Manager) answerOutlook(context.Context, peer.Nothing) (a outlookAnswer, err error) {
	if l := mg.lags.latest.Load(); l != nil {
		a.Lags = l.lags
	}
	if f := mg.lastForecast.Load(); f != nil {
		a.Report = mg.lastReport.Load()
		a.Forecast, err = proto.Marshal(f)
	}
	return a, err
}

// Outlook asks all nodes what they forecast.
func (mg *Manager) Outlook(ctx context.Context) *outlook.Cluster {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	state := mg.Catalog.State()
	c := &outlook.Cluster{LastNode: max(state.LastNode, mg.Identity.Node)}
	ids := map[raft.ServerID]uint64{mg.Self: mg.Identity.Node}
	for id, n := range state.Nodes {
		ids[n.Server()] = id
	}
	for r := range peer.AskAll[outlookAnswer](ctx, mg.peers, mg.peers.Everyone(state), peer.AskOutlook, nil) {
		c.Nodes = append(c.Nodes, outlookNode(ids[r.From], r.Reply, r.Err))
	}
	slices.SortFunc(c.Nodes, func(a, b outlook.Node) int { return cmp.Compare(a.ID, b.ID) })
	down := slices.DeleteFunc(slices.Clone(c.Nodes), func(n outlook.Node) bool { return !n.Down })
	if 2*len(down) >= len(c.Nodes) { // this node reaches no majority, so the fault may be its own
		for _, n := range down {
			n.Forecast.Stored.Reason = fmt.Sprintf("the node is down, or node %d, which was asked, is partitioned",
				mg.Identity.Node)
		}
	}
	for _, st := range state.Living() {
		keeps := streamrules.RulesOf(st).KeepsWhenFull()
		for i, p := range st.Partitions {
			c.Partitions = append(c.Partitions, outlook.Partition{
				Stream:        st.Name,
				Number:        uint32(i),
				Group:         p.Group,
				Limited:       st.Retention != wire.Retention{},
				Sealed:        st.Sealed,
				Tiered:        st.Tiering.Moves(),
				KeepsWhenFull: keeps,
				Nodes: slices.DeleteFunc(slices.Clone(p.Nodes), func(id uint64) bool {
					return slices.Contains(p.Joining, id) || state.GivenUp(id)
				}),
			})
		}
	}
	c.Now = time.Now()
	c.Place = func(lost []uint64, added int) map[uint64][]uint64 { return predictPlacement(state, c, lost, added) }
	return c
}

// outlookNode converts a node's reply. If the node has no forecast or did not answer, the result says why.
func outlookNode(id uint64, a outlookAnswer, err error) outlook.Node {
	n := outlook.Node{ID: id, Forecast: new(adminv1.Forecast), Lags: a.Lags}
	reason := outlook.JustStarted
	switch {
	case errors.Is(err, raft.ErrNoPeer):
		reason = "the node is down"
		n.Down = true
	case err != nil:
		reason = "the node does not answer"
	case a.Report != nil && proto.Unmarshal(a.Forecast, n.Forecast) == nil && n.Forecast.Stored != nil:
		n.Report = a.Report
		return n
	}
	n.Forecast.Stored = &adminv1.RateForecast{Reason: reason}
	return n
}

// predictPlacement returns the new nodes of each Raft group whose replicas would move if the nodes in lost were gone,
// and added new ones had joined. It asks the planner of the catalog, with a changed copy of the state. It implements
// outlook.Cluster.Place.
func predictPlacement(state *catalog.State, c *outlook.Cluster, lost []uint64, added int) map[uint64][]uint64 {
	if len(lost) == 0 && added == 0 && state.Settled() {
		return nil
	}
	next := *state
	next.Nodes = make(map[uint64]*catalog.Node)
	next.Rebalance = state.Rebalance || added > 0
	maps.Copy(next.Nodes, state.Nodes)
	running := func(id uint64) *catalog.Node { return &catalog.Node{ID: id, Run: "assumed"} }
	for _, n := range c.Nodes {
		m := *cmp.Or(state.Nodes[n.ID], running(n.ID)) // a lone node is not in its catalog
		m.Removing = m.Removing || slices.Contains(lost, n.ID)
		m.Drained = m.Drained || n.Down
		next.Nodes[n.ID] = &m
	}
	for i := range uint64(added) {
		next.Nodes[c.LastNode+1+i] = running(c.LastNode + 1 + i)
	}
	moved := make(map[uint64][]uint64)
	for _, m := range next.Ahead() {
		moved[m.Group] = m.Target
	}
	return moved
}
