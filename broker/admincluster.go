package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// nodeStatus is what a node tells the other nodes about itself.
type nodeStatus struct {
	Version   string         `json:"version"`
	Now       int64          `json:"now"` // its clock, Unix ms
	DiskTotal uint64         `json:"disk_total"`
	DiskFree  uint64         `json:"disk_free"`
	CertEnds  int64          `json:"cert_ends,omitempty"` // when the first certificate that the node needs expires, Unix ms; 0: it has none
	Replicas  []replicaState `json:"replicas"`

	Damaged     []damagedRecords `json:"damaged,omitempty"`
	MoreDamaged int              `json:"more_damaged,omitempty"` // ranges that Damaged leaves out

	Tiering string `json:"tiering,omitempty"` // why old records do not move to the object store; empty: they do
	Unread  string `json:"unread,omitempty"`  // why readers wait for the object store; empty: none does

	Activity *nodeActivity `json:"activity,omitempty"` // only on request; older versions do not send it
}

// statusRequest asks a node for its status.
type statusRequest struct {
	Activity bool `json:"activity,omitempty"`
}

func (n *Node) status(request statusRequest) nodeStatus {
	disk := n.diskState()
	s := nodeStatus{Version: n.built, Now: n.config().Clock().UnixMilli(), DiskTotal: uint64(disk.Total), DiskFree: uint64(disk.Free)}
	if n.certs != nil {
		s.CertEnds = min(n.certs.Leaf().NotAfter.UnixMilli(), n.certs.CA().NotAfter.UnixMilli())
	}
	s.Damaged, s.MoreDamaged = n.damagedRecords()
	if why := n.tiering.problem.Load(); why != nil {
		s.Tiering = *why
	}
	s.Unread = n.tiering.whyUnread(time.Now())
	for _, p := range n.partitions.all() {
		r := p.state()
		r.Votes = slices.ContainsFunc(p.raft.Group().Members(), func(m raft.Member) bool { return m.Server == n.server && m.Voter })
		s.Replicas = append(s.Replicas, r)
	}
	if request.Activity {
		s.Activity = n.activity(time.Now())
	}
	return s
}

// adminCluster is the cluster as the admin API sees it (admin.Cluster).
type adminCluster struct {
	*mover
	*clusterView
}

type clusterView struct{ n *Node }

// statuses asks every node for its status. Nodes that do not answer in time are left out.
func (n *Node) statuses(ctx context.Context, state *cluster.State) map[uint64]nodeStatus {
	return n.askStatuses(ctx, state, statusRequest{})
}

// askStatuses is statuses with a request.
func (n *Node) askStatuses(ctx context.Context, state *cluster.State, request statusRequest) map[uint64]nodeStatus {
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	found := make(map[uint64]nodeStatus)
	for r := range askAll[nodeStatus](ctx, n.peers, n.peers.everyone(state), askStatus, request) {
		if r.Err == nil && r.Node != 0 {
			found[r.Node] = r.Reply
		}
	}
	return found
}

// answerForOperators has the node answer what other nodes ask for an operator.
func (n *Node) answerForOperators() {
	handle(n.peers, askStatus, func(_ context.Context, r statusRequest) (nodeStatus, error) { return n.status(r), nil })
	handle(n.peers, askPulse, n.answerPulse)
}

// Cluster implements admin.Cluster.
func (a *clusterView) Cluster(ctx context.Context) (admin.ClusterInfo, error) {
	n := a.n
	state := n.catalog.State()
	info := admin.ClusterInfo{ID: n.identity.ClusterHex, Rebalancing: state.Rebalance, Leaderless: make(map[uint64]bool)}
	statuses := a.n.statuses(ctx, state)
	ends := make(map[uint64]uint64) // how far any replica of a group reaches
	for _, s := range statuses {
		for _, r := range s.Replicas {
			ends[r.Group] = max(ends[r.Group], r.High)
		}
	}
	placed := make(map[uint64]*cluster.Partition) // by group
	for _, st := range state.Streams {
		for i := range st.Partitions {
			placed[st.Partitions[i].Group] = &st.Partitions[i]
			info.Leaderless[st.Partitions[i].Group] = true
		}
	}
	for id, s := range statuses {
		for _, r := range s.Replicas {
			if n.nodeOf(r.Leader) == id { // what others say may be out of date
				delete(info.Leaderless, r.Group)
			}
		}
	}
	heard := make(map[raft.ServerID]time.Time)
	for _, l := range n.peers.links() {
		heard[l.To] = l.Heard
	}
	members := state.Nodes
	if len(members) == 0 { // a lone node does not announce itself
		members = map[uint64]*cluster.Node{n.identity.Node: {ID: n.identity.Node, Incarnation: n.identity.Incarnation, Address: n.address}}
	}
	for _, id := range slices.Sorted(maps.Keys(members)) {
		m := members[id]
		s, answered := statuses[id]
		one := admin.Member{ID: id, Incarnation: m.Incarnation, Address: n.addressOf(m.Server()), Role: n.roleOf(n.catalog.Group(), m.Server()),
			Reachable: answered, Heard: heard[m.Server()], Version: s.Version, Partitions: len(s.Replicas), DiskTotal: s.DiskTotal, DiskFree: s.DiskFree,
			Drained: m.Drained, Removing: m.Removing, Successor: m.Successor, GivenUp: state.GivenUp(id)}
		if id == n.identity.Node {
			one.Heard = time.Now()
		}
		for _, r := range s.Replicas {
			if r.Leader == m.Server() {
				one.Leads++
			}
			if p := placed[r.Group]; p != nil && (!slices.Contains(p.Nodes, id) || slices.Contains(p.Joining, id)) {
				continue // the replica comes or goes
			}
			if r.Votes {
				one.Votes++
			}
			one.Lag += ends[r.Group] - min(r.End, ends[r.Group])
		}
		info.Nodes = append(info.Nodes, one)
		if s.Tiering != "" {
			info.Problems = append(info.Problems, fmt.Sprintf("Old records stay on the disks, because node %d cannot move them to the object store. %s.", id, s.Tiering))
		}
		if s.Unread != "" {
			info.Problems = append(info.Problems, fmt.Sprintf("Readers of old records wait, because node %d cannot read the object store: %s.", id, s.Unread))
		}
		if left := time.Until(time.UnixMilli(s.CertEnds)); s.CertEnds != 0 && left < certsWarning {
			info.Problems = append(info.Problems, expiryProblem(id, time.UnixMilli(s.CertEnds), left))
		}
	}
	info.Problems = append(info.Problems, n.gatherProblems()...)
	info.Problems = append(info.Problems, damageProblems(statuses)...)
	info.Problems = append(info.Problems, drainProblems(state, statuses)...)
	if ahead := clockSpread(statuses); ahead > mostClockSpread {
		info.Problems = append(info.Problems, fmt.Sprintf("The clocks of the nodes differ by %s. Until they agree, no record is deleted for its age and no deleted stream is purged. Set them by NTP.", ahead.Round(time.Second)))
	}
	return info, nil
}

// expiryProblem says that a certificate of a node expires, or has expired.
func expiryProblem(node uint64, expires time.Time, left time.Duration) string {
	said := "A certificate of node %d expires on %s. After that, nobody can connect to the node. "
	if left <= 0 {
		said = "A certificate of node %d expired on %s, so nobody can connect to the node. "
	}
	return fmt.Sprintf(said+"Renew it where ca.key is, with `tidewire cert renew`, and copy the new file to the certificates of the node. "+
		"If the CA itself expires, the cluster needs a new one.", node, expires.UTC().Format(time.DateOnly))
}

func clockSpread(statuses map[uint64]nodeStatus) time.Duration {
	var first, last int64
	for _, s := range statuses {
		if first == 0 || s.Now < first {
			first = s.Now
		}
		last = max(last, s.Now)
	}
	return time.Duration(last-first) * time.Millisecond
}

// roleOf is the role of a server in a group, as far as this replica knows.
func (n *Node) roleOf(g *raft.Group, server raft.ServerID) string {
	if g.Leader() == server {
		return admin.RoleLeader
	}
	for _, m := range g.Members() {
		if m.Server == server && m.Voter {
			return admin.RoleVoter
		}
	}
	return admin.RoleLearner
}

// Replicas implements admin.Cluster.
func (a *clusterView) Replicas(ctx context.Context, st *cluster.Stream) [][]admin.Replica {
	replicas := replicasOf(a.n.statuses(ctx, a.n.catalog.State()))
	out := make([][]admin.Replica, len(st.Partitions))
	for i, p := range st.Partitions {
		on := replicas[p.Group]
		leader, high := on.leader(), on.high()
		for _, id := range p.Nodes {
			one := admin.Replica{Node: id}
			if r, ok := on[id]; ok {
				one.Role, one.Reachable, one.End, one.Lag = admin.RoleVoter, true, r.End, high-min(r.End, high)
				switch {
				case a.n.nodeOf(leader) == id:
					one.Role = admin.RoleLeader
				case !r.Votes:
					one.Role = admin.RoleLearner
				}
			}
			out[i] = append(out[i], one)
		}
	}
	return out
}

// Transfer implements admin.Cluster.
func (a *mover) Transfer(ctx context.Context, r admin.TransferRequest) (moved int, err error) {
	n := a.n
	state := n.catalog.State()
	var to raft.ServerID
	if r.To != 0 {
		m := state.Nodes[r.To]
		if m == nil {
			return 0, &wire.Error{Code: wire.CodeUnknownPart, Message: fmt.Sprintf("there is no node %d: see `tidewire cluster status`", r.To)}
		}
		to = m.Server()
	}
	streams := state.Living()
	if r.Stream != nil {
		streams = []*cluster.Stream{r.Stream}
	}
	leaders := make(map[uint64]raft.ServerID)
	terms := make(map[uint64]uint64)
	for _, s := range a.n.statuses(ctx, state) {
		for _, p := range s.Replicas {
			if p.Leader != "" && p.Term >= terms[p.Group] {
				leaders[p.Group], terms[p.Group] = p.Leader, p.Term
			}
		}
	}
	var errs []error
	move := func(what string, group uint64, nodes []uint64) {
		leader := leaders[group]
		switch {
		case leader == "":
			errs = append(errs, &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
				Message: what + " has no leader at present: is a majority of its replicas running?"})
			return
		case r.From != 0 && n.nodeOf(leader) != r.From, to == leader, len(nodes) < 2:
			return
		case to != "" && !slices.Contains(nodes, r.To):
			if r.From == 0 {
				errs = append(errs, fmt.Errorf("%s has no replica on node %d", what, r.To))
				return
			}
		}
		target := to
		if !slices.Contains(nodes, r.To) {
			target = ""
		}
		if err := n.peers.ask(ctx, leader, askTransfer, transferRequest{Group: group, To: target}, nil); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
			return
		}
		moved++
	}
	if r.Stream == nil {
		leaders[cluster.CatalogGroup] = n.catalog.Group().Leader()
		var voters []uint64
		for _, m := range n.catalog.Group().Members() {
			if m.Voter {
				voters = append(voters, n.nodeOf(m.Server))
			}
		}
		move("the catalog", cluster.CatalogGroup, voters)
	}
	for _, st := range streams {
		for i := range st.Partitions {
			if len(r.Partitions) == 0 || slices.Contains(r.Partitions, uint32(i)) {
				move(fmt.Sprintf("stream %q partition %d", st.Name, i), st.Partitions[i].Group, st.Partitions[i].Nodes)
			}
		}
	}
	return moved, errors.Join(errs...)
}
