package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Cluster answers questions about all nodes. Its methods are safe for concurrent use. Every node gives the same answers, as far as the
// others reply before ctx ends.
type Cluster interface {
	// Cluster describes every node, also those that do not answer.
	Cluster(ctx context.Context) (ClusterInfo, error)
	// Transfer moves leaderships and returns how many it has moved. If a requested one has not moved, it returns an error as well.
	Transfer(ctx context.Context, r TransferRequest) (moved int, err error)
	// Replicas describes the replicas of each partition of st, in the order of Partition.Nodes.
	Replicas(ctx context.Context, st *cluster.Stream) [][]Replica
	Mover
}

// ClusterInfo is the cluster as one node sees it.
type ClusterInfo struct {
	ID          string
	Nodes       []Member
	Rebalancing bool            // the cluster is spreading its replicas evenly
	Leaderless  map[uint64]bool // the groups of partitions that no node leads, as far as the nodes answer
	Problems    []string        // those that the fields of Nodes do not show, such as a lost log; one or two sentences each, with the remedy
}

// The role of a replica in its group.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner"
)

// Member is one node of a cluster.
type Member struct {
	ID, Incarnation     uint64
	Address             string
	Role                string // in the catalog
	Drained, Removing   bool
	Successor           uint64 // takes the replicas of a node that leaves; 0: any node
	GivenUp             bool   // by a recovery; no new node has replaced it yet
	Reachable           bool
	Heard               time.Time // zero: never
	Version             string    // empty: not known
	Partitions, Leads   int
	Votes               int    // partitions whose replica on this node votes: a new replica does not before it has caught up
	Lag                 uint64 // records that its replicas lack, without those that are moving
	DiskTotal, DiskFree uint64 // bytes; 0: not known
}

// Replica is one node's copy of a partition.
type Replica struct {
	Node      uint64
	Role      string // empty: not known, and the fields below are zero
	Reachable bool   // the leader hears from it
	End       uint64 // the first offset that it lacks
	Lag       uint64 // records that the leader has and it lacks
}

// TransferRequest says which leaderships should move.
type TransferRequest struct {
	Stream     *cluster.Stream // nil: every stream, and the catalog
	Partitions []uint32        // of Stream; empty: all
	From       uint64          // only leaderships of this node; 0: of any node
	To         uint64          // 0: the replica with the most records
}

func (s *Server) cluster() (Cluster, error) {
	if s.cfg.Cluster == nil {
		return nil, &failure{explain.NoCluster, "NO_CLUSTER", codes.FailedPrecondition, "", "this node cannot tell about a cluster"}
	}
	return s.cfg.Cluster, nil
}

// GetCluster implements adminv1.ClusterServiceServer.
func (s *Server) GetCluster(ctx context.Context, _ *adminv1.GetClusterRequest) (*adminv1.GetClusterResponse, error) {
	from, err := s.cluster()
	if err != nil {
		return nil, err
	}
	info, err := from.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(info.Nodes, func(a, b Member) int { return int(a.ID) - int(b.ID) })
	sees := s.sees(ctx)
	streams := slices.DeleteFunc(slices.Clone(s.cfg.Node.State().Living()), func(st *cluster.Stream) bool { return !sees(st) })
	out := &adminv1.Cluster{Id: info.ID, Quorum: uint32(quorum(info.Nodes)), ProblemDetails: problems(&info, streams, time.Now()), Rebalancing: info.Rebalancing}
	out.Problems = problemTexts(out.ProblemDetails)
	for i := range info.Nodes {
		n := &info.Nodes[i]
		m := &adminv1.Member{Id: n.ID, Incarnation: n.Incarnation, Address: n.Address, Role: n.Role, Reachable: n.Reachable, Version: n.Version,
			Partitions: uint32(n.Partitions), Leads: uint32(n.Leads), Lag: n.Lag, Drained: n.Drained, Removing: n.Removing, Successor: n.Successor}
		if !n.Heard.IsZero() {
			m.HeardTime = timestamppb.New(n.Heard)
		}
		if n.DiskTotal > 0 {
			m.Disk = &adminv1.Disk{TotalBytes: n.DiskTotal, FreeBytes: n.DiskFree}
		}
		out.Nodes = append(out.Nodes, m)
	}
	return &adminv1.GetClusterResponse{Cluster: out}, nil
}

// voters counts the nodes that vote in the catalog, and those of them that are reachable.
func voters(nodes []Member) (all, up int) {
	for i := range nodes {
		if nodes[i].Role != RoleLearner {
			all++
			if nodes[i].Reachable {
				up++
			}
		}
	}
	return all, up
}

func quorum(nodes []Member) int {
	all, _ := voters(nodes)
	return all/2 + 1
}

// complete returns the nodes with a complete replica of a partition: all but those that a move has added.
func complete(p *cluster.Partition) []uint64 {
	return slices.DeleteFunc(slices.Clone(p.Nodes), func(n uint64) bool { return slices.Contains(p.Joining, n) })
}

// having names the streams with such a partition; "" if there are none.
func having(streams []*cluster.Stream, such func(cluster.Partition) bool) string {
	var names []string
	for _, st := range streams {
		if slices.ContainsFunc(st.Partitions, such) {
			names = append(names, st.Name)
		}
	}
	if n := len(names); n > 5 {
		return strings.Join(names[:5], ", ") + fmt.Sprintf(" and %d more", n-5)
	}
	return strings.Join(names, ", ")
}

// muchLag is more records than are on their way while a node keeps up.
const muchLag = 100_000

// problems says what is wrong, the worst first.
func problems(info *ClusterInfo, streams []*cluster.Stream, now time.Time) (found []*adminv1.Problem) {
	add := func(kind string, node uint64, format string, args ...any) {
		found = append(found, &adminv1.Problem{Kind: kind, Node: node, Text: fmt.Sprintf(format, args...)})
	}
	all, up := voters(info.Nodes)
	if need := all/2 + 1; up < need {
		add("no-quorum", 0, "Streams cannot be created, changed or deleted: %d of %d nodes that vote answer, and %d must. Start the nodes that do not answer. "+
			"If their disks are lost for good, `tidewire cluster recover` lets the cluster go on from one node.", up, all, need)
	}
	down := map[uint64]bool{}
	var givenUp []uint64
	for i := range info.Nodes {
		n := &info.Nodes[i]
		if down[n.ID] = !n.Reachable; n.GivenUp {
			givenUp = append(givenUp, n.ID)
		}
	}
	stopped := func(p cluster.Partition) bool {
		up, held := 0, slices.DeleteFunc(complete(&p), func(n uint64) bool { return slices.Contains(givenUp, n) })
		for _, n := range held {
			if !down[n] {
				up++
			}
		}
		return up < len(held)/2+1
	}
	if names := having(streams, stopped); names != "" {
		add("streams-stopped", 0, "Some partitions take no publishes, since most of their replicas do not answer. Streams: %s. Start the nodes that do not answer.", names)
	}
	if names := having(streams, func(p cluster.Partition) bool { return info.Leaderless[p.Group] && !stopped(p) }); names != "" {
		add("streams-electing", 0, "Some partitions have no leader yet, so publishes and reads wait. Streams: %s. Their replicas elect one by themselves, usually within seconds.", names)
	}
	for i := range info.Nodes {
		n := &info.Nodes[i]
		if n.Reachable {
			continue
		}
		heard := "has not answered yet"
		if !n.Heard.IsZero() {
			heard = fmt.Sprintf("has not answered for %v", now.Sub(n.Heard).Round(time.Second))
		}
		todo := fmt.Sprintf("Start it again; if its disk is lost, start a new one with --replace %d.", n.ID)
		switch {
		case up < all/2+1: // without a majority, no node can be replaced or removed
			todo = "Start it again."
		case n.Removing:
			todo = "It is leaving the cluster, so its replicas are copied from other nodes."
		case n.GivenUp:
			heard = "was given up when the cluster was recovered"
			todo = fmt.Sprintf("Start a new one with an empty directory and --replace %d, or remove it. Until then, its partitions get no new copies.", n.ID)
		case n.Drained:
			todo = "It is drained: start it again after the maintenance, and then run `tidewire cluster undrain " + strconv.FormatUint(n.ID, 10) + "`."
		}
		add("node-down", n.ID, "Node %d at %s %s. %s", n.ID, n.Address, heard, todo)
	}
	held := map[uint64]int{} // how many partitions each node should have
	for _, st := range streams {
		for _, p := range st.Partitions {
			for _, n := range complete(&p) {
				held[n]++
			}
		}
	}
	for i := range info.Nodes {
		n := &info.Nodes[i]
		lacks := ""
		switch missing := held[n.ID] - n.Votes; {
		case !n.Reachable:
		case missing > 0:
			lacks = fmt.Sprintf("copies %d of its %d partitions", missing, held[n.ID])
		case n.Lag >= muchLag:
			lacks = fmt.Sprintf("lacks %d records", n.Lag)
		}
		if lacks != "" {
			add("node-behind", n.ID, "Node %d still %s, and catches up by itself. Do not stop another node until it has.", n.ID, lacks)
		}
	}
	if will := min(len(info.Nodes)-1+len(info.Nodes)%2, 5); all < will && len(givenUp) == 0 {
		add("few-voters", 0, "Only %d of the %d nodes that will vote on streams do so yet; the others catch up by themselves. Do not stop a node until they have.", all, will)
	}
	if len(info.Nodes) == 2 {
		add("two-nodes", 0, "The cluster has two nodes, and needs both to take publishes. Add a third, so that any one may fail.")
	}
	for _, text := range info.Problems {
		add("other", 0, "%s", text)
	}
	return found
}

func problemTexts(problems []*adminv1.Problem) (texts []string) {
	for _, p := range problems {
		texts = append(texts, p.Text)
	}
	return texts
}

// TransferLeadership implements adminv1.ClusterServiceServer.
func (s *Server) TransferLeadership(ctx context.Context, r *adminv1.TransferLeadershipRequest) (*adminv1.TransferLeadershipResponse, error) {
	to, err := s.cluster()
	if err != nil {
		return nil, err
	}
	ask := TransferRequest{Partitions: r.Partitions, From: r.From, To: r.To}
	state := s.cfg.Node.State()
	for field, id := range map[string]uint64{"from": r.From, "to": r.To} {
		if id != 0 && len(state.Nodes) > 0 && state.Nodes[id] == nil {
			return nil, badField(field, "there is no node %d", id)
		}
	}
	switch {
	case r.Stream != "":
		if ask.Stream = state.Stream(r.Stream); ask.Stream == nil {
			return nil, missing(state, r.Stream, 0)
		}
	case len(r.Partitions) > 0:
		return nil, badField("stream", "is missing: partitions are numbered in a stream")
	case r.From == 0:
		return nil, badField("stream", "is missing: give it, or name in from the node that should lead nothing")
	}
	if r.From != 0 && r.From == r.To {
		return nil, badField("to", "node %d is the one in from", r.To)
	}
	if ask.Stream != nil {
		if err := movable(&ask); err != nil {
			return nil, err
		}
	}
	moved, err := to.Transfer(ctx, ask)
	if err != nil {
		return nil, err
	}
	return &adminv1.TransferLeadershipResponse{Moved: uint32(moved)}, nil
}

// movable returns an error if a partition does not exist, or has no replica on the node that should lead it.
func movable(r *TransferRequest) error {
	for _, number := range r.Partitions {
		if int(number) >= len(r.Stream.Partitions) {
			return badField("partitions", "stream %s has no partition %d: it has %d, from 0 on", r.Stream.Name, number, len(r.Stream.Partitions))
		}
	}
	for i, p := range r.Stream.Partitions {
		if r.To != 0 && (len(r.Partitions) == 0 || slices.Contains(r.Partitions, uint32(i))) && !slices.Contains(p.Nodes, r.To) {
			return badField("to", "node %d has no replica of partition %d of %s: nodes %v have one", r.To, i, r.Stream.Name, p.Nodes)
		}
	}
	return nil
}

// addReplicas adds the replicas to the partitions of a stream.
func (s *Server) addReplicas(ctx context.Context, st *cluster.Stream, to []*adminv1.Partition) {
	if s.cfg.Cluster == nil || len(to) == 0 {
		return
	}
	for i, replicas := range s.cfg.Cluster.Replicas(ctx, st) {
		for _, r := range replicas {
			to[i].Replicas = append(to[i].Replicas, &adminv1.Replica{Node: r.Node, Role: r.Role, Reachable: r.Reachable, EndOffset: r.End, Lag: r.Lag})
		}
	}
}
