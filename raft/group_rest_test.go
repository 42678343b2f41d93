package raft

import (
	"slices"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// rest prepares a test: it waits until the group rests, and has done so for longer than any of its timers.
func (w *watchedTrio) rest(leader ServerID) {
	w.t.Helper()
	w.wantRest(leader, 5*watchedTimeout)
}

// longRest is for tests of the rest itself.
const longRest = 10 * time.Minute

// wantRest waits until the group rests, and checks that it then sends nothing and keeps its leader for d.
func (w *watchedTrio) wantRest(leader ServerID, d time.Duration) {
	w.t.Helper()
	term := w.replicas[leader].Group().Term()
	pass(15 * time.Second)
	w.count()
	pass(d)
	if got := w.count(); len(got) != 0 {
		w.t.Fatalf("an idle group has sent %+v", got)
	}
	w.wantLeader(leader, term)
}

func (w *watchedTrio) wantLeader(leader ServerID, term storage.Term) {
	w.t.Helper()
	for id, p := range w.replicas {
		g := p.Group()
		if g.Leader() != leader || g.Term() != term || time.Since(lastContact(g)) >= watchedTimeout {
			w.t.Fatalf("%s follows %q in term %d, last heard at %v; want %s in term %d", id, g.Leader(), g.Term(), lastContact(g), leader, term)
		}
	}
	g := w.replicas[leader].Group()
	for _, m := range g.Members() {
		if !g.isResponsive(m) {
			w.t.Fatalf("the leader has not heard from %+v", m)
		}
	}
}

// successor lets time pass until a follower of 1.1 leads, at most for limit.
func (w *watchedTrio) successor(limit time.Duration) ServerID {
	w.t.Helper()
	for end := time.Now().Add(limit); time.Now().Before(end); pass(100 * time.Millisecond) {
		if i := slices.IndexFunc(threeServers[1:], func(id ServerID) bool { return w.replicas[id].IsLeader() }); i >= 0 {
			return threeServers[1+i]
		}
	}
	w.t.Fatalf("no follower leads after %v", limit)
	return ""
}

// elections is enough simulated time for raft's timers to elect a leader, even after several split votes.
const elections = 20 * watchedTimeout

func TestAnIdleGroupRestsAndWakesAtOnce(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		term := w.replicas["1.1"].Group().Term()
		for range 3 {
			w.wantRest("1.1", longRest)
			began := time.Now()
			w.publish("1.1")
			if took := time.Since(began); took != 0 {
				t.Errorf("the first publish has waited for %v of simulated time", took)
			}
			for id, p := range w.replicas {
				if p.HighWatermark() != storage.Offset(w.next) || p.Group().current().trans.rests() {
					t.Errorf("%s has the high watermark %d, or still rests", id, p.HighWatermark())
				}
			}
		}
		w.wantLeader("1.1", term)
	})
}

func TestRestingFollowersReplaceTheirLeader(t *testing.T) {
	for name, fault := range map[string]func(*watchedTrio){
		"its node is silent": func(w *watchedTrio) { w.silence("1.1") },
		"its node is killed": func(w *watchedTrio) { w.net.muxes["1.1"].Close() },
		"its replica stops":  func(w *watchedTrio) { w.replicas["1.1"].Close() },
		"its replica fails":  func(w *watchedTrio) { w.replicas["1.1"].Group().fail(errDisk) },
		"its disk hangs": func(w *watchedTrio) {
			leader := w.replicas["1.1"]
			_, release := leader.node.fs.holdSync()
			w.t.Cleanup(release)
			go leader.Group().Barrier(w.t.Context()) // followers get a barrier only after the leader's sync
		},
	} {
		t.Run(name, func(t *testing.T) {
			watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
				w.publish("1.1")
				w.rest("1.1")
				fault(w)
				w.publish(w.successor(elections))
			})
		})
	}
}

func TestARestingLeaderNoticesThatItIsCutOff(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.rest("1.1")
		w.silence("1.1")
		pass(mux.AliveFor + watchedTimeout + mux.PingAfter)
		if w.replicas["1.1"].IsLeader() {
			t.Fatal("it still leads")
		}
		next := w.successor(elections)
		w.silence("")
		w.wantRest(next, longRest)
	})
}

// The node's detector of failures calls Campaign. It does not wait for any timer.
func TestARestingFollowerCampaignsAtOnce(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.rest("1.1")
		w.net.muxes["1.1"].Close()
		began := time.Now()
		must(t, w.replicas["3.1"].Group().Campaign())
		w.replicas["3.1"].lead()
		if took := time.Since(began); took != 0 {
			t.Errorf("the election has taken %v of simulated time", took)
		}
	})
}

func TestRestsEndWithoutAnElection(t *testing.T) {
	for name, event := range map[string]func(*watchedTrio){
		"the connections break": func(w *watchedTrio) { w.net.cut("1.1") },
		"a follower is silent for a while": func(w *watchedTrio) {
			w.silence("2.1")
			pass(time.Minute)
			w.silence("")
		},
		"a follower opens its log again": func(w *watchedTrio) {
			old := w.replicas["2.1"]
			old.Close()
			old.node.close()
			old.node.open()
			w.start("2.1", old.node)
		},
	} {
		t.Run(name, func(t *testing.T) {
			watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
				w.publish("1.1")
				w.rest("1.1")
				event(w)
				w.wantRest("1.1", longRest)
				if high := w.replicas["2.1"].HighWatermark(); high != 1 {
					t.Errorf("the follower has the high watermark %d", high)
				}
			})
		})
	}
}

func TestARestingLeaderHandsOver(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.rest("1.1")
		must(t, w.replicas["1.1"].Group().Transfer(t.Context(), "3.1"))
		w.replicas["3.1"].lead()
		w.wantRest("3.1", longRest)
	})
}

// Followers that refuse the request to rest continue to get heartbeats.
func TestFollowersThatCannotRest(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.mu.Lock()
		w.alter = func(_ uint32, kind *uint8) {
			if *kind == rpc.KindRest {
				*kind = unknownKind
			}
		}
		w.mu.Unlock()
		term := w.replicas["1.1"].Group().Term()
		for range 600 {
			pass(time.Second)
			w.wantLeader("1.1", term)
		}
	})
}

// The followers take turns, so that a pause of the leader's process does not end its lease.
func TestARestingLeaderHasHeardOfAMajorityLately(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.rest("1.1")
		for range 50 {
			pass(100 * time.Millisecond)
			m := w.replicas["1.1"].Group().Members()
			if age := min(time.Since(m[1].Contact), time.Since(m[2].Contact)); age > mux.RestBeat/2 {
				t.Fatalf("its last contact was %v ago", age)
			}
		}
	})
}

// lastContact returns when a replica last heard from its leader: now, if it leads or rests.
func lastContact(g *Group) time.Time {
	r := g.current()
	if r.raft.State() == hraft.Leader || r.trans.rests() {
		return time.Now()
	}
	return r.raft.LastContact()
}
