package manage

import (
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/raft"
)

// survey turns the answers of the nodes into the facts from which package diagnose judges.
func (mg *Manager) survey(
	ctx context.Context, state *catalog.State, statuses map[uint64]placement.NodeStatus, members []admin.Member,
) diagnose.Survey {
	replicas := placement.ReplicasOf(statuses)
	s := diagnose.Survey{
		Asked:    mg.Identity.Node,
		Activity: mg.clusterActivity(state, statuses, replicas),
		Nodes:    make(map[uint64]diagnose.NodeFacts),
		Groups:   make(map[string][]diagnose.Group),
	}
	s.Joined, s.Listed = mg.engine.Gathered()
	s.Forecasts = lagForecasts(statuses)
	if j := mg.lastExamination.Load(); j != nil {
		s.Seen = j.seen
	}
	ports := mg.probePorts(ctx, members)
	mustLead := placement.MustLead(state, replicas)
	for i, m := range members {
		facts := diagnose.NodeFacts{Port: ports[i]}
		if status, answers := statuses[m.ID]; answers {
			facts = factsOf(&status)
		}
		facts.GivenUp = m.GivenUp
		facts.MustLead = mustLead[m.ID]
		if n := state.Nodes[m.ID]; n != nil {
			facts.DialError = mg.peers.DialError(n.Server())
			facts.Joined = time.UnixMilli(n.Joined)
			facts.Revoked = state.CurrentAccess().Revocation(n.Key) != nil
		}
		for _, a := range s.Activity.Nodes {
			if a.Node == m.ID && a.WriteAge.AsDuration() > native.WriteStall {
				facts.DiskHangs = true
			}
		}
		s.Nodes[m.ID] = facts
	}
	for _, st := range state.Living() {
		if now := mg.Catalog.State().Streams[st.ID]; now == nil || now.Deleted != 0 {
			continue // it was deleted while the nodes were asked, so they may have closed their replicas
		}
		groups := make([]diagnose.Group, len(st.Partitions))
		for i := range st.Partitions {
			p := &st.Partitions[i]
			groups[i] = mg.groupOf(state, p, replicas[p.Group])
			if a := statuses[groups[i].Leader].Activity; a != nil {
				groups[i].Records = a.Replicas[p.Group].Records
				groups[i].Published = a.Replicas[p.Group].Bytes
			}
			groups[i].Recovering = p.Generation > 0 && len(p.Nodes) == 1 && st.Replicas > 1
		}
		s.Groups[st.Name] = groups
	}
	return s
}

// repairs maps the states of a repair to those of package diagnose.
var repairs = map[replica.RepairState]diagnose.Repair{
	replica.RepairWaits: diagnose.RepairWaits,
	replica.RepairLost:  diagnose.RepairLost,
	replica.RepairNever: diagnose.RepairNever,
}

// factsOf converts a node's status to the facts that package diagnose takes.
func factsOf(s *placement.NodeStatus) diagnose.NodeFacts {
	facts := diagnose.NodeFacts{
		Reaches:        s.Reaches,
		Hears:          s.Hears,
		Starting:       s.Starting,
		Stopping:       s.Stopping,
		DiskFloor:      s.DiskFloor,
		Clock:          time.UnixMilli(s.Now),
		Certificates:   s.Certificates,
		Reached:        s.Reached,
		Failures:       s.Failures,
		Restarts:       s.Restarts,
		Credentials:    s.Credentials,
		Hosts:          s.Hosts,
		MoreDamaged:    s.MoreDamaged,
		Unmoved:        s.Tiering,
		Unread:         s.Unread,
		DiskSpare:      s.DiskSpare,
		Freeing:        s.Freeing,
		CatalogUnheard: nodesOf(s.CatalogUnheard),
		Stored:         make(map[uint64]int64, len(s.Replicas)),
	}
	facts.Load = s.Load
	facts.NoInodes = s.NoInodes
	facts.KafkaGroups = s.KafkaGroups
	facts.Budgets = s.Budgets
	facts.Beat = s.Beat
	facts.Lateness = s.Lateness
	facts.Pauses = s.Pauses
	facts.RoundTrips = s.RoundTrips
	facts.Traffic = s.Traffic
	facts.Publishers = s.Publishers
	facts.Issuers = s.Issuers
	facts.ForecastsLags = s.Activity != nil && s.Activity.ForecastsLags
	for _, r := range s.Replicas {
		facts.Stored[r.Group] = int64(r.Bytes)
	}
	for _, d := range s.Damaged {
		facts.Damaged = append(facts.Damaged, diagnose.Damage{
			Stream:    d.Stream,
			Partition: d.Partition,
			Start:     d.Start,
			End:       d.End,
			Repair:    repairs[d.State],
		})
	}
	return facts
}

// groupOf describes the Raft group of a partition, from the states that its replicas have reported.
func (mg *Manager) groupOf(state *catalog.State, p *catalog.Partition, replicas placement.GroupReplicas) diagnose.Group {
	furthest := furthestOf(replicas)
	g := diagnose.Group{
		ID:      p.Group,
		High:    furthest.High,
		Bytes:   furthest.Bytes + furthest.Moved,
		New:     true,
		Skipped: p.Skipped(),
		Leader:  mg.leaderOf(replicas),
	}
	elected := false
	for _, r := range replicas {
		elected = elected || r.Term > 1            // a group begins in term 1
		g.New = g.New && r.Term <= 2 && r.End == 0 // it has had at most one leader, and no record
		if r.Earlier != nil {
			g.Earlier = max(g.Earlier, *r.Earlier)
		}
	}
	for _, id := range p.Nodes {
		if r, open := replicas[id]; !state.GivenUp(id) {
			g.Replicas = append(g.Replicas, diagnose.Replica{
				Node:      id,
				Joining:   slices.Contains(p.Joining, id),
				Votes:     r.Votes,
				Blank:     open && !r.Votes && !r.Doubt && elected,
				End:       r.End,
				Doubt:     r.Doubt,
				Unheard:   nodesOf(r.Unheard),
				Undecided: r.Undecided,
			})
		}
	}
	if p.Recovery != nil {
		g.Survivor = p.Recovery.Node
	}
	for _, l := range p.Losses {
		if !l.Dismissed {
			g.Losses = append(g.Losses, diagnose.Loss{Start: l.Start, End: l.End, Cause: string(l.Cause), Partly: l.Partly})
		}
	}
	return g
}

// leaderOf returns the node that leads a group, or 0. One whose disk hangs does not know that it was deposed.
func (mg *Manager) leaderOf(replicas placement.GroupReplicas) (leader uint64) {
	var term uint64
	for id, r := range replicas {
		if mg.NodeOf(r.Leader) == id && r.Term >= term { // what others say may be out of date
			leader = id
			term = r.Term
		}
	}
	return leader
}

// nodesOf returns the numbers of the nodes of servers, also of those that were replaced.
func nodesOf(servers []raft.ServerID) (nodes []uint64) {
	for _, server := range servers {
		nodes = append(nodes, env.NumberIn(server))
	}
	return nodes
}

// portProbeTime is how long the machine of a node may take to accept or refuse a connection.
const portProbeTime = 500 * time.Millisecond

// probePorts connects to the members that do not answer. That tells a node that has ended from one that hangs, and both
// from one that is cut off.
func (mg *Manager) probePorts(ctx context.Context, members []admin.Member) []diagnose.Port {
	ports := make([]diagnose.Port, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		if m.Reachable || m.GivenUp {
			continue
		}
		all.Go(func() {
			c, err := mg.Host.Dial(ctx, m.Address, portProbeTime)
			if err == nil {
				ports[i] = diagnose.PortAccepts
				_ = c.Close()
			} else if errors.Is(err, syscall.ECONNREFUSED) {
				ports[i] = diagnose.PortRefuses
			}
		})
	}
	all.Wait()
	return ports
}
