// Package diagnose explains the state of a cluster. It turns a Snapshot into findings, each with its cause, its level
// and what helps.
//
// Every node runs it, for the admin API and for its metrics. So tidewire why, top, cluster status, cluster can-stop,
// the console and the alerts all say the same. The package does no I/O: the same snapshot always gives the same
// findings. The limits by which it judges are the constants at the top of its files, and testdata has a script for each
// trouble.
package diagnose

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose/catchup"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Snapshot is the state of a cluster at one moment, as one node sees it.
type Snapshot struct {
	Now       time.Time // by the clock of the node that was asked
	Asked     uint64    // that node
	Nodes     []*Node
	Streams   []*Stream
	Hidden    []*Stream // the user may not see them; only CanStop takes them into account
	Deleted   []*adminv1.Stream
	Consumers []*adminv1.Consumer
	Forecasts catchup.Forecasts // of the consumers
	Named     map[string]*Stream
	Autopilot *adminv1.GetAutopilotResponse // may be nil

	Joined, Listed int    // how many nodes have joined so far, and how many cluster.nodes lists
	FormatWaits    string // what keeps the newest data format from beginning; "" if nothing does
	Unanswered     bool   // some partitions did not answer, so consumers may be missing
	Seen           Seen   // since when the asked node has seen each finding

	hasOutage  *bool                        // the result of outage; nil: not known yet
	byConsumer map[string]*consumerFailures // the result of failuresByConsumer; nil: not known yet

	Unwatched map[string]bool // the idle Kafka groups that get no findings of their own, because there are many
	Withheld  map[uint64]bool // the streams with consumers that the user may not see

	Unmirrored []Unmirrored // ordered by name
}

// Node is a member of the cluster, with what it does at present.
type Node struct {
	*adminv1.Member
	Activity *adminv1.NodeActivity // nil: the node does not answer
	NodeFacts
}

// NodeFacts is what an examination needs to know about a node, besides what the admin API shows.
type NodeFacts struct {
	Port      Port   // how the port of a node that does not answer reacts
	DialError string // why the asked node cannot connect to it, if the network is not the cause
	GivenUp   bool   // a recovery has abandoned the node, and no new node has replaced it yet
	Revoked   bool   // the last certificate that the node reported to the cluster is revoked

	Joined time.Time // when it joined the cluster

	ForecastsLags bool // it can forecast the lag of consumers

	Reaches      []uint64 // the nodes to which it has a connection, and itself; nil: not known
	Hears        []uint64 // the nodes from which it has heard just now
	Starting     bool     // it has not caught up since its start
	Stopping     bool
	DiskHangs    bool
	DiskFloor    uint64    // the bytes that it keeps free (storage.min-free)
	Clock        time.Time // zero: not known
	Certificates []Certificate
	Reached      []Reached // the quotas that clients have reached
	Failures     []Failure
	Restarts     []Restart    // the newest first
	Hosts        []netip.Addr // of its clients, at most MostHosts
	Credentials  []Credential
	Issuers      []Issuer
	KafkaGroups  []KafkaGroup // only the coordinator has them
	Damaged      []Damage
	MoreDamaged  int    // ranges that Damaged leaves out
	Unmoved      string // the error that keeps it from moving old records to object storage, or ""
	Unread       string // the error that keeps it from reading from object storage, or ""
	MustLead     []MustLead

	Load     ConnectionLoad
	Budgets  []Budget
	NoInodes bool

	// These are fields of health.Report.
	Beat       health.Beat
	Lateness   time.Duration
	Pauses     health.Pauses
	RoundTrips map[uint64]health.RoundTrip // by the other node

	CatalogUnheard []uint64 // Replica.Unheard of its replica of the catalog

	DiskSpare uint64           // bytes of spare segments, which it can free at once
	Freeing   bool             // it has just removed a replica, and the free space may not show that yet
	Stored    map[uint64]int64 // bytes of its replicas, by group

	Traffic    map[string]Traffic // by the name of the stream
	Publishers []Publisher        // of streams with unusual traffic; only for a user who may see clients
}

// Port is what happens when the node that was asked connects to another one.
type Port uint8

// The states of a port.
const (
	PortUnreachable Port = iota // nothing comes back, or the name does not resolve
	PortRefuses                 // the machine runs, and no process listens
	PortAccepts
)

// Certificate is the period of validity of a certificate.
type Certificate struct {
	Begins time.Time `json:"begins"` // zero: not known
	Ends   time.Time `json:"ends"`
	CA     bool      `json:"ca,omitempty"`
}

// Damage is a range of records that fail their checksums.
type Damage struct {
	Stream     string
	Partition  int
	Start, End uint64
	Repair     Repair
}

// Repair is what becomes of damaged records.
type Repair uint8

// The states of a repair.
const (
	RepairRuns  Repair = iota
	RepairWaits        // no replica with a good copy has answered
	RepairLost         // no replica has a good copy
	RepairNever        // the stream is compacted, and the node cannot tell which records the segment had
)

// MustLead is a partition that a drained node cannot pass on.
type MustLead struct {
	Stream    string
	Partition int
	Reason    string
}

// Stream is a stream, with its traffic and its consumers.
type Stream struct {
	*adminv1.Stream
	Activity  *adminv1.StreamActivity
	Groups    []Group // by the number of the partition
	Consumers []*adminv1.Consumer
}

// Group is the replicas of a partition, or the voters of the catalog.
type Group struct {
	ID       uint64 // of the Raft group
	Leader   uint64 // the node that says that it leads; 0: none
	New      bool   // it has no records, and at most one election so far
	Replicas []Replica
	High     uint64  // the high watermark
	Earlier  uint64  // the high watermark of some seconds ago
	Records  float64 // published in a second
	Bytes    uint64  // size of its records, also of those in the object store

	Published  float64 // bytes in a second
	Losses     []Loss
	Skipped    offsets.Skipped // the offsets that recoveries have skipped, including dismissed losses
	Recovering bool            // the other replicas are not back after a recovery
	Survivor   uint64          // the node that has to end a recovery; 0 if none is under way
}

// Replica is one node's copy of a partition. Votes and End are zero if the node does not answer, or has not opened it.
type Replica struct {
	Node    uint64
	Joining bool // a move has added it
	Votes   bool
	Blank   bool   // it is open and does not vote, in a group that has had a leader. Only a leader can make it a voter
	End     uint64 // the first offset that it lacks

	Doubt     bool     // it may lack entries that it has acknowledged
	Unheard   []uint64 // the nodes for whose answer it waits because of that
	Undecided bool     // all have answered, and it still cannot tell what its corrupt entries were
}

// NewSnapshot joins the parts of a state. It leaves out a stream that was created or deleted between them.
func NewSnapshot(state *adminv1.ClusterState) *Snapshot {
	s := &Snapshot{Now: state.Activity.GetTime().AsTime(), Consumers: state.Consumers, Named: make(map[string]*Stream)}
	for _, m := range state.Nodes {
		n := &Node{Member: m}
		for _, a := range state.Activity.GetNodes() {
			if a.Node == m.Id {
				n.Activity = a
			}
		}
		s.Nodes = append(s.Nodes, n)
	}
	active := make(map[string]*adminv1.StreamActivity)
	for _, a := range state.Activity.GetStreams() {
		active[a.Name] = a
	}
	for _, st := range state.Streams {
		if st.DeleteTime != nil {
			s.Deleted = append(s.Deleted, st)
		} else if a := active[st.Name]; a != nil {
			s.Named[st.Name] = &Stream{Stream: st, Activity: a}
			s.Streams = append(s.Streams, s.Named[st.Name])
		}
	}
	for _, c := range s.Consumers {
		for _, st := range s.StreamsOf(c) {
			st.Consumers = append(st.Consumers, c)
		}
	}
	return s
}

// Survey is what a node has learned from all nodes, besides the list of them.
type Survey struct {
	Asked          uint64
	Activity       *adminv1.GetActivityResponse // without the partitions that are stopped or electing
	Nodes          map[uint64]NodeFacts
	Groups         map[string][]Group // by the name of the stream
	Joined, Listed int
	Seen           Seen
	Forecasts      catchup.Forecasts
}

// Add completes a snapshot with the survey from which its activity comes. It also fills in Stopped and Electing in the
// activity of each stream.
func (s *Snapshot) Add(survey *Survey) {
	s.Asked = survey.Asked
	s.Joined = survey.Joined
	s.Listed = survey.Listed
	s.Seen = survey.Seen
	for _, n := range s.Nodes {
		n.NodeFacts = survey.Nodes[n.Id]
	}
	for _, st := range s.Streams {
		st.Groups = survey.Groups[st.Name]
		st.Activity.Stopped = s.stopped(st)
		st.Activity.Electing = s.electing(st)
	}
}

// Hide moves the streams that the user may not see to Hidden.
func (s *Snapshot) Hide(hidden func(name string) bool) {
	s.Streams = slices.DeleteFunc(s.Streams, func(st *Stream) bool {
		if !hidden(st.Name) {
			return false
		}
		delete(s.Named, st.Name)
		s.Hidden = append(s.Hidden, st)
		return true
	})
}

// Node returns the node with a number, or nil.
func (s *Snapshot) Node(id uint64) *Node {
	if i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.Id == id }); i >= 0 {
		return s.Nodes[i]
	}
	return nil
}

// StreamsOf returns the streams that a consumer reads.
func (s *Snapshot) StreamsOf(c *adminv1.Consumer) (all []*Stream) {
	for _, name := range c.Streams {
		if st := s.Named[name]; st != nil {
			all = append(all, st)
		}
	}
	return all
}

// nodesOf returns the nodes with replicas of a stream.
func (s *Snapshot) nodesOf(st *Stream) []*Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return !slices.Contains(st.Activity.Nodes, n.Id) })
}

// Lag returns the age of the oldest record that a consumer has not processed.
func (s *Snapshot) Lag(c *adminv1.Consumer) time.Duration {
	if c.Lag.GetOldest() == nil {
		return 0
	}
	return max(s.Now.Sub(c.Lag.Oldest.AsTime()), 0)
}

// Addresses returns the addresses of the nodes, those that answer first.
func (s *Snapshot) Addresses() (all []string) {
	for _, reachable := range []bool{true, false} {
		for _, n := range s.Nodes {
			if n.Reachable == reachable {
				all = append(all, n.Address)
			}
		}
	}
	return all
}
