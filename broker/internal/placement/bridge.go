package placement

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
)

// If only the link between two nodes is broken, each still reaches a majority, so Raft elects no new leader. But
// neither node gets the records of the groups that the other leads. A third node that reaches both is a "bridge", and
// the two hand their leaderships to it. They do so even if the bridge is unhealthy, because late records are better
// than none.

// bridges holds, for each server that this node does not reach, the servers that do.
type bridges map[raft.ServerID][]raft.ServerID

// reachability holds, for each server that has answered, the servers that it reaches.
type reachability map[raft.ServerID][]raft.ServerID

// serversReaching returns the servers that reach a server.
func (r reachability) serversReaching(server raft.ServerID) (from []raft.ServerID) {
	for other, reached := range r {
		if slices.Contains(reached, server) {
			from = append(from, other)
		}
	}
	return from
}

// KeepBridged gives this node's leaderships to bridges, until the node stops.
func (pl *Placer) KeepBridged() {
	var due map[raft.ServerID]time.Time // for each unreachable server, the time from which a bridge to it is used
	for range pl.Every(peer.WatchEvery) {
		links := pl.peers.Links()
		found := make(bridges)
		nextDue := make(map[raft.ServerID]time.Time)
		reach := sync.OnceValue(pl.askLinks) // asks the other nodes at most once for each check, and only if needed
		for _, l := range links {
			if l.Up {
				continue
			}
			useFrom, known := due[l.To]
			// A link that was refused, or has never worked, gets time to connect.
			mayBeStarting := !known && (l.Refused || l.Heard.IsZero())
			switch {
			case len(reach().serversReaching(l.To)) == 0, mayBeStarting: // no bridge, or not yet
				nextDue[l.To] = time.Now().Add(peer.LinkTime)
			case known && time.Now().After(useFrom):
				// The link is still down, and another node reaches the server: that node is a bridge.
				nextDue[l.To] = useFrom
				found[l.To] = reach().serversReaching(l.To)
			default:
				// Either the wait is not over, or the link has just broken. In that case useFrom is zero, so the bridge
				// is used at the next check, unless the link is back by then.
				nextDue[l.To] = useFrom
			}
		}
		due = nextDue
		pl.bridges.Store(&found)
		// An unfit node hands its leaderships over, and must know whom the possible successors reach; see fitnessIn.
		var others reachability
		if !pl.fitToLead(pl.Catalog.State(), pl.Identity.Node) {
			others = reach()
		}
		if before := pl.othersReach.Swap(&others); !maps.EqualFunc(*before, others, slices.Equal) {
			pl.Wake()
		}
		if len(found) > 0 {
			pl.handToBridges()
		}
	}
}

// askLinks asks each node to which this one has a link which nodes it reaches.
func (pl *Placer) askLinks() reachability {
	ctx, cancel := context.WithTimeout(pl.Ctx, peer.HeardWithin)
	defer cancel()
	all := make(reachability)
	for r := range peer.AskAll[[]raft.ServerID](ctx, pl.peers, pl.peers.LinkedServers(), peer.AskReached, nil) {
		if r.Err == nil {
			all[r.From] = r.Reply
		}
	}
	return all
}

// bridgeFor returns a voter that should lead the group instead of this node, because it reaches a member that this node
// does not. It returns "" if there is none.
func (pl *Placer) bridgeFor(g *raft.Group) raft.ServerID {
	found := pl.bridges.Load()
	if found == nil || len(*found) == 0 {
		return ""
	}
	members := g.Members()
	for _, unreached := range members {
		for _, m := range members {
			if m.Voter && slices.Contains((*found)[unreached.Server], m.Server) && pl.wouldKeep(m.Server, g) {
				return m.Server
			}
		}
	}
	return ""
}

// needsBridge is the fitness of a node that does not reach all members of a group. A higher fitness value is worse. A
// bridge keeps the leadership unless its own fitness is worse than this.
const needsBridge = health.Losing

// fitnessIn returns how well another server would lead a group with these members.
func (pl *Placer) fitnessIn(state *catalog.State, server raft.ServerID, members []raft.Member) health.Fitness {
	f := pl.peers.Monitor.Fitness(state, pl.NodeOf(server))
	others := *pl.othersReach.Load()
	reached, known := others[server]
	// A member that has not answered this node may be down. Not reaching such a member does not count against a server.
	unreached := func(m raft.Member) bool {
		_, answers := others[m.Server]
		return answers && m.Server != server && !slices.Contains(reached, m.Server)
	}
	if known && slices.ContainsFunc(members, unreached) {
		return max(f, needsBridge)
	}
	return f
}

// wouldKeep reports whether a bridge would keep the leadership of a group. It does not if it may not lead, or if its
// replica moves away.
func (pl *Placer) wouldKeep(server raft.ServerID, g *raft.Group) bool {
	state := pl.Catalog.State()
	node := pl.MemberOf(server)
	if node == nil || pl.peers.Monitor.Fitness(state, node.ID) > needsBridge {
		return false
	}
	p := pl.replicas.Partitions.Group(g.ID())
	if p == nil { // the catalog
		return true
	}
	at := p.PlaceIn(state)
	return at != nil && slices.Contains(at.Wanted(), node.ID)
}

// handToBridges hands over the leadership of each group that has a bridge. The node asks for it again when it reaches
// all members.
func (pl *Placer) handToBridges() {
	ctx, cancel := context.WithTimeout(pl.Ctx, replica.TransferTime)
	defer cancel()
	var all errgroup.Group
	all.SetLimit(replica.StopParallel)
	for _, g := range pl.replicas.Groups() {
		if to := pl.bridgeFor(g); to != "" && g.IsLeader() {
			all.Go(func() error {
				err := g.Transfer(ctx, to)
				pl.Log.Info("this node does not reach a replica, and lets a node lead that does",
					zap.Uint64("group", g.ID()), zap.String("node", string(to)), zap.Error(err))
				return nil
			})
		}
	}
	_ = all.Wait()
}
