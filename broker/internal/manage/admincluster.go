package manage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

func (mg *Manager) status(request placement.StatusRequest) placement.NodeStatus {
	disk := mg.disk.State()
	s := placement.NodeStatus{Version: mg.Built, Now: mg.Config().Clock().UnixMilli(), DiskTotal: uint64(disk.Total), DiskFree: uint64(disk.Free)}
	if mg.Certs != nil {
		s.CertEnds = min(mg.Certs.Leaf().NotAfter.UnixMilli(), mg.Certs.CA().NotAfter.UnixMilli())
	}
	s.Damaged, s.MoreDamaged = mg.replicas.Damaged()
	if why := mg.replicas.Tiering.Problem.Load(); why != nil {
		s.Tiering = *why
	}
	s.Unread = mg.replicas.Tiering.WhyUnread(time.Now())
	for _, p := range mg.replicas.Partitions.All() {
		r := p.State()
		r.Votes = slices.ContainsFunc(p.Raft.Group().Members(), func(m raft.Member) bool { return m.Server == mg.Self && m.Voter })
		s.Replicas = append(s.Replicas, r)
	}
	if request.Activity {
		s.Activity = mg.activity(time.Now())
	}
	return s
}

// adminCluster is the cluster as the admin API sees it (admin.Cluster).
type adminCluster struct {
	*placement.Placer
	*Manager
}

// Cluster implements admin.Cluster.
func (mg *Manager) Cluster(ctx context.Context) (admin.ClusterInfo, error) {
	state := mg.Catalog.State()
	info := admin.ClusterInfo{ID: mg.Identity.ClusterHex, Rebalancing: state.Rebalance, Leaderless: make(map[uint64]bool)}
	statuses := mg.placer.Statuses(ctx, state)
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
			if mg.NodeOf(r.Leader) == id { // what others say may be out of date
				delete(info.Leaderless, r.Group)
			}
		}
	}
	heard := make(map[raft.ServerID]time.Time)
	for _, l := range mg.peers.Links() {
		heard[l.To] = l.Heard
	}
	members := state.Nodes
	if len(members) == 0 { // a lone node does not announce itself
		members = map[uint64]*cluster.Node{mg.Identity.Node: {ID: mg.Identity.Node, Incarnation: mg.Identity.Incarnation, Address: mg.Address}}
	}
	for _, id := range slices.Sorted(maps.Keys(members)) {
		m := members[id]
		s, answered := statuses[id]
		one := admin.Member{ID: id, Incarnation: m.Incarnation, Address: mg.AddressOf(m.Server()), Role: mg.roleOf(mg.Catalog.Group(), m.Server()),
			Reachable: answered, Heard: heard[m.Server()], Version: s.Version, Partitions: len(s.Replicas), DiskTotal: s.DiskTotal, DiskFree: s.DiskFree,
			Drained: m.Drained, Removing: m.Removing, Successor: m.Successor, GivenUp: state.GivenUp(id)}
		if id == mg.Identity.Node {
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
	info.Problems = append(info.Problems, mg.engine.GatherProblems()...)
	info.Problems = append(info.Problems, damageProblems(statuses)...)
	info.Problems = append(info.Problems, placement.DrainProblems(state, statuses)...)
	if ahead := clockSpread(statuses); ahead > upkeep.MostClockSpread {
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

func clockSpread(statuses map[uint64]placement.NodeStatus) time.Duration {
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
func (mg *Manager) roleOf(g *raft.Group, server raft.ServerID) string {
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
func (mg *Manager) Replicas(ctx context.Context, st *cluster.Stream) [][]admin.Replica {
	replicas := placement.ReplicasOf(mg.placer.Statuses(ctx, mg.Catalog.State()))
	out := make([][]admin.Replica, len(st.Partitions))
	for i, p := range st.Partitions {
		on := replicas[p.Group]
		leader, high := on.Leader(), on.High()
		for _, id := range p.Nodes {
			one := admin.Replica{Node: id}
			if r, ok := on[id]; ok {
				one.Role, one.Reachable, one.End, one.Lag = admin.RoleVoter, true, r.End, high-min(r.End, high)
				switch {
				case mg.NodeOf(leader) == id:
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

// certsWarning is how long before its end a certificate is a problem. The node renews its own earlier, if it can.
const certsWarning = 30 * 24 * time.Hour
