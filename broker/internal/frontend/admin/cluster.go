package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ClusterInfo is the cluster as one node sees it.
type ClusterInfo struct {
	ID          string
	Nodes       []Member
	Rebalancing bool            // the cluster is spreading its replicas evenly
	Survey      diagnose.Survey // the input of the health checks
	Decision    *api.Decision   // of the autopilot; nil: not known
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
	Zone                string // empty: none
	External            string // the address for outside clients; empty: none
	Slow                bool   // the autopilot considers it slow, and lets other nodes lead
	Probation           health.Probation
	Role                string // in the catalog
	Drained, Removing   bool
	Successor           uint64 // takes the replicas of a node that leaves; 0: any node
	GivenUp             bool   // a recovery has declared it lost, and no new node has replaced it yet
	Reachable           bool
	Heard               time.Time // when this node last heard from it; zero: never
	Version             string    // empty: not known
	NewestFormat        int       // the newest data format that its build reads; 0: not known
	Partitions, Leads   int       // how many replicas it has, and how many of them lead
	Lag                 uint64    // records that its replicas lack, without those that are moving
	DiskTotal, DiskFree uint64    // bytes; 0: not known
}

// GetCluster implements adminv1.ClusterServiceServer.
func (s *Server) GetCluster(ctx context.Context, r *adminv1.GetClusterRequest) (*adminv1.GetClusterResponse, error) {
	var list lister
	if r.WithFindings {
		list = s.allConsumers
	}
	view := s.viewCluster(ctx, s.viewerOf(ctx), list)
	out := &adminv1.Cluster{
		Id:          view.info.ID,
		Quorum:      quorum(view.info.Nodes),
		Rebalancing: view.info.Rebalancing,
		Nodes:       view.state.Nodes,
	}
	out.DataFormat = dataFormat(s.state().Rollback())
	found := view.Why(diagnose.Target{}).Findings
	out.Problems, out.ProblemDetails = found.Problems()
	if r.WithFindings {
		out.Findings = found.Serious().Proto()
	}
	return &adminv1.GetClusterResponse{Cluster: out}, nil
}

// UpgradeCluster implements adminv1.UpgradeServiceServer.
func (s *Server) UpgradeCluster(
	ctx context.Context, r *adminv1.UpgradeClusterRequest,
) (*adminv1.UpgradeClusterResponse, error) {
	before, err := s.peers.Upgrade(ctx, r.ValidateOnly)
	if err != nil {
		return nil, err
	}
	return &adminv1.UpgradeClusterResponse{PreviousFormat: uint32(before), Format: catalog.NewestFormat}, nil
}

func dataFormat(r catalog.Rollback) *adminv1.DataFormat {
	out := &adminv1.DataFormat{Used: uint32(r.Used), Allowed: uint32(r.Allowed), MaxFormat: uint32(r.Max)}
	for _, to := range r.To {
		out.RollbackTo = append(out.RollbackTo, &adminv1.EarlierBuild{Name: to.Name, Format: uint32(to.Format)})
	}
	return out
}

// proto converts the member to its message in the admin API.
func (n *Member) proto() *adminv1.Member {
	m := &adminv1.Member{
		Id:              n.ID,
		Incarnation:     n.Incarnation,
		Address:         n.Address,
		Role:            n.Role,
		Reachable:       n.Reachable,
		Version:         n.Version,
		Partitions:      uint32(n.Partitions),
		Leads:           uint32(n.Leads),
		Lag:             n.Lag,
		Drained:         n.Drained,
		Removing:        n.Removing,
		Successor:       n.Successor,
		Zone:            n.Zone,
		Slow:            n.Slow,
		NewestFormat:    uint32(n.NewestFormat),
		ExternalAddress: n.External,
	}
	if p := n.Probation; p.Active() {
		m.Probation = &adminv1.Probation{Cause: string(p.Cause), Strikes: uint32(p.Strikes), Term: durationpb.New(p.Term())}
	}
	if !n.Heard.IsZero() {
		m.HeardTime = timestamppb.New(n.Heard)
	}
	if n.DiskTotal > 0 {
		m.Disk = &adminv1.Disk{TotalBytes: n.DiskTotal, FreeBytes: n.DiskFree}
	}
	return m
}

// quorum returns the size of a majority of the catalog's voters.
func quorum(nodes []Member) uint32 {
	voters := uint32(0)
	for i := range nodes {
		if nodes[i].Role != RoleLearner {
			voters++
		}
	}
	return voters/2 + 1
}

// TransferLeadership implements adminv1.ClusterServiceServer.
func (s *Server) TransferLeadership(
	ctx context.Context, r *adminv1.TransferLeadershipRequest,
) (*adminv1.TransferLeadershipResponse, error) {
	transfer := api.TransferRequest{Partitions: r.Partitions, From: r.From, To: r.To}
	state := s.state()
	for field, id := range map[string]uint64{"from": r.From, "to": r.To} {
		if id != 0 && len(state.Nodes) > 0 && state.Nodes[id] == nil {
			return nil, badField(field, "there is no node %d", id)
		}
	}
	switch {
	case r.Stream != "":
		transfer.Stream = state.Stream(r.Stream)
		if transfer.Stream == nil {
			return nil, missingStreamError(state, r.Stream, 0)
		}
	case len(r.Partitions) > 0:
		return nil, badField("stream", "is missing: partitions are numbered in a stream")
	case r.From == 0:
		return nil, badField("stream", "is missing: give it, or name in from the node that should lead nothing")
	}
	if r.From != 0 && r.From == r.To {
		return nil, badField("to", "node %d is the one in from", r.To)
	}
	if transfer.Stream != nil {
		if err := checkTransfer(&transfer); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	moved, err := s.placer.Transfer(ctx, transfer)
	if err != nil {
		return nil, err
	}
	s.recordEvent(ctx, transferEvent(&transfer, began))
	return &adminv1.TransferLeadershipResponse{Moved: uint32(moved)}, nil
}

// checkTransfer returns an error if a partition does not exist, or has no replica on the node that should lead it.
func checkTransfer(r *api.TransferRequest) error {
	for _, number := range r.Partitions {
		if int(number) >= len(r.Stream.Partitions) {
			return badField("partitions",
				"stream %s has no partition %d: it has %d, from 0 on", r.Stream.Name, number, len(r.Stream.Partitions))
		}
	}
	for i, p := range r.Stream.Partitions {
		selected := len(r.Partitions) == 0 || slices.Contains(r.Partitions, uint32(i))
		if r.To != 0 && selected && !slices.Contains(p.Nodes, r.To) {
			return badField("to",
				"node %d has no replica of partition %d of %s: nodes %v have one", r.To, i, r.Stream.Name, p.Nodes)
		}
	}
	return nil
}

// addReplicas adds the replicas to the partitions of a stream. It asks all nodes.
func (s *Server) addReplicas(ctx context.Context, st *catalog.Stream, to []*adminv1.Partition) {
	if len(to) == 0 {
		return
	}
	replicas := placement.ReplicasOf(s.placer.Statuses(ctx, s.state()))
	for i, p := range st.Partitions {
		statuses := replicas[p.Group]
		leader := s.env.NodeOf(statuses.Leader())
		high := statuses.High()
		for _, id := range p.Nodes {
			one := &adminv1.Replica{Node: id}
			to[i].Replicas = append(to[i].Replicas, one)
			r, answered := statuses[id]
			if !answered {
				continue
			}
			one.Reachable = true
			one.EndOffset = r.End
			one.Lag = p.Span(r.End, high)
			switch {
			case id == leader:
				one.Role = RoleLeader
			case r.Votes:
				one.Role = RoleVoter
			default:
				one.Role = RoleLearner
			}
		}
	}
}

// GetActivity implements adminv1.ClusterServiceServer. It leaves out the streams that the caller may not see.
func (s *Server) GetActivity(ctx context.Context, _ *adminv1.GetActivityRequest) (*adminv1.GetActivityResponse, error) {
	view := s.viewCluster(ctx, s.viewerOf(ctx), nil)
	return view.state.Activity, nil
}

// transferEvent returns the timeline event for a completed transfer of leadership.
func transferEvent(transfer *api.TransferRequest, began time.Time) timeline.Event {
	e := timeline.Event{Kind: timeline.LeadershipMoved, Time: began, Node: cmp.Or(transfer.From, transfer.To)}
	var parts []string
	if transfer.From != 0 {
		parts = append(parts, fmt.Sprint("from node ", transfer.From))
	}
	if transfer.To != 0 {
		parts = append(parts, fmt.Sprint("to node ", transfer.To))
	}
	e.Detail = strings.Join(parts, " ")
	if transfer.Stream != nil {
		e.Streams = []timeline.Stream{{ID: transfer.Stream.ID, Name: transfer.Stream.Name}}
	}
	return e
}
