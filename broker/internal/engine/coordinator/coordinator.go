// Package coordinator tracks the members of Kafka's consumer groups, by the rules of the classic group protocol. It
// uses no goroutine, clock, disk or network, and is not safe for concurrent use.
//
// A group exists while it has members, and goes through these states:
//
//	Empty -> PreparingRebalance -> CompletingRebalance -> Stable
//	                 ^                      |               |
//	                 +----------------------+---------------+
//
// In PreparingRebalance, all members call Join. Then a new generation begins, and one member is its leader. In
// CompletingRebalance, the leader computes the assignments, and all members call Sync to get theirs. The coordinator
// does not look into metadata or assignments.
//
// Join and Sync take a callback for their answer. The coordinator calls it exactly once, in that call or in a later
// one. The callback must not block or call the coordinator. The coordinator keeps the slices that it gets, and nobody
// may change those or the ones that it returns.
//
// Several groups can have one name (namesakes.go), so requests identify a group by its key.
//
// Errors are those of package kerr, as the protocol has them, a *memory.FullError, or those of Coordinator.Count.
package coordinator

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

// The limits of a Join.
const (
	MinSession   = time.Second
	MaxSession   = 30 * time.Minute
	MaxMembers   = 4096 // of one group, including clients that have got an id and not joined yet
	MaxProtocols = 16
)

// gatherTime is how long a new group waits after each member for another one. Applications that start together then
// need only one rebalance.
const gatherTime = 100 * time.Millisecond

// Coordinator has all groups.
type Coordinator struct {
	// Count counts a member toward the quotas of an identity until end is called. It must not refuse a restored member.
	Count func(owner string, restored bool) (end func(), err error)
	// Changed reports that the next coordinator needs a new result of Save for this name. The caller stores that before
	// it passes on the answer of a Join, Sync or Commit.
	Changed func(name string)
	// Left reports a member that has left, or is lost because it has timed out, and how many others stay.
	Left func(name string, member *JoinRequest, lost bool, others int)
	// Replaced reports a static member whose instance id another client has taken.
	Replaced func(name string, member *JoinRequest)

	groups map[string]*group   // by key
	named  map[string][]*group // by name, the oldest first
	memory ledger
	unique func() string
}

// New returns a coordinator without groups. unique returns the suffix of a member's id, which must be impossible to
// guess, and must never repeat, even at another coordinator.
func New(budget *memory.Budget, unique func() string) *Coordinator {
	return &Coordinator{
		Count:    func(string, bool) (func(), error) { return func() {}, nil },
		Changed:  func(string) {},
		Left:     func(string, *JoinRequest, bool, int) {},
		Replaced: func(string, *JoinRequest) {},
		groups:   make(map[string]*group),
		named:    make(map[string][]*group),
		memory:   ledger{budget: budget, accounts: make(map[string]*memory.Account)},
		unique:   unique,
	}
}

// Ref is how a request names its member.
type Ref struct {
	Group      string
	Member     string
	Instance   string // of a static member; otherwise empty
	Generation int32
}

// find returns the member that r names, and its group.
func (c *Coordinator) find(r Ref) (*group, *member, error) {
	g := c.groups[r.Group]
	if g == nil {
		return nil, nil, kerr.UnknownMemberID
	}
	m, err := g.find(r.Member, r.Instance)
	return g, m, err
}

// current returns the member that r names, and an error if r is not for the current generation.
func (c *Coordinator) current(r Ref) (*group, *member, error) {
	g, m, err := c.find(r)
	// A member that a Merge has moved here still sends the generation of its former group, until the next one begins.
	if err == nil && r.Generation != cmp.Or(m.generation, g.generation) {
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
	m.touch(now)
	if g.state == PreparingRebalance {
		return kerr.RebalanceInProgress
	}
	return nil
}

// Commit returns nil if a member may commit offsets now.
func (c *Coordinator) Commit(now time.Time, r Ref) error {
	g, m, err := c.current(r)
	if err != nil {
		return err
	}
	m.touch(now)
	if g.state == CompletingRebalance {
		// The member does not know its partitions yet. In PreparingRebalance a commit is allowed, so that the member
		// can store its progress before it gives its partitions up.
		return kerr.RebalanceInProgress
	}
	return nil
}

// Fence returns a text that is unique to the current generation of a group at this coordinator. The group must exist.
func (c *Coordinator) Fence(group string) string {
	g := c.groups[group]
	if g.fence == "" {
		g.fence = c.unique()
	}
	return g.fence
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
		// The client has only got an id. It is not a member, so the others need no rebalance.
		return nil
	}
	m, err := g.find(r.Member, r.Instance)
	if err == nil {
		const lost = false
		c.remove(now, g, m, lost)
	}
	return err
}

func (c *Coordinator) remove(now time.Time, g *group, m *member, lost bool) {
	g.remove(now, m)
	c.Left(nameOf(g.key), &m.request, lost, len(g.members))
}

// Tick handles the timeouts that have expired. The interval of its calls is the precision of all timeouts.
func (c *Coordinator) Tick(now time.Time) {
	for _, g := range c.groups {
		for _, m := range g.expire(now) {
			const lost = true
			c.remove(now, g, m, lost)
		}
		c.advance(now, g)
	}
}

// advance begins the next generation of a group if it is due, and forgets a group that has nobody left.
func (c *Coordinator) advance(now time.Time, g *group) {
	g.completeJoin(now)
	if len(g.members)+len(g.invited) == 0 {
		c.forget(g, nil)
	}
	if g.changed {
		g.changed = false
		c.Changed(nameOf(g.key))
	}
}

// Reset forgets all groups. The members that wait get kerr.NotCoordinator.
func (c *Coordinator) Reset() {
	for _, g := range c.groups {
		c.forget(g, kerr.NotCoordinator)
	}
}

// open returns the group with a key. It adds an empty one if there is none.
func (c *Coordinator) open(key string) *group {
	g := c.groups[key]
	name := nameOf(key)
	if g == nil {
		g = newGroup(key)
		c.groups[key] = g
		c.named[name] = append(c.named[name], g)
	}
	return g
}

// forget removes a group. The members that wait get err.
func (c *Coordinator) forget(g *group, err error) {
	for id := range g.invited {
		g.dropInvited(id)
	}
	for _, m := range g.members {
		m.end(err)
	}
	g.assigned.release()
	delete(c.groups, g.key)
	name := nameOf(g.key)
	c.named[name] = slices.DeleteFunc(c.named[name], func(other *group) bool { return other == g })
	if len(c.named[name]) == 0 {
		delete(c.named, name)
	}
}

// Idle reports whether there is no group, so that Tick has nothing to do.
func (c *Coordinator) Idle() bool { return len(c.groups) == 0 }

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

// Awaited returns a member for which a rebalance waits, or nil, and when that wait began and ends at the latest.
func (c *Coordinator) Awaited(group string) (member *JoinRequest, began, deadline time.Time) {
	if g := c.groups[group]; g != nil {
		for _, m := range g.members {
			owesJoin := g.state == PreparingRebalance && m.joining == nil
			owesAssignments := g.state == CompletingRebalance && m == g.leader
			if owesJoin || owesAssignments {
				return &m.request, g.began, g.deadline
			}
		}
	}
	return nil, began, deadline
}

// Silent returns the member whose last request is oldest, and the time of that request. It returns nil if all members
// have sent one since before, or wait for an answer.
func (c *Coordinator) Silent(group string, before time.Time) (id string, member *JoinRequest, heard time.Time) {
	if g := c.groups[group]; g != nil {
		for _, m := range g.members {
			if m.joining == nil && m.syncing == nil && m.heard.Before(before) {
				id = m.id
				member = &m.request
				before = m.heard
			}
		}
	}
	return id, member, before
}

// Description is a group at one time.
type Description struct {
	State        State
	ProtocolType string
	Protocol     string
	Members      []Member // in the order in which they joined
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
	return Description{State: g.state, ProtocolType: g.protocolType, Protocol: g.protocol, Members: g.describeMembers()}
}
