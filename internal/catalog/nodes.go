package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
)

// Limits of the cluster's nodes.
const (
	MaxNodes   = 255 // the catalog's leader sends its log to all of them
	maxAddress = 512 // bytes
)

// Reasons of a *NodeError.
var (
	ErrUnknownNode  = errors.New("cluster: unknown node")
	ErrNodeReplaced = errors.New("cluster: the node was replaced")
	ErrNodeRemoved  = errors.New("cluster: the node has left the cluster")
	ErrOldCopy      = errors.New("cluster: old copy of a node's data")
	ErrAddressTaken = errors.New("cluster: address belongs to another node")
)

// NodeError says which node was refused, why, and what to do.
type NodeError struct {
	Node, Incarnation uint64
	Detail            string
	reason            error
}

func (e *NodeError) Error() string {
	if e.Node == 0 {
		return e.Detail
	}
	return fmt.Sprintf("node %d.%d: %s", e.Node, e.Incarnation, e.Detail)
}
func (e *NodeError) Unwrap() error { return e.reason }

// Node is one member of the cluster. A published Node never changes.
type Node struct {
	ID          uint64 `json:"id"`
	Incarnation uint64 `json:"incarnation"` // rises when a new data directory replaces a lost one
	Address     string `json:"address"`     // for other nodes and clients; empty if another node has taken it
	Boot        uint64 `json:"boot"`        // counts the starts of this incarnation, and rises while it runs
	Run         string `json:"run"`         // identifies the latest start (NewRun); empty until the node has announced itself
	Joined      int64  `json:"joined"`      // Unix ms
	Formats     int    `json:"formats"`     // the newest data format that it accepts; 0 until it has announced itself

	// Operators set these; the node itself never changes them.
	Drained   bool   `json:"drained,omitempty"`   // leads nothing and gets no new replicas
	Removing  bool   `json:"removing,omitempty"`  // its replicas move to other nodes, then it leaves the cluster
	Successor uint64 `json:"successor,omitempty"` // with Removing: the node that takes its replicas, if it can

	// Key is the id of the key in the node's certificate (creds.KeyID); empty if it is not known. A stored announcement
	// may lack it on some replicas. So it may guide what a node proposes, and never the result of a command.
	Key string `json:"key,omitempty"`
	// Zone is where the node runs; empty if that is not known. Like Key, it must not affect the result of a command.
	Zone string `json:"zone,omitempty"`
	// External is where outside clients connect; empty if the node has no such address. Like Key, it must not affect
	// the result of a command.
	External string `json:"external,omitempty"`

	// Probation is set by the catalog's leader after the node was unhealthy.
	Probation health.Probation `json:"probation,omitzero"`
}

// Server returns the node's name in Raft groups.
func (n *Node) Server() raft.ServerID {
	return raft.ServerID(fmt.Sprintf("%d.%d", n.ID, n.Incarnation))
}

// announced reports whether this incarnation has ever started. Before that, the node gets no replicas.
func (n *Node) announced() bool { return n.Run != "" }

// stays reports whether the node is in the cluster and is not being removed. n may be nil.
func (n *Node) stays() bool { return n != nil && !n.Removing }

// acceptsReplicas reports whether the node takes new replicas. n may be nil.
func (n *Node) acceptsReplicas() bool { return n.stays() && n.announced() && !n.Drained }

// members returns the nodes that have announced themselves, sorted by id.
func (s *State) members() []*Node {
	var members []*Node
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		if n := s.Nodes[id]; n.announced() {
			members = append(members, n)
		}
	}
	return members
}

// staying returns the members that are not being removed, sorted by id.
func (s *State) staying() []*Node {
	return slices.DeleteFunc(s.members(), func(n *Node) bool { return n.Removing })
}

// NodeKnown returns nil if a node may take part in the cluster under this id and incarnation. boot and run identify its
// current start, which the node need not have announced yet.
//
// Errors: *NodeError with ErrUnknownNode, ErrNodeReplaced, ErrNodeRemoved or ErrOldCopy. After ErrUnknownNode call
// Confirm and try again: the node may have joined just now.
func (s *State) NodeKnown(node, incarnation, boot uint64, run string) error {
	refuse := func(reason error, format string, args ...any) error {
		return &NodeError{Node: node, Incarnation: incarnation, Detail: fmt.Sprintf(format, args...), reason: reason}
	}
	n := s.Nodes[node]
	switch {
	case n == nil && node != 0 && node <= s.LastNode: // ids are never reused, so this node was removed
		return refuse(ErrNodeRemoved, "it has left the cluster, so this data directory can never be used again. "+
			"To add the machine as a new node, start with an empty data directory and --join")
	case n == nil && incarnation < s.LeastIncarnation:
		// The node joined before a cluster recovery, and the survivor's catalog had missed that.
		return refuse(ErrNodeReplaced,
			"the cluster was recovered without it, so this data directory can never be used again. "+
				"To add the machine as a new node, start with an empty data directory and --join")
	case n == nil || incarnation > n.Incarnation:
		return refuse(ErrUnknownNode,
			"this cluster does not know the node: start the node with an empty data directory and --join")
	case incarnation < n.Incarnation && incarnation < s.LeastIncarnation && n.Incarnation >= s.LeastIncarnation:
		// A cluster recovery has raised the node's incarnation, and these data are from before that.
		return refuse(ErrNodeReplaced,
			"the cluster was recovered without it, so this data directory can never be used again. "+
				"Start with an empty data directory and --join, and with --replace %d unless another node has taken its place",
			n.ID)
	case incarnation < n.Incarnation:
		return refuse(ErrNodeReplaced, "node %d.%d has replaced it, so this data directory can never be used again. "+
			"To add the machine as a new node, start with an empty data directory and --join", n.ID, n.Incarnation)
	case n.announced() && run != n.Run && boot <= n.Boot:
		// Each start has a new run and a higher boot than the one before. A new run without a higher boot therefore
		// comes from a copy of the data directory.
		return refuse(ErrOldCopy,
			"this is start %d of its data directory, but the cluster has already seen another start %d. "+
				"Either the directory was restored from an old copy, "+
				"or two processes run as this node. If no other process runs as this node, "+
				"start with an empty data directory and --join ... --replace %d",
			boot, n.Boot, n.ID)
	}
	return nil
}

// addNode gives a joining node its id. A node that replaces another one gets that node's id and the next incarnation.
func addNode(s *State, cmd *command) (*State, *Node, error) {
	if len(s.Nodes) == 0 {
		return nil, nil, &NodeError{
			Detail: "the cluster's first node has not announced itself yet: try again",
			reason: ErrUnknownNode,
		}
	}
	node := Node{Address: cmd.Member.Address, Joined: cmd.Now}
	node.ID, node.Incarnation = s.identityFor(cmd.Member)
	at := s.nodeAt(node.Address)
	switch old := s.Nodes[node.ID]; {
	case at != nil && at.ID != node.ID && at.announced():
		// Only a node that has started keeps its address. One that never has loses the address in withNode.
		return nil, nil, &NodeError{
			Detail: fmt.Sprintf(
				"address %s belongs to node %d of this cluster: choose another address. "+
					"If the data of node %d are lost, replace that node: "+
					"tidewire server --join ... --replace %d", node.Address, at.ID, at.ID, at.ID),
			reason: ErrAddressTaken,
		}
	case old != nil && old.Removing:
		return nil, nil, &NodeError{
			Node:        old.ID,
			Incarnation: old.Incarnation,
			Detail: fmt.Sprintf("it is being removed, so no new node can take its place: "+
				"leave out --replace to join as another node, or first run `tidewire cluster remove %d --cancel`",
				old.ID),
			reason: ErrUnsupported,
		}
	case old != nil: // the joiner replaces old
		node.Drained = old.Drained
	case node.ID != 0:
		return nil, nil, &NodeError{
			Detail: fmt.Sprintf("this cluster has no node %d to replace: leave out --replace to join as a new node",
				node.ID),
			reason: ErrUnknownNode,
		}
	case len(s.Nodes) >= MaxNodes:
		return nil, nil, &NodeError{
			Detail: fmt.Sprintf("the cluster already has %d nodes, which is the limit", len(s.Nodes)),
			reason: ErrLimit,
		}
	default:
		node.ID = s.LastNode + 1
	}
	return s.withNode(&node), &node, nil
}

// identityFor returns the id of the node that a joining one replaces, or 0, and the incarnation that it gets.
func (s *State) identityFor(joiner *Node) (id, incarnation uint64) {
	id = joiner.ID
	if at := s.nodeAt(joiner.Address); id == 0 && at != nil && !at.announced() && !at.Removing {
		id = at.ID // the node joined before, but stopped before it learned its id
	}
	if old := s.Nodes[id]; old != nil {
		return id, old.Incarnation + 1
	}
	return id, s.LeastIncarnation + 1
}

// announce records a start of a node. The first node of a cluster joins by announcing itself.
func announce(s *State, cmd *command) (*State, *Node, error) {
	node := *cmd.Member
	node.Joined = cmd.Now
	if len(s.Nodes) > 0 {
		if err := s.NodeKnown(node.ID, node.Incarnation, node.Boot, node.Run); err != nil {
			return nil, nil, err
		}
		// Keep the fields that operators and the catalog's leader have set, which the announcement does not have.
		old := s.Nodes[node.ID]
		node.Joined = old.Joined
		node.Drained = old.Drained
		node.Removing = old.Removing
		node.Successor = old.Successor
		node.Probation = old.Probation
		if node.Run == old.Run { // Boot grows while the node runs, and its commands may arrive out of order
			node.Boot = max(node.Boot, old.Boot)
		}
		if node == *old {
			return s, old, nil
		}
	}
	return s.withNode(&node), &node, nil
}

// nodeAt returns the node that last announced an address, or nil.
func (s *State) nodeAt(address string) *Node {
	if address == "" {
		return nil
	}
	for _, n := range s.Nodes {
		if n.Address == address {
			return n
		}
	}
	return nil
}

// withNode returns a copy of the state in which n is added or replaced. If another node had the address of n, that node
// loses it.
func (s *State) withNode(n *Node) *State {
	next := *s
	next.Nodes = maps.Clone(s.Nodes)
	if next.Nodes == nil {
		next.Nodes = map[uint64]*Node{}
	}
	if at := s.nodeAt(n.Address); at != nil && at.ID != n.ID {
		moved := *at
		moved.Address = ""
		next.Nodes[at.ID] = &moved
	}
	next.Nodes[n.ID] = n
	next.LastNode = max(next.LastNode, n.ID)
	return &next
}

// AddNode adds a node that others will reach at address, and returns it with its id. address is empty if the node takes
// any free port when it starts. If replace is not 0, the new node becomes the next incarnation of that node, whose data
// are lost.
//
// Errors: *NodeError with ErrAddressTaken, ErrUnknownNode or ErrLimit; errors of package raft.
func (c *Catalog) AddNode(ctx context.Context, address string, replace uint64) (*Node, error) {
	return c.proposeNode(ctx, &Node{ID: replace, Address: address})
}

// AddNodeAsOf adds a node as AddNode does, but fails with raft.ErrRefused if it would replace a node that has joined
// after the state seen. A request can wait for a leader longer than its sender lives, and must not replace the sender's
// successor then.
func (c *Catalog) AddNodeAsOf(ctx context.Context, address string, replace uint64, seen *State) (*Node, error) {
	joiner := &Node{ID: replace, Address: address}
	_, joiner.Incarnation = seen.identityFor(joiner)
	return c.proposeNode(ctx, joiner)
}

func (c *Catalog) proposeNode(ctx context.Context, joiner *Node) (*Node, error) {
	if joiner.Address != "" {
		if err := validAddress(joiner.Address); err != nil {
			return nil, err
		}
	}
	r, err := c.propose(ctx, command{Op: opAddNode, Member: joiner})
	return r.node, err
}

// refuseOvertaken returns an error if another node has joined in the joiner's place since AddNodeAsOf was called. The
// caller holds c.adding until the command is proposed. Only the leader checks, because the result of a command must be
// the same in all versions.
func (c *Catalog) refuseOvertaken(ctx context.Context, joiner *Node) error {
	if err := c.group.Barrier(ctx); err != nil { // an earlier request may have timed out with its command in flight
		return err
	}
	id, incarnation := c.State().identityFor(joiner)
	if joiner.Incarnation != 0 && joiner.Incarnation != incarnation {
		return fmt.Errorf("%w: another request to join as node %d came first", raft.ErrRefused, id)
	}
	return nil
}

// Announce records a start of this node in the catalog. n must have ID, Incarnation, Address, Boot and Run. Formats is
// by default what this version reads, up to CatalogConfig.MaxFormat. The node may repeat the call.
//
// Errors: those of NodeKnown; errors of package raft.
func (c *Catalog) Announce(ctx context.Context, n Node) error {
	if err := validAddress(n.Address); err != nil {
		return err
	}
	if n.ID == 0 || n.Incarnation == 0 || n.Run == "" {
		return fmt.Errorf("cluster: cannot announce node %+v: ID, Incarnation and Run must be set", n)
	}
	if err := ValidZone(n.Zone); err != nil {
		return fmt.Errorf("cluster: cannot announce node %d: %w", n.ID, err)
	}
	if n.Formats == 0 {
		n.Formats = NewestFormat
		if c.cfg.MaxFormat != 0 {
			if err := c.Confirm(ctx); err != nil { // the cluster may use more than the setting allows
				return err
			}
			n.Formats = max(c.cfg.MaxFormat, c.State().Format)
		}
	}
	_, err := c.propose(ctx, command{Format: formatNodes, Op: opAnnounce, Member: &n})
	return err
}

func validAddress(address string) error {
	if address == "" || len(address) > maxAddress {
		return &NodeError{
			Detail: fmt.Sprintf("the node's address has %d bytes: it must have 1 to %d", len(address), maxAddress),
			reason: ErrLimit,
		}
	}
	return nil
}
