//go:build !race

package coordinator

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

const (
	session   = 10 * time.Second
	rebalance = 30 * time.Second
)

type failer interface {
	Helper()
	Fatalf(string, ...any)
}

// world is a coordinator with a clock.
type world struct {
	*Coordinator
	t      failer
	now    time.Time
	budget *memory.Budget
}

func newWorld(t failer, limit int64) *world {
	w, ids := &world{t: t, now: time.Unix(1e9, 0), budget: &memory.New(3 * limit).State}, 0
	w.Coordinator = New(w.budget, func() string { ids++; return fmt.Sprint(ids) })
	return w
}

func (w *world) pass(d time.Duration) {
	w.now = w.now.Add(d)
	w.Tick(w.now)
}

// call is a Join or a Sync.
type call[T any] struct {
	done  bool
	value T
	err   error
}

func (c *call[T]) answer(value T, err error) {
	if c.done {
		panic("a call is answered twice")
	}
	*c = call[T]{true, value, err}
}

var errWaits = errors.New("no answer yet")

// is fails unless the call has this outcome.
func (c *call[T]) is(w *world, want error) T {
	w.t.Helper()
	if !c.done {
		w.is(errWaits, want)
	} else {
		w.is(c.err, want)
	}
	return c.value
}

func (w *world) is(got, want error) {
	w.t.Helper()
	if got != want {
		w.t.Fatalf("got %v, want %v", got, want)
	}
}

func request(member, instance string, protocols ...string) JoinRequest {
	r := JoinRequest{Group: "g", Member: member, Instance: instance, Session: session, Rebalance: rebalance, ProtocolType: "consumer", Topics: []string{"t"}}
	if len(protocols) == 0 {
		protocols = []string{"range"}
	}
	for _, name := range protocols {
		r.Protocols = append(r.Protocols, Protocol{name, []byte(name)})
	}
	return r
}

func (w *world) join(r JoinRequest) *call[Joined] {
	c := new(call[Joined])
	w.Join(w.now, r, c.answer)
	return c
}

// sync sends an assignment that names its generation and member, for each member that j has.
func (w *world) sync(j Joined) *call[Synced] {
	c, r := new(call[Synced]), SyncRequest{Ref: refOf(j), Assignments: make(map[string][]byte)}
	for _, m := range j.Members {
		r.Assignments[m.ID] = fmt.Append(nil, j.Generation, " ", m.ID)
	}
	w.Sync(w.now, r, c.answer)
	return c
}

func refOf(j Joined) Ref { return Ref{Group: "g", Member: j.Member, Generation: j.Generation} }

// stable makes a group with a member for each instance. The first one leads.
func (w *world) stable(instances ...string) (members []Joined) {
	w.t.Helper()
	var calls []*call[Joined]
	for _, instance := range instances {
		calls = append(calls, w.join(request("", instance)))
	}
	w.pass(gatherTime)
	for _, c := range calls {
		members = append(members, c.is(w, nil))
		w.sync(c.value).is(w, nil)
	}
	return members
}

// beat lets time pass while members send heartbeats.
func (w *world) beat(d time.Duration, members ...Joined) {
	for range d / time.Second {
		for _, m := range members {
			_ = w.Heartbeat(w.now, refOf(m))
		}
		w.pass(time.Second)
	}
}

func TestRules(t *testing.T) {
	for name, test := range map[string]func(w *world){
		"members that start together share the first generation": func(w *world) {
			a := w.join(request("", ""))
			w.pass(gatherTime - 1)
			b := w.join(request("", ""))
			w.pass(gatherTime - 1)
			a.is(w, errWaits)
			w.pass(1)
			if j := a.is(w, nil); j.Generation != 1 || len(j.Members) != 2 || b.is(w, nil).Leader != j.Member {
				w.t.Fatalf("the leader gets %+v", j)
			}
		},
		"a rebalance waits for a client that has got its id, for its session": func(w *world) {
			r := request("", "")
			r.NeedsID = true
			id := w.join(r).is(w, kerr.MemberIDRequired).Member
			a := w.join(request("", ""))
			w.pass(session - 1)
			a.is(w, errWaits)
			w.pass(1)
			a.is(w, nil)
			w.join(request(id, "")).is(w, kerr.UnknownMemberID)
		},
		"a silent member goes after its session": func(w *world) {
			m := w.stable("", "")
			w.beat(session-time.Second, m[0])
			w.is(w.Heartbeat(w.now, refOf(m[0])), nil)
			w.pass(time.Second)
			w.is(w.Heartbeat(w.now, refOf(m[0])), kerr.RebalanceInProgress)
			w.is(w.Commit(w.now, refOf(m[0])), nil)
			w.is(w.Commit(w.now, refOf(m[1])), kerr.UnknownMemberID)
		},
		"a member that does not join again goes at the deadline, unless it is static": func(w *world) {
			m := w.stable("", "pod")
			c := w.join(request("", ""))
			w.beat(rebalance-time.Second, m...)
			c.is(w, errWaits)
			w.pass(time.Second)
			if j := c.is(w, nil); j.Leader != j.Member || len(j.Members) != 2 || j.Members[0].Instance != "pod" {
				w.t.Fatalf("the new member gets %+v", j)
			}
			w.is(w.Heartbeat(w.now, refOf(m[0])), kerr.UnknownMemberID)
			w.is(w.Heartbeat(w.now, refOf(m[1])), kerr.IllegalGeneration)
		},
		"a leader that assigns nothing goes at the deadline": func(w *world) {
			a, b := w.join(request("", "")), w.join(request("", ""))
			w.pass(gatherTime)
			s := w.sync(b.is(w, nil))
			w.beat(rebalance-time.Second, a.value)
			s.is(w, errWaits)
			w.pass(time.Second)
			s.is(w, kerr.RebalanceInProgress)
			w.is(w.Heartbeat(w.now, refOf(a.value)), kerr.UnknownMemberID)
			w.join(request(b.value.Member, "")).is(w, nil)
		},
		"only the leader or a change begins a rebalance": func(w *world) {
			m := w.stable("", "")
			if j := w.join(request(m[1].Member, "")).is(w, nil); j.Generation != 1 {
				w.t.Fatalf("the follower gets %+v", j)
			}
			changed := w.join(request(m[1].Member, "", "range", "sticky"))
			changed.is(w, errWaits)
			w.sync(w.join(request(m[0].Member, "")).is(w, nil)).is(w, nil)
			w.join(request(m[0].Member, "")).is(w, errWaits)
		},
		"a static leader restarts without a rebalance, unless its topics change": func(w *world) {
			m := w.stable("pod", "")
			j := w.join(request("", "pod")).is(w, nil)
			if got := w.sync(j).is(w, nil).Assignment; j.Leader == j.Member || string(got) != "1 "+m[0].Member {
				w.t.Fatalf("it gets %+v and %q", j, got)
			}
			w.is(w.Heartbeat(w.now, refOf(m[1])), nil)
			w.join(request(m[0].Member, "pod")).is(w, kerr.FencedInstanceID)
			other := request("", "pod")
			other.Topics = []string{"u"}
			first := w.join(other)
			first.is(w, errWaits)
			w.join(other)
			first.is(w, kerr.FencedInstanceID)
		},
		"most members choose the protocol among those that all have": func(w *world) {
			a := w.join(request("", "", "own", "range", "sticky"))
			w.join(request("", "", "sticky", "range"))
			w.join(request("", "", "other", "sticky", "range"))
			w.join(request("", "", "own")).is(w, kerr.InconsistentGroupProtocol)
			w.pass(gatherTime)
			if j := a.is(w, nil); j.Protocol != "sticky" || string(j.Members[0].Metadata) != "sticky" {
				w.t.Fatalf("the leader gets %+v", j)
			}
			s := new(call[Synced])
			w.Sync(w.now, SyncRequest{Ref: refOf(a.value), Protocol: new("range")}, s.answer)
			s.is(w, kerr.InconsistentGroupProtocol)
		},
		"limits": func(w *world) {
			r := request("", "")
			for _, r.Session = range []time.Duration{-1, MinSession - 1, MaxSession + 1} {
				w.join(r).is(w, kerr.InvalidSessionTimeout)
			}
			w.join(request("", "", slices.Repeat([]string{"range"}, MaxProtocols+1)...)).is(w, kerr.InconsistentGroupProtocol)
			r.Session, r.NeedsID = session, true
			for range MaxMembers {
				w.join(r).is(w, kerr.MemberIDRequired)
			}
			w.join(r).is(w, kerr.GroupMaxSizeReached)
		},
	} {
		t.Run(name, func(t *testing.T) { test(newWorld(t, 1<<30)) })
	}
}

func TestGreedyClientLeavesRoom(t *testing.T) {
	const limit = 4 << 20
	w := newWorld(t, limit)
	m := w.stable("")
	for i := 0; ; i++ {
		r := request("", "")
		r.Group, r.Owner.Name, r.Protocols[0].Metadata = fmt.Sprint(i), "greedy", make([]byte, 10<<10)
		if _, full := errors.AsType[*memory.FullError](w.join(r).err); full {
			break
		}
		if w.budget.Used() > limit {
			t.Fatalf("%d bytes are in use", w.budget.Used())
		}
	}
	j, s := w.join(request(m[0].Member, "")).is(w, nil), new(call[Synced])
	w.Sync(w.now, SyncRequest{Ref: refOf(j), Assignments: map[string][]byte{j.Member: make([]byte, limit)}}, s.answer)
	if _, full := errors.AsType[*memory.FullError](s.err); !full {
		t.Errorf("an assignment that does not fit: %v", s.err)
	}
	w.sync(j).is(w, nil)
	if w.Reset(); w.budget.Used() != 0 {
		t.Errorf("%d bytes stay in use", w.budget.Used())
	}
}
