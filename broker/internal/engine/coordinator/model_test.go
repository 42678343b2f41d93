//go:build !race

package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"pgregory.net/rapid"
)

// program is a Kafka client, as far as the protocol prescribes it.
type program struct {
	request JoinRequest
	joined  Joined // its last generation
	next    step

	joining *call[Joined]
	syncing *call[Synced]
}

type step int

const (
	toJoin step = iota
	toSync
	working
	fenced
)

// model has programs, and what they have seen of the present life of the group.
type model struct {
	*world
	programs []*program
	joins    []*call[Joined] // all calls, also those that a program has given up
	syncs    []*call[Synced]

	generations map[int32]Joined    // the first answer with each
	receivers   map[string]*program // of each assignment
}

func (p *program) ref() Ref {
	return Ref{Group: "g", Member: p.request.Member, Instance: p.request.Instance, Generation: p.joined.Generation}
}

// act has a program do the next thing that the protocol asks of it.
func (m *model) act(p *program) {
	switch {
	case p.joining != nil || p.syncing != nil:
	case p.next == toJoin:
		p.joining = m.join(p.request)
		m.joins = append(m.joins, p.joining)
	case p.next == toSync:
		r := SyncRequest{Ref: p.ref(), Assignments: make(map[string][]byte)}
		for _, member := range p.joined.Members {
			r.Assignments[member.ID] = fmt.Append(nil, p.joined.Generation, " ", member.ID)
		}
		p.syncing = new(call[Synced])
		m.syncs = append(m.syncs, p.syncing)
		m.Sync(m.now, r, p.syncing.answer)
	case p.next == working:
		if err := m.Heartbeat(m.now, p.ref()); err != nil {
			m.failed(p, err)
		}
	}
	m.observe()
}

func (m *model) failed(p *program, err error) {
	switch p.next = toJoin; err {
	case kerr.UnknownMemberID:
		p.request.Member = ""
	case kerr.FencedInstanceID:
		p.next = fenced
	case kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.NotCoordinator:
	default:
		m.t.Fatalf("a program gets %v", err)
	}
}

// observe gives the programs their answers, and checks them.
func (m *model) observe() {
	for _, p := range m.programs {
		if c := p.joining; c != nil && c.done {
			switch p.joining = nil; c.err {
			case nil:
				m.checkJoined(p, c.value)
				p.request.Member, p.joined, p.next = c.value.Member, c.value, toSync
			case kerr.MemberIDRequired:
				p.request.Member = c.value.Member
			default:
				m.failed(p, c.err)
			}
		}
		if c := p.syncing; c != nil && c.done {
			if p.syncing = nil; c.err != nil {
				m.failed(p, c.err)
				continue
			}
			m.checkAssignment(p, string(c.value.Assignment))
			p.next = working
		}
	}
	if m.Idle() {
		clear(m.generations)
		clear(m.receivers)
	}
}

func (m *model) checkJoined(p *program, j Joined) {
	first, seen := m.generations[j.Generation]
	if !seen {
		first, m.generations[j.Generation] = j, j
	}
	if j.Protocol != first.Protocol || p.request.offer(j.Protocol) == nil || (j.Leader == j.Member) != (len(j.Members) > 0) && p.request.Instance == "" ||
		len(j.Members) > 0 && j.Leader != j.Member || m.generations[j.Generation+1].Generation > 0 {
		m.t.Fatalf("a program gets %+v, and another one has got %+v", j, first)
	}
}

// checkAssignment fails unless the leader of the program's generation has made the assignment for it, or for a static member that it has replaced.
func (m *model) checkAssignment(p *program, assignment string) {
	generation, member, _ := strings.Cut(assignment, " ")
	if generation != fmt.Sprint(p.joined.Generation) || member != p.request.Member && (p.request.Instance == "" || !strings.HasPrefix(member, p.request.Instance)) {
		m.t.Fatalf("%+v gets the assignment %q", p.ref(), assignment)
	}
	if other := m.receivers[assignment]; other != nil && other.request.Member != p.request.Member && m.Has("g", other.request.Member) && other.next == working {
		m.t.Fatalf("%+v and %+v have the same assignment", p.ref(), other.ref())
	}
	m.receivers[assignment] = p
}

// check compares the topics and the memory with the members, and asks who may commit.
func (m *model) check() {
	var topics []string
	about := m.Describe("g")
	for _, member := range about.Members {
		topics = append(topics, member.Topics...)
	}
	slices.Sort(topics)
	if got := slices.Sorted(m.Topics("g")); !slices.Equal(got, slices.Compact(topics)) || m.Idle() != (m.budget.Used() == 0) {
		m.t.Fatalf("the group %+v has the topics %v, and %d bytes", about, got, m.budget.Used())
	}
}

// TestModel has programs join, restart, give up calls, hang and leave in any order. Then those that are left must come to rest in one generation.
func TestModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &model{world: newWorld(t, 1<<30), generations: make(map[int32]Joined), receivers: make(map[string]*program)}
		wishes := func(r *JoinRequest) {
			r.Protocols = request("", "", rapid.SampledFrom([][]string{{"range"}, {"sticky", "range"}, {"range", "sticky"}}).Draw(t, "protocols")...).Protocols
			r.Topics = rapid.SampledFrom([][]string{{"a"}, {"a", "b"}, nil}).Draw(t, "topics")
		}
		start := func(t *rapid.T) {
			r := request("", rapid.SampledFrom([]string{"", "", "x", "y"}).Draw(t, "instance"))
			r.NeedsID, r.Owner.Name = rapid.Bool().Draw(t, "needs id"), rapid.SampledFrom([]string{"a", "b"}).Draw(t, "owner")
			wishes(&r)
			m.programs = append(m.programs, &program{request: r})
		}
		some := func(do func(p *program)) func(*rapid.T) {
			return func(t *rapid.T) {
				if len(m.programs) > 0 {
					do(m.programs[rapid.IntRange(0, len(m.programs)-1).Draw(t, "program")])
				}
			}
		}
		end := func(p *program) {
			m.programs = slices.DeleteFunc(m.programs, func(other *program) bool { return other == p })
		}
		all := func() {
			for _, p := range m.programs {
				m.act(p)
			}
		}
		start(t)
		t.Repeat(map[string]func(*rapid.T){
			"":        func(*rapid.T) { m.observe(); m.check() },
			"start":   start,
			"act":     some(m.act),
			"all act": func(*rapid.T) { all(); m.pass(gatherTime); m.observe(); all() },
			"crash":   some(end),
			"leave":   some(func(p *program) { _ = m.Leave(m.now, p.ref()); end(p) }),
			"give up": some(func(p *program) { p.joining, p.syncing = nil, nil }),
			"subscribe": some(func(p *program) {
				if p.next == working {
					wishes(&p.request)
					p.next = toJoin
				}
			}),
			"commit": some(func(p *program) {
				if p.joined.Generation > 0 && m.Commit(m.now, p.ref()) == nil && m.generations[p.joined.Generation+1].Generation > 0 {
					t.Fatalf("%+v may commit after its generation", p.ref())
				}
			}),
			"wait": func(t *rapid.T) {
				m.pass(rapid.SampledFrom([]time.Duration{time.Millisecond, gatherTime, session / 2, session, rebalance}).Draw(t, "time"))
			},
			"takeover": func(*rapid.T) { m.takeOver() },
			"new coordinator": func(t *rapid.T) {
				if rapid.IntRange(0, 4).Draw(t, "chance") == 0 {
					m.Reset()
				}
			},
		})

		for range 2 * rebalance / time.Second {
			all()
			m.pass(time.Second)
			m.observe()
		}
		m.programs = slices.DeleteFunc(m.programs, func(p *program) bool { return p.next == fenced })
		about := m.Describe("g")
		if len(about.Members) != len(m.programs) || len(m.programs) > 0 && about.State != Stable {
			t.Fatalf("%d programs are in the group %+v", len(m.programs), about)
		}
		for _, p := range m.programs {
			if err := m.Commit(m.now, p.ref()); err != nil || p.next != working {
				t.Fatalf("%+v does not work: %v", p, err)
			}
		}
		if m.pass(session); !m.Idle() || m.budget.Used() != 0 || len(m.memory.accounts) > 0 {
			t.Fatalf("after all programs have ended, %d bytes are in use", m.budget.Used())
		}
		if slices.ContainsFunc(m.joins, func(c *call[Joined]) bool { return !c.done }) || slices.ContainsFunc(m.syncs, func(c *call[Synced]) bool { return !c.done }) {
			t.Fatalf("a call is never answered")
		}
	})
}
