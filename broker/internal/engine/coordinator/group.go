package coordinator

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// State is the state of a group, with its name in the protocol.
type State string

// The states; see the package comment.
const (
	Empty               State = "Empty"
	PreparingRebalance  State = "PreparingRebalance"
	CompletingRebalance State = "CompletingRebalance"
	Stable              State = "Stable"
)

// group is the state of one Kafka group.
type group struct {
	key          string
	state        State
	generation   int32
	protocolType string
	protocol     string  // of the generation
	leader       *member // of the generation; it may have left

	members []*member // in the order in which they joined
	byID    map[string]*member
	static  map[string]*member    // by instance
	invited map[string]invitation // by the id that each has got
	topics  map[string]int        // how many members subscribe to each

	deadline time.Time // members must have called Join by then, or in the other states Sync
	began    time.Time // when the deadline was set
	gather   time.Time // no generation begins before this time; see gatherTime
	assigned charge    // for the assignments
	fence    string    // see Coordinator.Fence
	changed  bool      // see Coordinator.Changed
}

// member is one member of a group.
type member struct {
	id      string
	request JoinRequest // its latest one
	heard   time.Time   // when it last sent a request
	charge  charge      // its memory
	uncount func()      // stops counting it toward its owner's quotas
	missing bool        // it was restored, and has sent no request since

	joining    func(Joined, error) // not nil while it waits in Join
	syncing    func(Synced, error) // not nil while it waits in Sync
	synced     bool                // it has called Sync in this generation
	assignment []byte
	generation int32 // from a Merge until the next generation: that of its former group; otherwise 0
}

// invitation is a client that has got its member id, and has to join again with it. With this extra step, a client
// whose requests time out does not leave a member behind each time.
type invitation struct {
	until  time.Time
	charge charge
}

func newGroup(key string) *group {
	return &group{
		key:     key,
		state:   Empty,
		byID:    make(map[string]*member),
		static:  make(map[string]*member),
		invited: make(map[string]invitation),
		topics:  make(map[string]int),
	}
}

// find returns the member with this id, or the static member with this instance id if one is given.
func (g *group) find(id, instance string) (*member, error) {
	m := g.byID[id]
	if instance != "" {
		m = g.static[instance]
		if m != nil && m.id != id {
			return nil, kerr.FencedInstanceID
		}
	}
	if m == nil {
		return nil, kerr.UnknownMemberID
	}
	return m, nil
}

// dropInvited forgets an invitation, and reports whether there was one.
func (g *group) dropInvited(id string) bool {
	i, ok := g.invited[id]
	i.charge.release()
	delete(g.invited, id)
	return ok
}

// subscribe counts the topics of a member that joins (change 1) or leaves (change -1).
func (g *group) subscribe(topics []string, change int) {
	for _, t := range topics {
		g.topics[t] += change
		if g.topics[t] == 0 {
			delete(g.topics, t)
		}
	}
}

// add adds a member that has its id and its request.
func (g *group) add(m *member) {
	g.members = append(g.members, m)
	g.byID[m.id] = m
	g.protocolType = m.request.ProtocolType
	g.subscribe(m.request.Topics, 1)
	if m.request.Instance != "" {
		g.static[m.request.Instance] = m
	}
}

// remove takes a member out. The others have to join again.
func (g *group) remove(now time.Time, m *member) {
	m.end(kerr.UnknownMemberID)
	// The saved copy of the group is outdated if a stable generation ends, or if the last member leaves.
	g.changed = g.changed || g.state == Stable || len(g.members) == 1
	g.subscribe(m.request.Topics, -1)
	delete(g.byID, m.id)
	delete(g.static, m.request.Instance)
	g.members = slices.DeleteFunc(g.members, func(other *member) bool { return other == m })
	if len(g.members) > 0 {
		g.rebalance(now)
		return
	}
	g.state = Empty
	g.protocol = ""
	g.leader = nil
	g.assigned.release()
}

// touch records a request of the member, which renews its session.
func (m *member) touch(now time.Time) {
	m.heard = now
	m.missing = false
}

// end releases what the member holds. If it waits, it gets err.
func (m *member) end(err error) {
	m.interrupt(err)
	m.charge.release()
	m.uncount()
}

// interrupt ends the call in which the member waits.
func (m *member) interrupt(err error) {
	if m.joining != nil {
		m.joining(Joined{}, err)
	}
	if m.syncing != nil {
		m.syncing(Synced{}, err)
	}
	m.joining = nil
	m.syncing = nil
}

// expire drops old invitations, and returns the members that have been silent for their session, or have missed the
// deadline. A static member that does not join in time stays for its session, because its application may be
// restarting.
func (g *group) expire(now time.Time) (gone []*member) {
	for id, i := range g.invited {
		if !now.Before(i.until) {
			g.dropInvited(id)
		}
	}
	for _, m := range g.members {
		// The deadline is for Sync, and binds the members that have not called it. During PreparingRebalance it is for
		// Join, and binds all but static members.
		owes := !m.synced
		session := m.request.Session
		if g.state == PreparingRebalance {
			owes = m.request.Instance == ""
			if owes && m.missing {
				// A restored member that has not been heard from may have stopped while there was no coordinator. It
				// gets a shorter session, so that it holds up the rebalance for less time.
				session = min(session, max(returnTime, session/4))
			}
		}
		// A member that waits for an answer sends no heartbeats, so it never expires.
		waiting := m.joining != nil || m.syncing != nil
		silent := now.Sub(m.heard) >= session
		overdue := owes && !now.Before(g.deadline)
		if !waiting && (silent || overdue) {
			gone = append(gone, m)
		}
	}
	return gone
}

// rebalance starts a rebalance, in which all members have to join again.
func (g *group) rebalance(now time.Time) {
	if g.state == PreparingRebalance {
		return
		// Keep the deadline: if each change renewed it, the rebalance might never end.
	}
	g.state = PreparingRebalance
	g.setDeadline(now)
	for _, m := range g.members {
		if m.syncing != nil {
			m.heard = now // the member could send no heartbeat while it waited
			m.interrupt(kerr.RebalanceInProgress)
		}
	}
}

// setDeadline gives the members the longest of their rebalance timeouts from now on.
func (g *group) setDeadline(now time.Time) {
	var longest time.Duration
	for _, m := range g.members {
		longest = max(longest, m.request.Rebalance)
	}
	g.began = now
	g.deadline = now.Add(longest)
}

func (g *group) describeMembers() []Member {
	all := make([]Member, len(g.members))
	for i, m := range g.members {
		r := &m.request
		all[i] = Member{
			ID:         m.id,
			Instance:   r.Instance,
			ClientID:   r.ClientID,
			Host:       r.Host,
			Topics:     r.Topics,
			Assignment: m.assignment,
		}
		if p := r.offer(g.protocol); p != nil {
			all[i].Metadata = p.Metadata
		}
	}
	return all
}
