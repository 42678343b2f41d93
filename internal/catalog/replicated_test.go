package catalog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Every node can change the catalog and sees its change in its own state at once. All times come from the leader's clock.
func TestAnyNodeChangesTheCatalog(t *testing.T) {
	const day = 24 * time.Hour
	began := time.Now()
	ahead := func(node uint64) time.Duration { return time.Duration(node-1) * 2 * day }
	c, all := newTestCluster(t, 3, func(node uint64) time.Time { return time.Now().Add(ahead(node)) })
	ofLeader := func(ms int64, leader uint64) bool {
		return time.UnixMilli(ms).Add(-ahead(leader)).Sub(began).Abs() < day
	}
	for i, m := range all {
		name := fmt.Sprintf("s%d", i)
		st, err := m.CreateStream(t.Context(), StreamSpec{Name: name})
		if err != nil || m.State().Stream(name) != st || st.Replicas != 3 {
			t.Fatalf("%s through node %d: %+v, %v", name, i+1, st, err)
		}
		if !ofLeader(st.Created, 1) {
			t.Errorf("%s was created at %s", name, time.UnixMilli(st.Created))
		}
		if _, err := m.CreateStream(t.Context(), StreamSpec{Name: name}); !errors.Is(err, ErrStreamExists) {
			t.Errorf("%s again: %v", name, err)
		}
	}
	if _, err := all[1].CreateStream(t.Context(), StreamSpec{Name: "s2"}, CheckOnly()); !errors.Is(err, ErrStreamExists) {
		t.Errorf("a check for a stream that another node has created: %v", err)
	}
	if st, err := all[2].DeleteStream(t.Context(), "s0"); err != nil || !ofLeader(st.Deleted, 1) {
		t.Errorf("deleted: %+v, %v", st, err)
	}
	seen := map[uint64]bool{}
	for range 3 {
		for i, m := range all {
			id, err := m.MintProducer(t.Context())
			if err != nil || seen[id] {
				t.Fatalf("producer id %d, %v", id, err)
			}
			seen[id] = true
			other := all[(i+1)%3]
			if err := other.Confirm(t.Context()); err != nil || !other.Minted(id) {
				t.Errorf("producer id %d counts as never given on another node: %v", id, err)
			}
		}
	}
	c.same(all...)

	if err := all[0].Group().Transfer(t.Context(), "2.1"); err != nil {
		t.Fatal(err)
	}
	if st, err := all[0].DeleteStream(t.Context(), "s1"); err != nil || !ofLeader(st.Deleted, 2) {
		t.Errorf("deleted under the next leader: %+v, %v", st, err)
	}
}

// When the leader is isolated, the others go on without it. The old leader cannot change anything, and later gets their state.
func TestLeaderCutOff(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	c.net.isolate("1.1", true)
	waits := make(chan error, 1)
	go func() { // proposed while no reachable node leads
		_, err := all[2].CreateStream(t.Context(), StreamSpec{Name: "while-nobody-leads"})
		waits <- err
	}()
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := all[0].CreateStream(short, StreamSpec{Name: "lost"}); !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, raft.ErrUnknownOutcome) {
		t.Errorf("through the leader that is cut off: %v", err)
	}
	if err := all[1].Group().Campaign(); err != nil { // instead of waiting for the timer; 3.1 wins if its log is longer
		t.Fatal(err)
	}
	next := c.leader(all[1], all[2])
	if err := <-waits; err != nil {
		t.Errorf("a change that waited for a leader: %v", err)
	}
	if _, err := next.CreateStream(t.Context(), StreamSpec{Name: "lost", Subjects: []string{"other"}}); err != nil {
		t.Errorf("a stream that only the old leader wrote blocks its name: %v", err)
	}
	c.net.isolate("1.1", false)
	s := c.same(all...)
	if len(s.Streams) != 2 || s.Stream("lost").Subjects[0] != "other" {
		t.Errorf("streams %+v", s.Streams)
	}
}

// A node that joins late, and one that was away for long, get the catalog from a snapshot. They are told of each stream that the
// snapshot changes.
func TestCatchUpBySnapshot(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	if _, err := all[0].CreateStream(t.Context(), StreamSpec{Name: "old"}); err != nil {
		t.Fatal(err)
	}
	c.same(all...)
	c.net.isolate("3.1", true)
	if _, err := all[0].PurgeStream(t.Context(), all[0].State().Stream("old").ID, WithForce()); err != nil {
		t.Fatal(err)
	}
	made, purge := 0, all[0].State().Index
	for log := all[0].cfg.Log; log.Bounds().First <= purge; made++ { // until only a snapshot has the purge
		if _, err := all[0].CreateStream(t.Context(), StreamSpec{Name: fmt.Sprintf("s%d", made)}); err != nil {
			t.Fatal(err)
		}
	}
	for len(all[2].changes) > 0 {
		<-all[2].changes
	}
	c.net.isolate("3.1", false)
	late := c.add(all[1], "late:1", 0)
	all = append(all, late)
	s := c.same(all...)
	if len(s.Streams) != made || len(s.Nodes) != 4 {
		t.Errorf("%d streams, %d nodes", len(s.Streams), len(s.Nodes))
	}
	if _, err := late.CreateStream(t.Context(), StreamSpec{Name: "last"}); err != nil {
		t.Fatal(err)
	}
	for _, m := range all[2:] {
		told := map[string]bool{}
		for !told["last"] {
			told[<-m.changes] = true
		}
		if !told["s0"] || !told[fmt.Sprintf("s%d", made-1)] || told["-old"] != (m == all[2]) {
			t.Errorf("node %s was told of %v", m.node.Server(), told)
		}
	}
}

// A node that runs on an old copy of its data, or that was replaced, gets an error that says so. It changes nothing.
func TestOldCopyIsRefused(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	all[2].stop()
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(all[2].dir)); err != nil {
		t.Fatal(err)
	}
	boots := c.boots
	again := c.start(all[2].node, all[2].dir, false)
	again.stop()
	c.boots = boots // the copy continues from its own, older count
	old, err := c.tryStart(all[2].node, copied, false)
	const released = "restored from an old copy" // nodes of version 0.2 search for it
	if !errors.Is(err, ErrOldCopy) || !strings.Contains(err.Error(), "--replace 3") || !strings.Contains(err.Error(), released) {
		t.Fatalf("the old copy: %v", err)
	}
	old.stop()

	if _, err := all[1].AddNode(t.Context(), "n3:1", 0); !errors.Is(err, ErrAddressTaken) {
		t.Errorf("an address that is taken: %v", err)
	}
	c.boots = 100
	replaced := c.add(all[1], "n3:1", 3)
	eventually(t, "the replacement to vote", func() bool {
		var voters []raft.ServerID
		for _, m := range all[0].Group().Members() {
			if m.Voter {
				voters = append(voters, m.Server)
			}
		}
		slices.Sort(voters)
		return slices.Equal(voters, []raft.ServerID{"1.1", "2.1", "3.2"})
	})
	c.same(all[0], all[1], replaced)
	if err := all[0].State().NodeKnown(3, 1, 200, "r"); !errors.Is(err, ErrNodeReplaced) {
		t.Errorf("the node that was replaced: %v", err)
	}
}

// When its Raft group restarts, the machine goes back to a snapshot. Only callers with unfinished commands notice: their outcome is
// unknown.
func TestStateGoesForward(t *testing.T) {
	told := 0
	m := newMachine(func(*Stream, bool) { told++ }, func(err error) { t.Error(err) })
	create := func(index storage.Index, name, proposal string) storage.Entry {
		return storage.Entry{Index: index, Payload: fmt.Appendf(nil,
			`{"format":1,"op":"create-stream","node":1,"proposal":%q,"create":{"Name":%q,"Subjects":[%q],"Partitions":1,"Replicas":1}}`, proposal, name, name)}
	}
	m.Apply(create(5, "a", ""))
	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(create(6, "b", ""))
	newest := m.state.Load()
	id, answer := m.proposals.begin()
	if err := m.Restore(snapshot); err != nil {
		t.Fatal(err)
	}
	if m.state.Load() != newest || told != 2 {
		t.Errorf("after a restart the state has index %d, %d changes told", m.state.Load().Index, told)
	}
	if r := <-answer; !errors.Is(r.err, raft.ErrUnknownOutcome) {
		t.Errorf("a command under way: %+v", r)
	}
	m.Apply(create(6, "b", ""))
	if m.state.Load() != newest || told != 2 {
		t.Errorf("after it was applied again the state has index %d, %d changes told", m.state.Load().Index, told)
	}
	m.Apply(create(7, "c", id))
	if r := <-answer; r.err != nil || m.state.Load().Stream("c") != r.stream || m.state.Load().Stream("b") == nil || told != 3 {
		t.Errorf("the next command: %+v, %d changes told", r, told)
	}
}

func TestVoters(t *testing.T) {
	now := time.Now()
	voter := func(id raft.ServerID) raft.Member { return raft.Member{Server: id, Voter: true} }
	learner := func(id raft.ServerID) raft.Member { return raft.Member{Server: id, Contact: now} }
	for name, tc := range map[string]struct {
		nodes uint64
		have  []raft.Member
		want  []raft.ServerID
	}{
		"one":                     {1, []raft.Member{voter("1.1")}, []raft.ServerID{"1.1"}},
		"two":                     {2, []raft.Member{voter("1.1"), learner("2.1")}, []raft.ServerID{"1.1"}},
		"four":                    {4, []raft.Member{voter("1.1"), learner("4.1"), learner("3.1"), learner("2.1")}, []raft.ServerID{"1.1", "2.1", "3.1"}},
		"one does not answer":     {4, []raft.Member{voter("1.1"), {Server: "2.1"}, learner("3.1"), learner("4.1")}, []raft.ServerID{"1.1", "3.1", "4.1"}},
		"it comes back":           {4, []raft.Member{voter("1.1"), learner("2.1"), voter("3.1"), voter("4.1")}, []raft.ServerID{"1.1", "3.1", "4.1"}},
		"a voter is replaced":     {4, []raft.Member{voter("1.1"), voter("2.0"), voter("3.1"), learner("4.1")}, []raft.ServerID{"1.1", "2.1", "3.1"}},
		"six, of whom five count": {6, []raft.Member{voter("1.1"), voter("6.1")}, []raft.ServerID{"1.1", "6.1", "2.1", "3.1", "4.1"}},
	} {
		voters, learners := nodes(t, tc.nodes).servers(tc.have, now)
		if !slices.Equal(voters, tc.want) || len(voters)+len(learners) != int(tc.nodes) {
			t.Errorf("%s: voters %v, learners %v, want %v", name, voters, learners, tc.want)
		}
	}
}

// The group does not wait for the vote of a node that has abandoned its join. A replacement inherits its vote.
func TestVotersWithoutAbandonedJoin(t *testing.T) {
	s := nodes(t, 4)
	s.change(opAddNode, Node{Address: "abandoned:1"})
	s.change(opAddNode, Node{ID: 2})
	have := []raft.Member{{Server: "1.1", Voter: true}, {Server: "2.1", Voter: true}, {Server: "3.1", Voter: true}}
	voters, learners := s.servers(have, time.Now())
	if !slices.Equal(voters, []raft.ServerID{"1.1", "2.2", "3.1"}) || !slices.Equal(learners, []raft.ServerID{"4.1", "5.1"}) {
		t.Errorf("voters %v, learners %v", voters, learners)
	}
}

// A request to join does not replace the node of a request that has overtaken it.
func TestOvertakenJoin(t *testing.T) {
	_, all := newTestCluster(t, 3, nil)
	for i, replace := range []uint64{0, 4} {
		seen := all[1].State()
		n, err := all[1].AddNodeAsOf(t.Context(), "n4:1", replace, seen)
		if err != nil || n.ID != 4 || n.Incarnation != uint64(i+1) {
			t.Fatalf("replace %d, the first request: %+v, %v", replace, n, err)
		}
		if n, err := all[2].AddNodeAsOf(t.Context(), "n4:1", replace, seen); !errors.Is(err, raft.ErrRefused) {
			t.Fatalf("replace %d, the late request: %+v, %v", replace, n, err)
		}
	}
}

// A node that is being removed gives up its vote as soon as another one can take it.
func TestVotersLeave(t *testing.T) {
	now := time.Now()
	voter := func(id raft.ServerID) raft.Member { return raft.Member{Server: id, Voter: true} }
	for name, tc := range map[string]struct {
		nodes    uint64
		learners []raft.Member
		want     []raft.ServerID
	}{
		"no other":         {3, nil, []raft.ServerID{"1.1", "3.1", "2.1"}},
		"another":          {4, []raft.Member{{Server: "4.1", Contact: now}}, []raft.ServerID{"1.1", "3.1", "4.1"}},
		"one that is down": {4, []raft.Member{{Server: "4.1"}}, []raft.ServerID{"1.1", "3.1", "2.1"}},
	} {
		s := nodes(t, tc.nodes)
		s.change(opRemoveNode, Node{ID: 2, Removing: true})
		voters, _ := s.servers(append([]raft.Member{voter("1.1"), voter("2.1"), voter("3.1")}, tc.learners...), now)
		if !slices.Equal(voters, tc.want) {
			t.Errorf("%s: voters %v, want %v", name, voters, tc.want)
		}
	}
}
