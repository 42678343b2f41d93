//go:build sim

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
)

func newClusterWithoutProbation(t *testing.T) *world {
	w := newWorld(t)
	w.configure = func(_ *machine, cfg *env.Config) { cfg.ProbationOff = true }
	w.boot(3)
	return w
}

func (m *machine) next() *machine { return m.w.machines[m.id%len(m.w.machines)] }

func (m *machine) probation() health.Probation {
	return m.next().node().Catalog.State().Nodes[uint64(m.id)].Probation
}

// hangAndRestart does what a liveness probe does with a node that hangs.
func (m *machine) hangAndRestart() {
	m.pause(true)
	time.Sleep(4 * time.Second)
	m.kill()
	m.start()
	m.w.await("start", patience, m.w.settled)
}

// leadsAfter waits until the node leads again, which must happen within 5 s after a time.
func (m *machine) leadsAfter(least time.Duration) {
	m.w.t.Helper()
	began := time.Now()
	m.w.catch("leadership", least+5*time.Second, 100*time.Millisecond, func() bool { return m.leads() > 0 })
	if took := time.Since(began); took < least {
		m.w.t.Errorf("node %d leads again after %v, want %v", m.id, took, least)
	}
}

func (w *world) awaitSick(about *machine, words string) {
	w.t.Helper()
	w.await("why", 10*time.Second, func() error {
		found := must(w.why(about.next()))
		for _, f := range found {
			if f.Kind == "node-sick" && f.About == fmt.Sprint("node ", about.id) && strings.Contains(f.What, words) {
				return nil
			}
		}
		return fmt.Errorf("it finds %+v", found)
	})
}

// terms returns the sum of the terms of all replicas, which each election raises.
func (w *world) terms() (sum uint64) {
	for _, m := range w.machines {
		for _, g := range m.node().Replicas.Groups() {
			sum += uint64(g.Term())
		}
	}
	return sum
}

func TestProbationGrowsWithRelapses(t *testing.T) {
	w, _ := busyCluster(t)
	m := pick(w.machines...)
	time.Sleep(2 * time.Second)
	m.hangAndRestart()
	m.leadsAfter(0)
	m.hangAndRestart()
	w.awaitSick(m, "on probation: it did not answer for a while")
	m.leadsAfter(57 * time.Second)

	m.hangAndRestart()
	for _, each := range w.machines {
		each.cutPower()
	}
	w.heal()
	w.await("start", patience, w.settled)
	if time.Sleep(15 * time.Second); m.leads() > 0 || m.probation() != (health.Probation{Cause: health.Silent, Strikes: 3}) {
		t.Errorf("after a restart of all nodes, it leads %d groups, and has %+v", m.leads(), m.probation())
	}
	must(m.node().Catalog.DrainNode(w.ctx, uint64(m.id), false))
	m.leadsAfter(0)
}

func TestRestartsEarnNoProbation(t *testing.T) {
	w, _ := busyCluster(t)
	m := pick(w.machines...)
	for _, end := range []func(){m.stop, m.kill, m.stop} {
		time.Sleep(2 * time.Second)
		end()
		time.Sleep(10 * time.Millisecond)
		m.isolate() // its address goes away, as that of a pod does
		time.Sleep(5 * time.Second)
		w.heal()
		w.await("start", patience, w.settled)
		if m.leadsAfter(0); m.probation() != (health.Probation{}) {
			t.Fatalf("the node has %+v", m.probation())
		}
	}
}

func TestSickNodeLeadsIfNoOtherCan(t *testing.T) {
	w, c := busyCluster(t)
	w.create(&adminv1.Stream{Name: "single", Replicas: 1})
	m := w.leader("single")
	m.stutter(time.Second, m.pause)
	w.until("the probation", func() bool { return m.probation().Strikes > 1 && m.leads() == 0 })
	w.publishMore(c, "single", 3, ledger{})

	for _, other := range []*machine{m.next(), m.next().next()} {
		must(other.node().Catalog.DrainNode(w.ctx, uint64(other.id), true))
	}
	w.until("the drain", func() bool { return m.leads() == 7 })
	w.succeeds("publish", 5*time.Second, func(ctx context.Context) error { return publishEverywhere(ctx, c) })
}

// reachesFollowers returns whether all members of the node's groups have answered it since a time.
func (m *machine) reachesFollowers(since time.Time) func() bool {
	return func() bool {
		silent := func(other raft.Member) bool { return other.Server != m.node().Self && other.Contact.Before(since) }
		return !slices.ContainsFunc(m.node().Replicas.Groups(), func(g *raft.Group) bool { return slices.ContainsFunc(g.Members(), silent) })
	}
}

// The others should not lead, but a node that stops is the worse choice.
func TestStoppingNodeGetsNoLeadershipBack(t *testing.T) {
	drain := func(m *machine) { must(m.node().Catalog.DrainNode(m.w.ctx, uint64(m.id), true)) }
	for name, harm := range map[string]func(*machine){
		"drained":      drain,
		"on probation": func(m *machine) { m.hangAndRestart(); m.hangAndRestart() },
	} {
		t.Run(name, func(t *testing.T) {
			w, _ := busyCluster(t)
			m := pick(w.machines...)
			time.Sleep(2 * time.Second)
			harm(m.next())
			drain(m.next().next())
			w.until("one leader", func() bool { return m.leads() == 7 })
			w.until("contact", m.reachesFollowers(time.Now()))
			w.succeeds("publish", time.Second, publishOne(w.connectOnlyTo(m), "a"))
			w.net.Cut(w.clients[len(w.clients)-1].IP, m.ip) // the node waits a moment for this client
			go m.stop()
			led := 7
			for ; m.node() != nil && m.leads() <= led; time.Sleep(100 * time.Microsecond) {
				led = m.leads()
			}
			if m.leads() > 0 {
				t.Errorf("the node led %d groups while it stopped, and then %d", led, m.leads())
			}
			w.until("the stop", func() bool { return m.node() == nil })
			w.heal()
			w.until("its leaderships", func() bool { return m.leads() == 7 })
		})
	}
}

func TestPlannedRestartsBreakNoLink(t *testing.T) {
	w := newCluster(t, 3)
	m := w.machines[pick(1, 2)]
	for range 4 {
		m.restart()
		w.await("restart", patience, w.settled)
		time.Sleep(8 * time.Second)
	}
	m.pause(true)
	defer m.pause(false)
	time.Sleep(4 * time.Second)
	if found := fmt.Sprint(must(w.why(m.next()))); !strings.Contains(found, "Its process hangs") || strings.Contains(found, "MTU") {
		t.Errorf("why finds %s", found)
	}
}

func TestNothingMovesIfAllAreSlow(t *testing.T) {
	for name, harm := range map[string]func(*machine){
		"slow disks":     func(m *machine) { m.disk.SyncTime = 400 * time.Millisecond },
		"almost as slow": func(m *machine) { m.disk.SyncTime = 70*time.Millisecond + 40*time.Millisecond*time.Duration(m.id/3) },
		"stalling disks": func(m *machine) { m.stutter(3*time.Second, m.hangDisk) },
		"pauses":         func(m *machine) { m.stutter(2*time.Second, m.pause) },
		"jitter":         func(m *machine) { m.setRoutes(Link{50 * time.Millisecond, 80 * time.Millisecond, LAN.BytesPerSecond}) },
		"narrow links":   func(m *machine) { m.setRoutes(Link{25 * time.Millisecond, LAN.Jitter, 16 << 10}) },
	} {
		t.Run(name, func(t *testing.T) {
			l, _ := newCluster(t, 3).startLoad(pick[uint32](1, 3))
			before := l.terms()
			for _, m := range l.machines {
				harm(m)
			}
			time.Sleep(20 * time.Second)
			l.heal()
			if time.Sleep(5 * time.Second); l.terms() != before {
				t.Errorf("the terms have risen from %d to %d", before, l.terms())
			}
		})
	}
}

// The others first find it silent, then close its links, and then see it return.
func TestOneFreezeEarnsAShortProbation(t *testing.T) {
	w, _ := busyCluster(t)
	m := pick(w.machines...)
	time.Sleep(2 * time.Second)
	m.pause(true)
	time.Sleep(2500*time.Millisecond + rand.N(3*time.Second))
	m.pause(false)
	time.Sleep(2 * time.Second)
	if m.leadsAfter(0); m.probation() != (health.Probation{Strikes: 1}) {
		t.Errorf("the node has %+v", m.probation())
	}
}

// Its links end at once, so no node finds it silent.
func TestBrokenLinksEarnProbation(t *testing.T) {
	w, _ := busyCluster(t)
	m := pick(w.machines...)
	for strikes := 1; strikes <= 2; strikes++ {
		w.until("its leadership", func() bool { return m.leads() > 0 && !m.probation().Active() })
		time.Sleep(2 * time.Second)
		m.isolate()
		m.run.host.Reset()
		time.Sleep(3 * time.Second)
		w.heal()
		w.until("the probation", func() bool { return m.probation().Strikes == strikes })
	}
	m.leadsAfter(time.Minute)
}

// The probation neither ends nor grows, because the stopped node is no witness.
func TestProbationOutlastsTheOutageOfAnotherNode(t *testing.T) {
	w, _ := busyCluster(t)
	m := pick(w.machines...)
	m.stutter(time.Second, m.pause)
	w.until("the probation", func() bool { return m.probation().Strikes > 1 && m.leads() == 0 })
	m.next().next().stop()
	if time.Sleep(3 * time.Minute); m.probation() != (health.Probation{Cause: health.Pausing, Strikes: 2}) || m.leads() > 0 {
		t.Errorf("the node leads %d groups, and has %+v", m.leads(), m.probation())
	}
}

func TestSickNodeGivesNothingToAFullOne(t *testing.T) {
	l, full := newCluster(t, 3).startLoad(12)
	l.fill(full)
	l.until("the handover", func() bool { return full.leads() == 0 })
	m := l.leader("a")
	m.stutter(time.Second, m.pause)
	l.until("the probation", func() bool { return m.probation().Strikes > 1 })
	m.repair()
	l.catch("handover", 3*time.Second, 100*time.Millisecond, func() bool { return m.leads() == 0 })
	l.measure(time.Second, 1) // clients find the new leaders
	if longest := l.measure(10*time.Second, 1)["ack"]; longest > time.Second || m.leads()+full.leads() > 0 {
		t.Errorf("an ack took %v; the sick node leads %d groups, and the full one %d", longest, m.leads(), full.leads())
	}
}

// Only the sick node reaches both others. Their readers get no records unless it leads.
func TestSickNodeLeadsAsABridge(t *testing.T) {
	l, m := newCluster(t, 3).startLoad(3)
	m.stutter(time.Second, m.pause)
	l.until("the probation", func() bool { return m.probation().Strikes > 1 && m.leads() == 0 })
	m.repair()
	a, b := m.next(), m.next().next()
	l.net.Cut(a.ip, b.ip)
	l.net.Cut(b.ip, a.ip)
	l.catch("bridge", 8*time.Second, 100*time.Millisecond, func() bool { return m.leads() == len(m.node().Replicas.Groups()) })
	l.measure(time.Second, 1) // the last transfers end
	before := l.terms()
	if l.measure(10*time.Second, 1); l.terms() != before {
		t.Errorf("the terms have risen from %d to %d", before, l.terms())
	}
	l.heal()
	l.catch("handover", 5*time.Second, 100*time.Millisecond, func() bool { return m.leads() == 0 })
}

func TestProbationOff(t *testing.T) {
	l, m := newClusterWithoutProbation(t).startLoad(3)
	before := l.terms()
	m.stutter(2*time.Second, m.pause)
	time.Sleep(12 * time.Second)
	if l.awaitSick(m, "its process stands still"); l.terms() != before || m.probation().Active() {
		t.Errorf("the terms have risen from %d to %d, and the node has %+v", before, l.terms(), m.probation())
	}
}
