// Package coordinator keeps the members of Kafka's consumer groups, by the rules of the classic group protocol. It uses no goroutine, clock, disk or
// network, and is not safe for concurrent use.
//
// A group exists while it has members, and goes through these states:
//
//	Empty -> PreparingRebalance -> CompletingRebalance -> Stable
//	                 ^                      |               |
//	                 +----------------------+---------------+
//
// In PreparingRebalance, all members call Join. Then a new generation begins, and one member is its leader. In CompletingRebalance, the leader computes
// the assignments, and all members call Sync to get theirs. The coordinator does not look into metadata or assignments.
//
// Join and Sync take a function for their answer. The coordinator calls it exactly once, in that call or in a later one. The function must not
// block or call the coordinator. The coordinator keeps the slices that it gets, and nobody may change those or the ones that it returns.
//
// Errors are those of package kerr, as the protocol has them, or a *memory.FullError.
package coordinator

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/memory"
)

// The limits of a Join.
const (
	MinSession   = time.Second
	MaxSession   = 30 * time.Minute
	MaxMembers   = 4096 // of one group, with those that only have got their id
	MaxProtocols = 16
)

// gatherTime is how long a new group waits after each member for another one. Programs that start together then need only one rebalance.
const gatherTime = 100 * time.Millisecond

// Coordinator has all groups.
type Coordinator struct {
	groups map[string]*group
	memory ledger
	unique func() string
}

// New returns a coordinator without groups. unique returns the end of a member's id. Nobody must be able to guess it, and no coordinator may get it again.
func New(budget *memory.Budget, unique func() string) *Coordinator {
	return &Coordinator{groups: make(map[string]*group), memory: ledger{budget, make(map[string]*memory.Account)}, unique: unique}
}

// Ref is how a request names its member.
type Ref struct {
	Group      string
	Member     string
	Instance   string // of a static member; otherwise empty
	Generation int32
}

// find returns a member.
func (c *Coordinator) find(r Ref) (*group, *member, error) {
	g := c.groups[r.Group]
	if g == nil {
		return nil, nil, kerr.UnknownMemberID
	}
	m, err := g.find(r.Member, r.Instance)
	return g, m, err
}

// current returns a member that knows the present generation.
func (c *Coordinator) current(r Ref) (*group, *member, error) {
	g, m, err := c.find(r)
	if err == nil && r.Generation != g.generation {
		err = kerr.IllegalGeneration
	}
	return g, m, err
}

// Heartbeat keeps a member alive. kerr.RebalanceInProgress tells it to join again.
func (c *Coordinator) Heartbeat(now time.Time, r Ref) error {
	g, m, err := c.current(r)
	if err != nil {
		return err
	}
	if m.heard = now; g.state == PreparingRebalance {
		return kerr.RebalanceInProgress
	}
	return nil
}

// Commit returns nil if a client may commit offsets now. A client that is no member may do so only while the group has none.
func (c *Coordinator) Commit(now time.Time, r Ref) error {
	if r.Generation < 0 && !c.HasMembers(r.Group) {
		return nil
	}
	g, m, err := c.current(r)
	if err != nil {
		return err
	}
	if m.heard = now; g.state == CompletingRebalance { // it does not know its partitions yet
		return kerr.RebalanceInProgress
	}
	return nil
}

// Leave removes a member. Instance alone is enough to name a static one.
func (c *Coordinator) Leave(now time.Time, r Ref) error {
	g := c.groups[r.Group]
	if g == nil {
		return kerr.UnknownMemberID
	}
	defer c.advance(now, g)
	if m := g.static[r.Instance]; m != nil && r.Member == "" {
		r.Member = m.id
	}
	if g.dropInvited(r.Member) {
		return nil
	}
	m, err := g.find(r.Member, r.Instance)
	if err == nil {
		g.remove(now, m)
	}
	return err
}

// Tick ends what has taken too long. The interval of its calls is the precision of all timeouts.
func (c *Coordinator) Tick(now time.Time) {
	for _, g := range c.groups {
		g.expire(now)
		c.advance(now, g)
	}
}

// advance begins the next generation of a group if it is due, and forgets a group that has nobody left.
func (c *Coordinator) advance(now time.Time, g *group) {
	g.completeJoin(now)
	if len(g.members)+len(g.invited) == 0 {
		delete(c.groups, g.name)
	}
}

// Reset forgets all groups. The members that wait get kerr.NotCoordinator.
func (c *Coordinator) Reset() {
	for _, g := range c.groups {
		for id := range g.invited {
			g.dropInvited(id)
		}
		for _, m := range g.members {
			m.interrupt(kerr.NotCoordinator)
			m.charge.release()
		}
		g.assigned.release()
	}
	clear(c.groups)
}

// Idle reports whether there is no group, so that Tick has nothing to do.
func (c *Coordinator) Idle() bool { return len(c.groups) == 0 }

// Groups returns the names of the groups that have members, in order.
func (c *Coordinator) Groups() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.groups)), func(name string) bool { return !c.HasMembers(name) })
}

// Topics yields the topics to which some member of a group subscribes.
func (c *Coordinator) Topics(group string) iter.Seq[string] {
	var topics map[string]int
	if g := c.groups[group]; g != nil {
		topics = g.topics
	}
	return maps.Keys(topics)
}

// Streams returns JoinRequest.Streams of a member's latest request; nil if there is no such member.
func (c *Coordinator) Streams(group, member string) map[string]uint64 {
	if _, m, err := c.find(Ref{Group: group, Member: member}); err == nil {
		return m.request.Streams
	}
	return nil
}

// HasMembers reports whether a group has any member.
func (c *Coordinator) HasMembers(group string) bool {
	g := c.groups[group]
	return g != nil && len(g.members) > 0
}

// Has reports whether a group has a member with this id.
func (c *Coordinator) Has(group, member string) bool {
	_, _, err := c.find(Ref{Group: group, Member: member})
	return err == nil
}

// Description is a group at one time.
type Description struct {
	State        State
	ProtocolType string
	Protocol     string
	Members      []Member // in the order in which they came
}

// Member describes a member.
type Member struct {
	ID, Instance   string
	ClientID, Host string
	Topics         []string
	Metadata       []byte // for the protocol of the group
	Assignment     []byte // of the last generation that got some
}

// Describe describes a group. One that it does not know is Empty.
func (c *Coordinator) Describe(group string) Description {
	if !c.HasMembers(group) {
		return Description{State: Empty}
	}
	g := c.groups[group]
	return Description{g.state, g.protocolType, g.protocol, g.describeMembers()}
}
