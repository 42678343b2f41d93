package placement

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/traffic"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
)

// NodeStatus is what a node tells the other nodes about itself.
type NodeStatus struct {
	Version   string          `json:"version"`
	Now       int64           `json:"now"` // its clock, Unix ms
	DiskTotal uint64          `json:"disk_total"`
	DiskFree  uint64          `json:"disk_free"`
	Replicas  []replica.State `json:"replicas"`

	Damaged     []replica.DamagedRecords `json:"damaged,omitempty"`
	MoreDamaged int                      `json:"more_damaged,omitempty"` // ranges that Damaged leaves out

	Tiering string `json:"tiering,omitempty"` // why old records do not move to the object store; empty: they do
	Unread  string `json:"unread,omitempty"`  // why readers wait for the object store; empty: none does

	// These are copied to the fields of diagnose.NodeFacts, which describes them.
	Reaches      []uint64               `json:"reaches,omitempty"`
	Hears        []uint64               `json:"hears,omitempty"`
	Starting     bool                   `json:"starting,omitempty"`
	Stopping     bool                   `json:"stopping,omitempty"`
	DiskFloor    uint64                 `json:"disk_floor,omitempty"`
	Certificates []diagnose.Certificate `json:"certificates,omitempty"`
	Reached      []diagnose.Reached     `json:"reached,omitempty"`
	Failures     []diagnose.Failure     `json:"failures,omitempty"`
	Restarts     []diagnose.Restart     `json:"restarts,omitempty"`
	Hosts        []netip.Addr           `json:"hosts,omitempty"`
	Credentials  []diagnose.Credential  `json:"credentials,omitempty"`
	Issuers      []diagnose.Issuer      `json:"issuers,omitempty"`
	DiskSpare    uint64                 `json:"disk_spare,omitempty"`
	Freeing      bool                   `json:"freeing,omitempty"`

	// HasAbout is true if there are Failures. Without it, a node of 0.3.0 guesses what they concern.
	HasAbout bool `json:"has_about,omitempty"`
	DiskFull bool `json:"disk_full,omitempty"` // the node refuses publishes

	CatalogUnheard []raft.ServerID `json:"catalog_unheard,omitempty"` // see raft.Group.Doubt

	Decision *api.Decision `json:"decision,omitempty"` // of the autopilot; only from the catalog's leader

	Activity *NodeActivity `json:"activity,omitempty"` // only on request

	// These come with Activity.
	Load        diagnose.ConnectionLoad     `json:"load,omitzero"`
	KafkaGroups []diagnose.KafkaGroup       `json:"kafka_groups,omitempty"`
	Budgets     []diagnose.Budget           `json:"budgets,omitempty"`
	NoInodes    bool                        `json:"no_inodes,omitempty"`
	Beat        health.Beat                 `json:"beat,omitzero"`
	Lateness    time.Duration               `json:"lateness,omitempty"`
	Pauses      health.Pauses               `json:"pauses,omitzero"`
	RoundTrips  map[uint64]health.RoundTrip `json:"round_trips,omitempty"`
	Traffic     map[string]diagnose.Traffic `json:"traffic,omitempty"`
	Publishers  []diagnose.Publisher        `json:"publishers,omitempty"`
}

// StatusRequest asks a node for its status.
type StatusRequest struct {
	Activity bool `json:"activity,omitempty"`
}

// Statuses asks every node for its status. Nodes that do not answer in time are left out.
func (pl *Placer) Statuses(ctx context.Context, state *catalog.State) map[uint64]NodeStatus {
	return pl.AskStatuses(ctx, state, StatusRequest{})
}

// AskStatuses does what Statuses does, with the given request.
func (pl *Placer) AskStatuses(ctx context.Context, state *catalog.State, request StatusRequest) map[uint64]NodeStatus {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	found := make(map[uint64]NodeStatus)
	for r := range peer.AskAll[NodeStatus](ctx, pl.peers, pl.peers.Everyone(state), peer.AskStatus, request) {
		if r.Err == nil && r.Node != 0 {
			found[r.Node] = r.Reply
		}
	}
	return found
}

// NodeActivity is what a node tells the other nodes about its present work.
type NodeActivity struct {
	Node     []byte                   `json:"node"`     // an adminv1.NodeActivity
	Replicas map[uint64]traffic.Rates `json:"replicas"` // by group; replicas without any traffic are missing

	ForecastsLags bool   `json:"forecasts_lags,omitempty"` // it can forecast consumers as a whole
	Lags          []byte `json:"lags,omitempty"`           // adminv1.Forecast with only those consumers
}

// GroupReplicas is the state of a partition's replicas, by node. Nodes that do not answer are missing.
type GroupReplicas map[uint64]replica.State

// ReplicasOf returns the replicas in statuses, by group.
func ReplicasOf(statuses map[uint64]NodeStatus) map[uint64]GroupReplicas {
	byGroup := make(map[uint64]GroupReplicas)
	for node, s := range statuses {
		for _, r := range s.Replicas {
			if byGroup[r.Group] == nil {
				byGroup[r.Group] = make(GroupReplicas)
			}
			byGroup[r.Group][node] = r
		}
	}
	// A replica that moves back to a node finds itself as a voter in the old part of the log. Until it has caught up,
	// only the leader knows that it is a learner.
	for _, byNode := range byGroup {
		for _, leader := range byNode {
			for _, node := range leader.Learners {
				if r, answers := byNode[node]; answers && r.Term <= leader.Term {
					r.Votes = false
					byNode[node] = r
				}
			}
		}
	}
	return byGroup
}

// Leader returns the leader of the newest term that a replica knows; "" if none knows one.
func (g GroupReplicas) Leader() (leader raft.ServerID) {
	term := uint64(0)
	for _, r := range g {
		if r.Leader != "" && r.Term >= term {
			leader = r.Leader
			term = r.Term
		}
	}
	return leader
}

// High returns the highest high watermark.
func (g GroupReplicas) High() (high uint64) {
	for _, r := range g {
		high = max(high, r.High)
	}
	return high
}

// copied reports whether a node has a complete replica of p.
func (g GroupReplicas) copied(p *catalog.Partition, node uint64) bool {
	if g[node].Votes {
		return true
	}
	return slices.Contains(p.Nodes, node) && !slices.Contains(p.Joining, node)
}

// progress returns the size of a new replica in bytes, and how many of them the node has.
func (g GroupReplicas) progress(p *catalog.Partition, node uint64) (size, copied uint64) {
	var first, end uint64 // of the largest replica
	for _, r := range g {
		if r.Votes && r.Bytes >= size {
			size = r.Bytes
			first = r.Start
			end = r.End
		}
	}
	if r := g[node]; r.End > first && end > first { // by records, because the files of two replicas differ in size
		share := min(1, float64(p.Span(first, r.End))/float64(max(p.Span(first, end), 1)))
		copied = uint64(float64(size) * share)
	}
	return size, copied
}
