package raft

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"
)

// A new leader of term 2 has matched only entry 2, and knows that its own entries 3 to 5 are committed. On this follower, entries 3 to 6
// are those of a former leader. Raft 1.7.3 would apply them.
func TestAStaleTailIsNotCommitted(t *testing.T) {
	n := newNode(t)
	n.open()
	g, m := n.follower(t)
	for i := uint64(3); i <= 6; i++ {
		appendTo(t, g, 1, i-1, 1, 2, command(i, 1, fmt.Appendf(nil, "stale %d", i)))
	}
	if !appendTo(t, g, 2, 2, 1, 5).Success {
		t.Fatal("the append was refused")
	}
	if commit := g.current().raft.CommitIndex(); commit != 2 {
		t.Fatalf("committed up to %d", commit)
	}
	g.Stop()
	if len(m.applied) > 0 {
		t.Fatalf("applied %q", m.applied)
	}
}

func TestAFullReplicaTakesNoRecordsAndVotes(t *testing.T) {
	n := newNode(t)
	n.open()
	full := false
	p := n.partition(func(c *PartitionConfig) { c.Server, c.Join, c.Full = "2.1", true, func() bool { return full } })
	defer p.Close()
	g := p.Group()
	first := &hraft.Log{Index: 1, Term: 1, Type: hraft.LogConfiguration, Data: configurationOf(trioIDs)}
	entry := &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1, PrevLogEntry: 2, PrevLogTerm: 1, Entries: []*hraft.Log{command(3, 1, sealed(1, 1, 0, 2))}}
	full = true
	if !appendTo(t, g, 1, 0, 0, 0, first, noop(2, 1)).Success {
		t.Fatal("a full replica refuses a leader's first entry")
	}
	_, err := g.Deliver(entry)
	wantErr(t, err, ErrFull)
	if !appendTo(t, g, 1, 2, 1, 2).Success || !askVote(t, g, 2, 9, 1) {
		t.Fatal("a full replica refuses heartbeats or votes")
	}
	full = false
	entry.Term = 2
	if _, err := g.Deliver(entry); err != nil || n.log.Bounds().Last != 3 {
		t.Fatalf("with room again: %v, last entry %d", err, n.log.Bounds().Last)
	}
}

// A large batch is in flight when all disks are full. Retention must still free space.
func TestRetentionOfFullReplicas(t *testing.T) {
	var full atomic.Bool
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.Full, c.CommitTimeout = full.Load, 50*time.Millisecond
	})
	leader := g.leader()
	for i := range uint64(10) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 1000)).Err)
	}
	full.Store(true)
	must(t, leader.Publish(&Pending{Producer: 7, Sequence: 10, Count: 1}, batch(7, 10, MaxEntryBytes)))
	_, err := leader.Retain(Retention{Since: time.Now().Add(time.Second)}, nil)
	must(t, err)
	must(t, leader.take(1)[0].Err)
	for id, p := range g.replicas {
		eventually(t, "the log start of "+string(id), func() bool { return p.LogStart() >= 10 })
	}
}

// An append with the leader's first entries arrives late, after the replica has installed a snapshot.
func TestALateAppendBelowTheLogStart(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	_, err := g.Install(installRequest(1, 5, 1), bodyOf(3, "a", "b", "c"))
	must(t, err)
	appendTo(t, g, 1, 0, 0, 0, &hraft.Log{Index: 1, Term: 1, Type: hraft.LogConfiguration, Data: hraft.EncodeConfiguration(twoServers)}, noop(2, 1))
	must(t, g.Failed())
	if !appendTo(t, g, 1, 3, 1, 0, command(4, 1, []byte("b")), command(5, 1, []byte("c")), command(6, 1, []byte("d"))).Success || n.log.Bounds().Last != 6 {
		t.Fatal("the next entry was refused")
	}
}

func TestVotesDoNotPileUpBehindAHungDisk(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t, func(c *GroupConfig) {
		c.Peers = &scriptedPeers{}
		c.HeartbeatTimeout, c.ElectionTimeout = 50*time.Millisecond, 50*time.Millisecond
	})
	held, release := n.fs.holdSync()
	done := make(chan struct{})
	go func() {
		defer close(done)
		appendTo(t, g, 1, 2, 1, 0, noop(3, 1))
	}()
	<-held
	answered := make(chan error, 1)
	go func() {
		_, err := g.Deliver(&hraft.RequestPreVoteRequest{RPCHeader: header("1.1"), Term: 2, LastLogIndex: 9, LastLogTerm: 1})
		answered <- err
	}()
	select {
	case err := <-answered:
		wantErr(t, err, ErrDiskStalled)
	case <-time.After(timeout):
		t.Error("a request waits as long as the disk hangs")
	}
	release()
	wait(t, done, "the append")
}

// The leader has a record that no follower accepts. Reads do not wait for it, and do not force it onto the full disks.
func TestReadWithAFullMajority(t *testing.T) {
	var full atomic.Bool
	watchTrio(t, func(_ ServerID, c *PartitionConfig) { c.Full = full.Load }, func(t *testing.T, w *watchedTrio) {
		w.publish("1.1")
		full.Store(true)
		defer full.Store(false)
		must(t, w.replicas["1.1"].Publish(&Pending{Producer: 7, Sequence: 1, Count: 1}, batch(7, 1, 100)))
		for id, p := range w.replicas {
			if err := <-w.read(id); err != nil || p.HighWatermark() != 1 {
				t.Errorf("%s: %v, high watermark %d", id, err, p.HighWatermark())
			}
		}
	})
}
