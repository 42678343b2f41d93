package coordinator

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/internal/auth"
)

// JoinRequest is a client that joins a group, or a member that joins again.
type JoinRequest struct {
	Group    string
	Member   string // empty: the client has no id yet
	Instance string // of a static member; otherwise empty
	NeedsID  bool   // a client without an id understands kerr.MemberIDRequired

	Owner          auth.Identity // the member counts toward its memory and quotas
	ClientID, Host string

	Session   time.Duration // for how long the member may be silent
	Rebalance time.Duration // how long it may take to join again; not positive: Session

	ProtocolType string
	Protocols    []Protocol        // the one that it prefers comes first
	Topics       []string          // to which it subscribes in any protocol, sorted
	Streams      map[string]uint64 // the ids of the topics that exist; the coordinator only keeps them
}

// Protocol is a way to assign partitions, with what the leader needs to know of a member for it.
type Protocol struct {
	Name     string
	Metadata []byte
}

// Joined answers a JoinRequest. With kerr.MemberIDRequired, it has only Member.
type Joined struct {
	Member, Leader         string
	Generation             int32
	ProtocolType, Protocol string
	Members                []Member // only for the leader
}

// offer returns the protocol with this name, or nil.
func (r *JoinRequest) offer(name string) *Protocol {
	if i := slices.IndexFunc(r.Protocols, func(p Protocol) bool { return p.Name == name }); i >= 0 {
		return &r.Protocols[i]
	}
	return nil
}

// Join handles a JoinGroup request. It calls answer once the member is in a generation, which may be after Join
// returns.
func (c *Coordinator) Join(now time.Time, r JoinRequest, answer func(Joined, error)) {
	g := c.open(r.Group)
	defer c.advance(now, g)
	c.moveInvitation(g, r.Member)
	if r.Rebalance <= 0 {
		r.Rebalance = r.Session
	}
	m, err := g.admit(&r)
	if err != nil {
		answer(Joined{}, err)
		return
	}
	id := r.Member
	if id == "" {
		id = idPrefix(&r) + "-" + c.unique()
	}
	if r.Member == "" && r.Instance == "" && r.NeedsID {
		// First step of a dynamic member: it only gets its id, and joins with a second request (KIP-394).
		i := invitation{until: now.Add(r.Session)}
		if err := i.charge.set(&c.memory, r.Owner.Name, memberBytes); err != nil {
			answer(Joined{}, err)
			return
		}
		g.invited[id] = i
		answer(Joined{Member: id}, kerr.MemberIDRequired)
		return
	}
	if m == nil {
		m = new(member)
	}
	const restored = false
	if err := c.account(m, &r, restored); err != nil {
		g.dropInvited(id) // or the next generation would wait for it
		answer(Joined{}, err)
		return
	}
	if m.id != "" && m.id != id {
		c.Replaced(nameOf(g.key), &m.request)
	}
	g.join(now, m, id, r, answer)
}

// mostPrefix is how many bytes of a client's own name go into its member id.
const mostPrefix = 128

// idPrefix returns the start of a member's id. Operators see it, so it has only printable ASCII.
func idPrefix(r *JoinRequest) string {
	name := cmp.Or(r.Instance, r.ClientID, "member")
	return strings.Map(func(c rune) rune {
		if c <= ' ' || c > '~' {
			return '_'
		}
		return c
	}, name[:min(len(name), mostPrefix)])
}

// admit checks a request. It returns the member that the client is or replaces, or nil if the client is new.
func (g *group) admit(r *JoinRequest) (m *member, err error) {
	_, invited := g.invited[r.Member]
	switch {
	case r.Session < MinSession || r.Session > MaxSession:
		return nil, kerr.InvalidSessionTimeout
	case r.Member == "":
		// A new client, or a static member that has restarted and replaces its former self.
		m = g.static[r.Instance]
		if m == nil && len(g.members)+len(g.invited) >= MaxMembers {
			return nil, kerr.GroupMaxSizeReached
		}
	case !invited || r.Instance != "":
		// A member joins again. An invited client is not a member yet, so it skips this case and counts as new.
		m, err = g.find(r.Member, r.Instance)
		if err != nil {
			return nil, err
		}
		r.Instance = m.request.Instance
	}
	malformed := r.ProtocolType == "" || len(r.Protocols) > MaxProtocols
	otherType := len(g.members) > 0 && r.ProtocolType != g.protocolType
	offeredByAll := func(p Protocol) bool { return g.allOffer(p.Name, m) }
	if malformed || otherType || !slices.ContainsFunc(r.Protocols, offeredByAll) {
		return nil, kerr.InconsistentGroupProtocol
	}
	return m, nil
}

// allOffer reports whether all members, except but, support a protocol. but may be nil.
func (g *group) allOffer(protocol string, but *member) bool {
	return !slices.ContainsFunc(g.members, func(m *member) bool { return m != but && m.request.offer(protocol) == nil })
}

// join applies an admitted request. m has no id yet if it is new, and an id other than id if a static member has
// restarted.
func (g *group) join(now time.Time, m *member, id string, r JoinRequest, answer func(Joined, error)) {
	before := m.request
	formerID := m.id
	switch formerID {
	case "":
		// A new member. While a new group gathers, each one extends the wait for more.
		if g.state == Empty || now.Before(g.gather) {
			g.gather = now.Add(gatherTime)
		}
		g.dropInvited(id)
		g.members = append(g.members, m)
		g.protocolType = r.ProtocolType
	case id: // the client has given up an earlier call
		m.interrupt(kerr.RebalanceInProgress)
	default:
		// A static member has restarted. Its former client is fenced, and so are that client's commits in flight.
		m.interrupt(kerr.FencedInstanceID)
		delete(g.byID, formerID)
		g.fence = ""
	}
	m.id = id
	m.request = r
	g.byID[id] = m
	m.touch(now)
	if r.Instance != "" {
		g.static[r.Instance] = m
		g.changed = g.changed || id != formerID // a coordinator that restores an earlier id would fence the member
	}
	g.subscribe(r.Topics, 1)
	g.subscribe(before.Topics, -1)

	same := slices.EqualFunc(before.Protocols, r.Protocols, func(a, b Protocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
	repeats := formerID == id && same
	followsStable := g.state == Stable && m != g.leader
	replacesStatic := formerID != id && formerID != ""
	keepsAssignment := g.state == Stable && slices.Equal(before.Topics, r.Topics)
	switch {
	case repeats && (g.state == CompletingRebalance || followsStable):
		// The member has missed its answer and repeats the request, which needs no rebalance. The leader of a stable
		// group is the exception: it joins again to have the partitions reassigned.
		answer(g.joined(m), nil)
	case replacesStatic && keepsAssignment && g.vote() == g.protocol:
		// A static member gets its assignment again. It must not act as the leader, because nobody would get the
		// assignments that it computes.
		j := g.joined(m)
		j.Members = nil
		if m == g.leader {
			j.Leader = formerID
		}
		answer(j, nil)
	default:
		// Everything else may change the assignments, so all members have to join again.
		m.joining = answer
		g.rebalance(now)
	}
}

// completeJoin begins the next generation, if all members have joined or the deadline has passed.
func (g *group) completeJoin(now time.Time) {
	if g.state != PreparingRebalance {
		return
	}
	late := !now.Before(g.deadline)
	expectsMore := len(g.invited) > 0 || now.Before(g.gather)
	if expectsMore && !late {
		return
	}
	// After the deadline, an absent static member stays in the group and is not awaited. An absent dynamic member is
	// awaited until expire removes it, because the generation must not include it.
	awaited := func(m *member) bool {
		static := m.request.Instance != ""
		return m.joining == nil && (!late || !static)
	}
	if slices.ContainsFunc(g.members, awaited) {
		return
	}
	first := slices.IndexFunc(g.members, func(m *member) bool { return m.joining != nil })
	if first < 0 { // only static members are left, and none is there to lead
		return
	}
	if g.leader == nil || g.leader.joining == nil {
		// The leader computes the assignments, so it must be a member that gets the answer to this Join.
		g.leader = g.members[first]
	}
	g.generation++
	g.fence = ""
	g.state = CompletingRebalance
	g.protocol = g.vote()
	g.gather = time.Time{}
	g.setDeadline(now)
	for _, m := range g.members {
		m.synced = false
		m.generation = 0
		if m.joining != nil {
			m.joining(g.joined(m), nil)
			m.joining = nil
			m.heard = now
		}
	}
}

// vote returns the protocol that most members prefer among those that all know. The oldest member breaks a tie.
func (g *group) vote() (best string) {
	votes := make(map[string]int)
	// Each protocol that all members support starts with one vote, which marks it as eligible.
	for _, p := range g.members[0].request.Protocols {
		if g.allOffer(p.Name, nil) {
			votes[p.Name] = 1
		}
	}
	for _, m := range g.members {
		offers := m.request.Protocols
		favorite := slices.IndexFunc(offers, func(p Protocol) bool { return votes[p.Name] > 0 })
		votes[offers[favorite].Name]++ // admit ensures that there is a protocol that all support
	}
	most := 0
	for _, p := range g.members[0].request.Protocols {
		if votes[p.Name] > most {
			best = p.Name
			most = votes[p.Name]
		}
	}
	return best
}

// joined returns the answer to a member's Join in the current generation.
func (g *group) joined(m *member) Joined {
	j := Joined{
		Member:       m.id,
		Leader:       g.leader.id,
		Generation:   g.generation,
		ProtocolType: g.protocolType,
		Protocol:     g.protocol,
	}
	if m == g.leader {
		j.Members = g.describeMembers()
	}
	return j
}
