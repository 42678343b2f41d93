package prefetch

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// member has shares that are known by their numbers.
type member struct {
	Budgets
	t             *testing.T
	of            []*Share
	called, asked []int
}

type numbered struct {
	m *member
	n int
}

func (p numbered) Called()     { p.m.called = append(p.m.called, p.n) }
func (p numbered) Asked() bool { p.m.asked = append(p.m.asked, p.n); return false }

// lineOf returns a budget of 100 bytes, in which share 0 has claimed and the others wait.
func lineOf(t *testing.T, shares int) *member {
	m := &member{t: t}
	for n := range shares {
		m.of = append(m.of, m.Join("c", "m", 100, numbered{m, n}))
		if room := m.of[n].Claim(1); (room > 0) != (n == 0) {
			t.Fatalf("share %d has %d bytes", n, room)
		}
	}
	return m
}

func (m *member) calls(want ...int) {
	m.t.Helper()
	if !slices.Equal(m.called, want) {
		m.t.Fatalf("called %v, want %v", m.called, want)
	}
	m.called = nil
}

func TestSharesTakeTurns(t *testing.T) {
	const shares = 2000
	m := lineOf(t, shares)
	for n := range 2 * shares {
		s := m.of[n%shares]
		s.Spend(150, 0)
		s.Claim(1)
		s.Credit(50)
		m.calls()
		s.Credit(1 << 63) // a surplus gives no room
		m.calls((n + 1) % shares)
	}
}

func TestShareFreesItsRoom(t *testing.T) {
	for name, free := range map[string]func(*member, *Share){
		"passes":         func(_ *member, s *Share) { s.Pass() },
		"finds nothing":  func(_ *member, s *Share) { s.Claim(1) },
		"pauses":         func(_ *member, s *Share) { s.Spend(100, 0); s.Pause(true) },
		"leaves":         func(m *member, s *Share) { s.SetUnsent(MostUnsent); s.Spend(100, 0); m.Leave(s) },
		"leaves in turn": func(m *member, s *Share) { m.Leave(s); s.Spend(100, 0) },
		"hangs":          func(m *member, _ *Share) { m.Sweep(); m.calls(); m.Sweep() },
		"is read":        func(m *member, s *Share) { s.SetUnsent(MostUnsent); s.Spend(1, 1); m.calls(); s.SetUnsent(0) },
	} {
		t.Run(name, func(t *testing.T) {
			m := lineOf(t, 3)
			free(m, m.of[0])
			if m.calls(1); m.of[1].Claim(1) < 99 {
				t.Error("the next share has no room")
			}
		})
	}
}

func TestLateTurnsExceedTheBudgetOnlySoFar(t *testing.T) {
	m := lineOf(t, 5)
	for _, s := range m.of[1:] {
		m.Sweep()
		m.Sweep()
		s.Claim(1)
	}
	for n, s := range m.of {
		if fits := s.Fits(); fits != (n < 3) {
			t.Fatalf("share %d fits: %t", n, fits)
		} else if fits {
			s.Spend(wire.MaxBatch, 0)
		}
	}
}

func TestDemandIsShared(t *testing.T) {
	m := lineOf(t, 4)
	b := m.of[0].Budget
	b.Ask(2)
	b.Resize(1 << 30)
	m.calls()
	m.of[0].Spend(1, 1)
	m.calls(1)
	m.of[1].Spend(1, 1)
	m.calls()
	b.Ask(1)
	if m.calls(2); !slices.Equal(m.asked, []int{0, 1}) {
		t.Errorf("asked %v", m.asked)
	}
	if b.Ask(0); m.of[2].Claim(1) > 0 {
		t.Error("a turn without demand")
	}
	b.Ask(1)
	m.calls(2) // it has kept its place
	for _, s := range m.of {
		m.Leave(s)
	}
	if len(m.all) > 0 {
		t.Error("the budget stays without shares")
	}
}
