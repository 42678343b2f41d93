package manage

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/raft"
)

// status answers AskStatus with the state of this node: its disk, its links and its replicas.
func (mg *Manager) status(request placement.StatusRequest) placement.NodeStatus {
	disk := mg.disk.State()
	s := placement.NodeStatus{
		Version:   mg.Built,
		Now:       mg.Config().Clock().UnixMilli(),
		DiskTotal: uint64(disk.Total),
		DiskFree:  uint64(disk.Free),
	}
	if mg.Certs != nil {
		leaf := mg.Certs.Leaf()
		ca := mg.Certs.CA()
		s.Certificates = []diagnose.Certificate{
			{Begins: leaf.NotBefore, Ends: leaf.NotAfter},
			{Begins: ca.NotBefore, Ends: ca.NotAfter, CA: true},
		}
		s.Reached = mg.reachedQuotas()
	}
	s.Reaches = []uint64{mg.Identity.Node}
	for _, l := range mg.peers.Links() {
		if l.Up {
			s.Reaches = append(s.Reaches, mg.NodeOf(l.To))
		}
		if l.Up && time.Since(l.Heard) < peer.HeardWithin {
			s.Hears = append(s.Hears, mg.NodeOf(l.To))
		}
	}
	s.Starting = mg.placer.CheckReplicas() != nil
	s.Stopping = mg.Draining.Load()
	s.DiskFloor = uint64(disk.Floor)
	s.DiskFull = disk.Full
	s.DiskSpare = uint64(mg.disk.Pool.Bytes())
	s.Decision = mg.placer.Decision()
	s.Damaged, s.MoreDamaged = mg.replicas.Damaged()
	s.Tiering = mg.replicas.Tiering.WhyUnmoved()
	s.Unread = mg.replicas.Tiering.WhyUnread(time.Now())
	for _, p := range mg.replicas.Partitions.All() {
		r := p.State()
		for _, m := range p.Raft.Group().Members() {
			if m.Server == mg.Self && m.Voter {
				r.Votes = true
			}
			if !m.Voter && p.Raft.IsLeader() {
				r.Learners = append(r.Learners, mg.NodeOf(m.Server))
			}
		}
		r.Doubt, r.Unheard = p.Raft.Group().Doubt()
		if r.Doubt && p.Joining.Load() { // the leader names its learners, but may not answer
			r.Votes = false
		}
		r.Undecided = p.Raft.Group().Undecided()
		r.Earlier = new(p.Traffic.EarlierHigh())
		s.Replicas = append(s.Replicas, r)
	}
	_, s.CatalogUnheard = mg.Catalog.Group().Doubt()
	s.Freeing = mg.placer.Freeing() // after the list of replicas
	if request.Activity {
		s.Activity = mg.activity(time.Now())
		mg.addTroubles(&s)
	}
	return s
}

// addTroubles adds the parts of a status that only findings need.
func (mg *Manager) addTroubles(s *placement.NodeStatus) {
	s.Failures = append(mg.Failures.Recent(), mg.Clients.ShortLived.Recent()...)
	s.HasAbout = true
	s.Budgets = mg.keyBudgets()
	s.KafkaGroups = mg.engine.Groups.Facts()
	s.Restarts = mg.disk.Restarts.Recent()
	s.NoInodes = mg.disk.NoInodes.Load()
	s.Traffic, s.Publishers = mg.trafficFacts()
	r := mg.peers.Monitor.Report()
	s.Beat = r.Beat
	s.Lateness = r.Lateness
	s.Pauses = r.Pauses
	s.RoundTrips = r.RoundTrips
	s.Hosts = mg.Clients.Hosts(diagnose.MostHosts)
	s.Load.Busiest = mg.Clients.Busiest(time.Now())
	s.Load.Open = int(mg.Connections.Load())
	s.Load.Limit = mg.Config().MaxConnections
	if s.Load.High() {
		s.Load.Holder, s.Load.Held = mg.Clients.MostConnected()
	}
	if mg.Certs != nil {
		s.Credentials = mg.guard.InUse()
		s.Issuers = mg.guard.Issuers.Status()
	}
}

// Cluster implements admin.Observer.
func (mg *Manager) Cluster(ctx context.Context) admin.ClusterInfo {
	state := mg.Catalog.State()
	info := admin.ClusterInfo{ID: mg.Identity.ClusterHex, Rebalancing: state.Rebalance}
	statuses := mg.placer.AskStatuses(ctx, state, placement.StatusRequest{Activity: true})
	ends := make(map[uint64]uint64) // how far any replica of a group reaches
	for _, s := range statuses {
		info.Decision = cmp.Or(info.Decision, s.Decision)
		for _, r := range s.Replicas {
			ends[r.Group] = max(ends[r.Group], r.High)
		}
	}
	placed := make(map[uint64]*catalog.Partition) // by group
	for _, st := range state.Streams {
		for i := range st.Partitions {
			placed[st.Partitions[i].Group] = &st.Partitions[i]
		}
	}
	leads := make(map[uint64]int) // by node
	for _, on := range placement.ReplicasOf(statuses) {
		leads[mg.leaderOf(on)]++
	}
	heard := make(map[raft.ServerID]time.Time)
	for _, l := range mg.peers.Links() {
		heard[l.To] = l.Heard
	}
	members := state.Nodes
	if len(members) == 0 { // a lone node does not announce itself
		members = map[uint64]*catalog.Node{
			mg.Identity.Node: {
				ID:          mg.Identity.Node,
				Incarnation: mg.Identity.Incarnation,
				Address:     mg.Address,
				Zone:        mg.Config().Zone,
			},
		}
	}
	for _, id := range slices.Sorted(maps.Keys(members)) {
		m := members[id]
		s, answered := statuses[id]
		one := admin.Member{
			ID:          id,
			Incarnation: m.Incarnation,
			Address:     mg.AddressOf(m.Server()),
			Role:        mg.roleOf(mg.Catalog.Group(), m.Server()),
			Reachable:   answered,
			Heard:       heard[m.Server()],
			Version:     s.Version,
			Partitions:  len(s.Replicas),
			DiskTotal:   s.DiskTotal,
			DiskFree:    s.DiskFree,
			Drained:     m.Drained,
			Removing:    m.Removing,
			Successor:   m.Successor,
			GivenUp:     state.GivenUp(id),
			Zone:        m.Zone,
			Slow:        state.Mark(id).Slow,
			External:    mg.ExternalOf(m.Server()),
			Probation:   m.Probation,
			Leads:       leads[id],
		}
		one.NewestFormat = m.Knows()
		if id == mg.Identity.Node {
			one.Heard = time.Now()
			one.NewestFormat = catalog.NewestFormat
		}
		for _, r := range s.Replicas {
			p := placed[r.Group]
			if p == nil || !slices.Contains(p.Nodes, id) || slices.Contains(p.Joining, id) {
				continue // the replica comes or goes
			}
			one.Lag += p.Span(r.End, ends[r.Group])
		}
		info.Nodes = append(info.Nodes, one)
	}
	info.Survey = mg.survey(ctx, state, statuses, info.Nodes)
	return info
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

// keyBudgets returns the budgets that stored keys and subjects fill.
func (mg *Manager) keyBudgets() []diagnose.Budget {
	m := mg.Memory
	return []diagnose.Budget{
		{Holds: "keys", Used: m.Keys.Used(), Limit: m.Keys.Limit()},
		{Holds: "subjects", Used: m.Subjects(), Limit: m.SubjectCeiling()},
	}
}

// reachedQuotas returns the limits that have held a client back at this node in the last minute.
func (mg *Manager) reachedQuotas() (all []diagnose.Reached) {
	for _, t := range mg.Usage.Tabs() {
		r := mg.Usage.Report(t, time.Now())
		for _, l := range r.Reached {
			all = append(all, diagnose.Reached{
				Who:   t.Who,
				Limit: l.String(),
				Most:  t.Terms().Limits[l],
				Rate:  l < auth.Connections,
				Now:   slices.Contains(r.Recent, l) || slices.Contains(r.Hungry, l),
			})
		}
	}
	return all
}
