package raft

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// followerPartition starts server 2.1 of three as a partition, on a node with peers. If its log is empty, it gets its first two entries.
func (n *testNode) followerPartition(t *testing.T) *testPartition {
	t.Helper()
	p := n.partition(func(c *PartitionConfig) { c.Server, c.Join, c.Peers = "2.1", true, &scriptedPeers{} })
	if n.log.Bounds().Last == 0 {
		first := &hraft.Log{Index: 1, Term: 1, Type: hraft.LogConfiguration, Data: configurationOf(trioIDs)}
		if !appendTo(t, p.Group(), 1, 0, 0, 0, first, noop(2, 1)).Success {
			t.Fatal("the first entries were refused")
		}
	}
	return p
}

// trimmedLeader answers surveys as a leader that has deleted its first ten entries.
type trimmedLeader struct{ NoPeers }

func (p trimmedLeader) Call(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	req, ok := request.(*rpc.SurveyRequest)
	if !ok {
		return p.NoPeers.Call(ctx, group, to, request, response, body)
	}
	*response.(*rpc.SurveyResponse) = rpc.SurveyResponse{End: rpc.Position{Term: 1, Index: 10}, First: 11, Leads: true, Next: req.To}
	return nil
}

// truncatedFollower restarts the follower with a trimmedLeader, and waits until it has given up its corrupt entries.
func (n *testNode) truncatedFollower(t *testing.T) *testPartition {
	t.Helper()
	p := n.partition(func(c *PartitionConfig) { c.Server, c.Join, c.Peers = "2.1", true, trimmedLeader{} })
	eventually(t, "the repair", func() bool { return !p.Group().Repairing() })
	return p
}

// A follower restarts after a kill and has damage in entries that it had acknowledged. The leader and its term stay the same.
func TestAFollowerCutsADamagedLogAndGetsItAgain(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	var entries []*hraft.Log
	for i := uint64(3); i <= 7; i++ {
		entries = append(entries, command(i, 1, sealed(1, i-2, i-3, 2)))
	}
	// These are two writes. The second one proves that the first was synced, so damage there is not a torn tail.
	if !appendTo(t, p.Group(), 1, 2, 1, 0, entries[:4]...).Success || !appendTo(t, p.Group(), 1, 6, 1, 7, entries[4]).Success {
		t.Fatal("refused")
	}
	k := n.copyKilled()
	p.Close()
	k.damage(entries[2].Data, entries[2].Data) // entry 5
	for range 2 {                              // the second start comes before the leader has sent anything
		k.open()
		q := k.truncatedFollower(t)
		if last := k.log.Bounds().Last; last != 4 {
			t.Fatalf("the log ends at %d", last)
		}
		if hw := q.HighWatermark(); hw > 4 {
			t.Fatalf("the high watermark is %d, above the end of the log", hw)
		}
		// It votes as if it had all entries: for a candidate with entry 7, not for one with entry 6, although its log ends at 4.
		if _, err := q.Group().Deliver(&hraft.RequestVoteRequest{
			RPCHeader: header("1.1"), Term: 2, LastLogIndex: 6, LastLogTerm: 1, LeadershipTransfer: true,
		}); err == nil {
			t.Fatal("it votes for a candidate that lacks entries which it had acknowledged")
		}
		if err := q.Group().current().trans.RequestVote("1.1", "1.1", &hraft.RequestVoteRequest{}, &hraft.RequestVoteResponse{}); err == nil {
			t.Fatal("it starts an election although it lacks acknowledged entries")
		}
		q.Close()
		k.close()
	}
	k.open()
	q := k.truncatedFollower(t)
	if appendTo(t, q.Group(), 1, 7, 1, 7).Success { // the leader finds out where to begin
		t.Fatal("entries after a gap were accepted")
	}
	if !appendTo(t, q.Group(), 1, 4, 1, 7, entries[2:]...).Success {
		t.Fatal("the entries were refused")
	}
	if !appendTo(t, q.Group(), 1, 7, 1, 8, command(8, 1, sealed(1, 6, 5, 2))).Success {
		t.Fatal("the next entry of the same leader was refused")
	}
	if !askVote(t, q.Group(), 2, 8, 1) {
		t.Fatal("no vote, although the log is complete")
	}
	q.Close()
	wantRecords(t, k.log, 0, 0, 2, 2, 2, 2, 2, 2)
	if hw := q.HighWatermark(); hw != 12 {
		t.Fatalf("high watermark %d", hw)
	}
}

// Damage below the newest snapshot hides nothing that the next entry needs.
func TestDamageBelowTheSnapshotAndTheSameTerm(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	e := sealed(1, 1, 0, 2)
	if !appendTo(t, p.Group(), 1, 2, 1, 4, command(3, 1, e), noop(4, 1)).Success {
		t.Fatal("refused")
	}
	eventually(t, "the entry", func() bool { return p.HighWatermark() == 2 })
	p.Close() // takes a snapshot
	n.close()
	n.damage(e, e)
	n.open()
	p = n.followerPartition(t)
	if !appendTo(t, p.Group(), 1, 4, 1, 5, command(5, 1, sealed(1, 2, 1, 2))).Success {
		t.Fatal("refused")
	}
	p.Close()
	if h, err := n.log.Header(5); err != nil || h.Records != 2 || h.Base != 2 {
		t.Fatalf("the entry has %+v (%v)", h, err)
	}
}

// A replica that has lost acknowledged entries must not vote, whatever its configuration says.
func TestAJoinedReplicaThatLostItsLogDoesNotStart(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	if !appendTo(t, g, 5, 2, 1, 3, command(3, 5, []byte("acknowledged"))).Success {
		t.Fatal("refused")
	}
	g.Stop()
	n.close()
	must(t, os.RemoveAll(filepath.Join(n.dir, "partitions")))
	n.open()
	_, _, err := n.startGroup(func(c *GroupConfig) { c.Server, c.Join = "2.1", true })
	wantErr(t, err, ErrLogLost)
}

// A replica that has heard of a leader, but never got an entry, has lost nothing.
func TestAReplicaThatNeverHadEntriesJoinsAgain(t *testing.T) {
	n := newNode(t)
	n.open()
	join := func(c *GroupConfig) { c.Server, c.Join = "2.1", true }
	g, _, err := n.startGroup(join)
	must(t, err)
	appendTo(t, g, 5, 0, 0, 0)
	g.Stop()
	g, _, err = n.startGroup(join)
	must(t, err)
	g.Stop()
}

// An entry of the leader is damaged, and a follower that was away needs it. It gets the entry from another replica.
func TestADamagedEntryOfTheLeaderIsNeverSent(t *testing.T) {
	soon := func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.CommitTimeout = 50 * time.Millisecond // the leader tries again after that time
	}
	g := newTrio(t, soon, func(c *storage.Config) { c.HotBytes = -1 })
	leader := g.leader()
	g.net.isolate("3.1", true)
	for i := range uint64(10) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 500)).Err)
	}
	eventually(t, "the second replica", func() bool { return g.replicas["2.1"].HighWatermark() == 10 })
	leader.node.damage(batch(7, 4, 500), batch(7, 4, 500))
	g.net.isolate("3.1", false)
	eventually(t, "the third replica", func() bool { return g.replicas["3.1"].HighWatermark() == 10 })
	if got := g.replicas["3.1"].readAll(500); len(got) != 10 || got[4].data != string(batch(7, 4, 500)) {
		t.Fatalf("the third replica has %d records", len(got))
	}
}

// Only a leader that knows the entry to be lost can send it.
func TestAnEntryWithoutPayloadIsRefused(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	_, err := p.Group().Deliver(&hraft.AppendEntriesRequest{
		RPCHeader: header("1.1"), Term: 1, PrevLogEntry: 2, PrevLogTerm: 1, Entries: []*hraft.Log{command(3, 1, nil)},
	})
	wantErr(t, err, ErrClosed)
	p.Close()
	must(t, p.Group().Failed())
	wantRecords(t, n.log, 0, 0)
}

// silentPeers never answers.
type silentPeers struct{ NoPeers }

func (silentPeers) Call(ctx context.Context, _ uint64, _ ServerID, _, _ any, _ io.Reader) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestStopDoesNotWaitForPeers(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _, err := n.startGroup(func(c *GroupConfig) {
		c.Voters, c.Peers = []ServerID{"1.1", "2.1"}, silentPeers{} // starts an election at once
		c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour
	})
	must(t, err)
	stopped := make(chan struct{})
	go func() { g.Stop(); close(stopped) }()
	wait(t, stopped, "the end of Stop")
}

// A follower answers heartbeats only after its sync. A sync of 2.6 s must not cause an election, which would begin
// after 4 s.
func TestASlowSyncKeepsTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newTrio(t, func(_ ServerID, c *PartitionConfig) {
			c.HeartbeatTimeout, c.ElectionTimeout = 4*time.Second, 4*time.Second
		})
		leader := g.leader()
		must(t, leader.publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)).Err)
		term := leader.Group().Term()
		var release []func()
		for id, p := range g.replicas {
			if id != leader.id() {
				_, r := p.node.fs.holdSync()
				release = append(release, r)
			}
		}
		must(t, leader.Publish(&Pending{Producer: 7, Sequence: 1, Count: 1}, batch(7, 1, 100)))
		time.Sleep(2600 * time.Millisecond) // the test needs a sync of this length
		for _, r := range release {
			r()
		}
		if pend := leader.take(1)[0]; pend.Err != nil || leader.Group().Term() != term {
			t.Fatalf("%v; term %d, before it was %d", pend.Err, leader.Group().Term(), term)
		}
	})
}

// This test limits the memory that one request to a lagging follower needs.
func TestCatchingUpIsBounded(t *testing.T) {
	const size = 300 << 10
	g := newTrio(t, lasting)
	leader := g.leader()
	g.net.isolate("3.1", true)
	for i := range uint64(20) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, size)).Err)
	}
	largest := 0
	g.net.mu.Lock()
	g.net.passed = func(_, to ServerID, request any) {
		r, ok := request.(*hraft.AppendEntriesRequest)
		if !ok || to != "3.1" {
			return
		}
		n := 0
		for _, e := range r.Entries {
			n += len(e.Data)
		}
		g.net.mu.Lock()
		largest = max(largest, n)
		g.net.mu.Unlock()
	}
	g.net.mu.Unlock()
	g.net.isolate("3.1", false)
	eventually(t, "the third replica", func() bool { return g.replicas["3.1"].HighWatermark() == 20 })
	g.net.mu.Lock()
	defer g.net.mu.Unlock()
	if largest > rpc.MaxAppendBytes || largest < rpc.MaxAppendBytes/2 {
		t.Fatalf("a request of %d bytes", largest)
	}
}

// Retention deletes the last records of a quiet partition on every replica.
func TestFollowersDeleteTheLastSegmentToo(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for i := range uint64(10) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 1000)).Err)
	}
	_, err := leader.Retain(Retention{Since: time.Now().Add(time.Second)}, nil)
	must(t, err)
	for id, p := range g.replicas {
		eventually(t, "the segment of "+string(id), func() bool { return p.node.log.Bounds().First > 10 })
	}
}

// The leader sends the snapshot at its log start. It took that snapshot before it moved the log start.
func TestLogStartAfterInstall(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	state := &partitionState{end: 1000, table: newProducerTable(defaultLimits)}
	blob := &snapshotBlob{mark: mark{end: 1000}, state: state.encode()}
	resp, err := p.Group().Install(installRequest(2, 500, 1), blob.body())
	must(t, err)
	if !resp.Success || p.LogStart() != 1000 || p.HighWatermark() != 1000 {
		t.Fatalf("%+v: the log starts at %d, high watermark %d", resp, p.LogStart(), p.HighWatermark())
	}
	p.Close()
}

// There is damage on both sides of the newest snapshot.
func TestDamageAroundTheSnapshot(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	a, b := sealed(1, 1, 0, 2), sealed(1, 2, 1, 2)
	if !appendTo(t, p.Group(), 1, 2, 1, 3, command(3, 1, a)).Success {
		t.Fatal("refused")
	}
	eventually(t, "the entry", func() bool { return p.HighWatermark() == 2 })
	p.Close() // takes a snapshot
	p = n.followerPartition(t)
	if !appendTo(t, p.Group(), 1, 3, 1, 3, command(4, 1, b)).Success || !appendTo(t, p.Group(), 1, 4, 1, 3, noop(5, 1)).Success {
		t.Fatal("refused")
	}
	k := n.copyKilled()
	p.Close()
	k.damage(a, b)
	k.open()
	q := k.truncatedFollower(t)
	if last := k.log.Bounds().Last; last != 3 {
		t.Fatalf("the log ends at %d", last)
	}
	if !appendTo(t, q.Group(), 1, 2, 1, 5, command(3, 1, a), command(4, 1, b), noop(5, 1)).Success { // the leader sent these before the restart
		t.Fatal("refused")
	}
	q.Close()
	k.close()
	k.open()
	k.followerPartition(t).Close()
	if h, err := k.log.Entry(4); err != nil || h.Base != 2 || h.Records != 2 {
		t.Fatalf("%+v (%v)", h, err)
	}
	_, err := k.log.Entry(3)
	wantErr(t, err, storage.ErrCorrupt)
}

// The first entry of a replica is damaged. The replica got it from a leader, and starts twice.
func TestAJoinedReplicaWhoseFirstEntryIsDamaged(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.followerPartition(t)
	e := sealed(1, 1, 0, 2)
	if !appendTo(t, p.Group(), 1, 2, 1, 0, command(3, 1, e)).Success {
		t.Fatal("refused")
	}
	k := n.copyKilled()
	p.Close()
	first := configurationOf(trioIDs)
	k.damage(first, first)
	for range 2 {
		k.open()
		q := k.partition(func(c *PartitionConfig) { c.Server, c.Join, c.Peers = "2.1", true, &scriptedPeers{} })
		q.Close()
		k.close()
	}
}

// killAll stops all replicas and returns their nodes as a kill at this moment would leave them.
func (t *trio) killAll() map[ServerID]*testNode {
	t.tb.Helper()
	killed := make(map[ServerID]*testNode)
	for id, p := range t.replicas {
		killed[id] = p.node.copyKilled()
	}
	t.close()
	return killed
}

// If the last write of a log is damaged, it looks like a torn tail, because no later write proves that it was synced. 2.1 and the leader
// have acknowledged a record, and 2.1 loses it in this way. 2.1 must not help 3.1, which never had the record, to become leader.
func TestAReplicaWithATornLogDoesNotOutvoteTheOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newTrio(t, lasting)
		leader := g.leader()
		must(t, leader.publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 500)).Err)
		eventually(t, "3.1", func() bool { return g.replicas["3.1"].HighWatermark() == 1 })
		g.net.isolate("3.1", true)
		must(t, leader.publish(&Pending{Producer: 7, Sequence: 1, Count: 1}, batch(7, 1, 500)).Err)
		nodes := g.killAll()
		defer g.close()
		g.change = nil // from here on, the test needs elections
		nodes["2.1"].damage(batch(7, 1, 500), batch(7, 1, 500))
		g.net.isolate("3.1", false)
		var asked atomic.Int32
		g.net.mu.Lock()
		g.net.passed = func(from, to ServerID, request any) {
			if _, ok := request.(*hraft.RequestPreVoteRequest); ok && from == "3.1" && to == "2.1" {
				asked.Add(1)
			}
		}
		g.net.mu.Unlock()
		for _, id := range []ServerID{"2.1", "3.1"} {
			nodes[id].open()
			g.start(id, nodes[id])
		}
		leads := func() bool { return g.replicas["2.1"].IsLeader() || g.replicas["3.1"].IsLeader() }
		eventually(t, "three attempts to be elected", func() bool { return asked.Load() >= 3 || leads() })
		if leads() {
			t.Fatal("the leader lacks an acknowledged record")
		}
		nodes["1.1"].open()
		g.start("1.1", nodes["1.1"])
		g.leader()
		for id, p := range g.replicas {
			eventually(t, "the records of "+string(id), func() bool { return p.HighWatermark() == 2 })
		}
	})
}

// All nodes lose power during a write.
func TestTornLogsOfAllReplicas(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for i := range uint64(3) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 500)).Err)
	}
	for _, p := range g.replicas {
		eventually(t, "the records", func() bool { return p.node.log.Bounds().End == 3 })
	}
	nodes := g.killAll()
	defer g.close()
	g.change = nil // from here on, the test needs elections
	for id, n := range nodes {
		n.damage(batch(7, 2, 500), batch(7, 2, 500))
		n.open()
		g.start(id, n)
	}
	leader = g.leader()
	must(t, leader.publish(&Pending{Producer: 8, Count: 1}, batch(8, 0, 500)).Err)
	for id, p := range g.replicas {
		eventually(t, "the records of "+string(id), func() bool { return p.HighWatermark() == 3 })
		eventually(t, "the full log of "+string(id), func() bool { return p.node.group().Missing() == rpc.Position{} })
	}
}

// All nodes lose power during a write, and one of them never comes back. The others continue only after its
// disk is known to be gone, because it may have the only good copy.
func TestTornLogsWithoutOneReplica(t *testing.T) {
	g := newTrio(t, lasting) // a new leader would write after the record, which then is not the tail
	must(t, g.leader().publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 500)).Err)
	for _, p := range g.replicas {
		eventually(t, "the record", func() bool { return p.node.log.Bounds().End == 1 })
	}
	nodes := g.killAll()
	defer g.close()
	var gone atomic.Bool
	g.change = func(_ ServerID, c *PartitionConfig) {
		c.HeartbeatTimeout, c.ElectionTimeout = 100*time.Millisecond, 100*time.Millisecond
		c.Holders = func(context.Context, []Member) ([]ServerID, error) {
			if gone.Load() {
				return trioIDs[1:], nil
			}
			return trioIDs, nil
		}
	}
	for _, id := range []ServerID{"2.1", "3.1"} {
		nodes[id].damage(batch(7, 0, 500), batch(7, 0, 500))
		nodes[id].open()
		g.start(id, nodes[id])
	}
	for _, p := range g.replicas {
		eventually(t, "the wait for 1.1", func() bool {
			_, unheard := p.Group().Doubt()
			return len(unheard) == 1 && unheard[0] == "1.1"
		})
	}
	gone.Store(true)
	must(t, g.leader().publish(&Pending{Producer: 8, Count: 1}, batch(8, 0, 500)).Err)
}
