package raft

import (
	"testing"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

func installRequest(term, last, lastTerm uint64) *hraft.InstallSnapshotRequest {
	return &hraft.InstallSnapshotRequest{
		RPCHeader: header("1.1"), SnapshotVersion: hraft.SnapshotVersionMax, Term: term,
		LastLogIndex: last, LastLogTerm: lastTerm,
		Configuration: hraft.EncodeConfiguration(twoServers), ConfigurationIndex: 1,
	}
}

// bodyOf returns the body of a snapshot with the state of a recorder.
func bodyOf(end storage.Offset, applied ...string) []byte {
	m := &recorder{applied: applied}
	state, _ := m.Snapshot()
	return (&snapshotBlob{mark: mark{end: end}, state: state}).body()
}

// After an install, the follower accepts the next entry (hashicorp/raft #697). It
// also refuses its vote to a candidate that lacks the entries of the snapshot.
func TestInstallIsCrashInstallRestart(t *testing.T) {
	n := newNode(t)
	n.open()
	g, m := n.follower(t)
	// These entries of term 1 conflict with the entries that were committed.
	for i := uint64(3); i <= 10; i++ {
		if !appendTo(t, g, 1, i-1, 1, 0, command(i, 1, []byte("old"))).Success {
			t.Fatal("append refused")
		}
	}
	resp, err := g.Install(installRequest(2, 5, 2), bodyOf(3, "a", "b", "c"))
	must(t, err)
	if !resp.Success || resp.Term != 2 {
		t.Fatalf("install: %+v", resp)
	}
	if last := m.restored[len(m.restored)-1]; last != "a\x00b\x00c\x00" {
		t.Fatalf("the state machine was restored from %q", last)
	}
	if b := n.log.Bounds(); b.First != 6 || b.Last != 5 || b.Start != 3 || b.End != 3 {
		t.Fatalf("the log holds %+v", b)
	}
	if !appendTo(t, g, 3, 5, 2, 5, command(6, 3, []byte("d"))).Success {
		t.Fatal("the entry after the snapshot was refused")
	}
	if askVote(t, g, 4, 12, 1) {
		t.Fatal("the follower voted for a candidate that lacks committed entries")
	}
	if !askVote(t, g, 5, 6, 3) {
		t.Fatal("the follower refuses a candidate that has all entries")
	}
	// New entries are applied on top of the snapshot, and a restart finds all of them.
	if !appendTo(t, g, 6, 6, 3, 6).Success {
		t.Fatal("commit refused")
	}
	g.Stop()
	if got := m.applied; len(got) != 4 || got[3] != "d" {
		t.Fatalf("applied %q", got)
	}
	n.close()
	n.open()
	again, m, err := n.startGroup(func(c *GroupConfig) { c.Server, c.Join = "2.1", true })
	must(t, err)
	defer again.Stop()
	if got := m.applied; len(got) != 4 || got[3] != "d" {
		t.Fatalf("after a restart: %q", got)
	}
	if again.Term() != 6 {
		t.Fatalf("after a restart the term is %d", again.Term())
	}
}

func TestInstallOfWhatIsHeldChangesNothing(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	for i := uint64(3); i <= 6; i++ {
		appendTo(t, g, 1, i-1, 1, 0, command(i, 1, []byte("x")))
	}
	before := g.current()
	// The snapshot ends before the log's end, with the same term. Rule 6 keeps the later entries, which may have been acknowledged.
	resp, err := g.Install(installRequest(1, 4, 1), bodyOf(2, "x", "x"))
	must(t, err)
	if !resp.Success || n.log.Bounds().Last != 6 || g.current() != before {
		t.Fatalf("%+v, log %+v", resp, n.log.Bounds())
	}
	// A snapshot of an older term is refused.
	resp, err = g.Install(installRequest(0, 40, 1), bodyOf(2))
	must(t, err)
	if resp.Success || resp.Term != 1 || g.current() != before {
		t.Fatalf("%+v", resp)
	}
	// Invalid data is refused before anything is changed.
	if _, err := g.Install(installRequest(2, 40, 2), []byte("short")); err == nil || g.current() != before {
		t.Fatal("a broken snapshot was installed")
	}
	bad := installRequest(2, 40, 2)
	bad.Configuration = []byte{0xc1}
	if _, err := g.Install(bad, bodyOf(2)); err == nil || g.current() != before {
		t.Fatal("a broken configuration was installed")
	}
}

// raft acknowledges entries until it is shut down. An older snapshot must not remove them.
func TestInstallErasesNothingThatIsAcknowledgedMeanwhile(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	r := g.current()
	hold := make(chan struct{})
	r.resolver.add(heldFuture(hold), make(changeResult, 1)) // the shutdown waits for this future
	done := make(chan *hraft.InstallSnapshotResponse)
	go func() { // the snapshot of the leader of term 1 arrives late
		resp, err := g.Install(installRequest(1, 5, 1), bodyOf(3, "a", "b", "c"))
		if err != nil {
			t.Error(err)
		}
		done <- resp
	}()
	eventually(t, "the shutdown", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return r.closing
	})
	var logs []*hraft.Log
	for i := uint64(3); i <= 9; i++ {
		logs = append(logs, command(i, 2, []byte("acknowledged")))
	}
	if !appendTo(t, g, 2, 2, 1, 0, logs...).Success {
		t.Fatal("refused")
	}
	close(hold)
	if resp := <-done; resp.Success || resp.Term != 2 {
		t.Fatalf("%+v", resp)
	}
	if b := n.log.Bounds(); b.First != 1 || b.Last != 9 {
		t.Fatalf("the log holds [%d, %d]", b.First, b.Last)
	}
	if !appendTo(t, g, 2, 9, 2, 9).Success {
		t.Fatal("the replica refuses the next append")
	}
}

type heldFuture chan struct{}

func (h heldFuture) Error() error { <-h; return nil }

func TestAFailedInstallEndsTheGroup(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	n.fs.breakSync()
	if _, err := g.Install(installRequest(2, 40, 2), bodyOf(2)); err == nil {
		t.Fatal("the install succeeded")
	}
	wantErr(t, g.Failed(), ErrFailed)
	wantErr(t, <-n.fatal, errDisk)
}

func TestInstalledPartitionContinuesOffsetsAndChain(t *testing.T) {
	// The test installs a snapshot of a leader's partition on an empty follower.
	leader := newNode(t)
	leader.open()
	p := leader.partition().lead()
	for i := range uint64(5) {
		p.publish(&Pending{Producer: 4, Sequence: 3 * i, Count: 3}, batch(4, i, 30))
	}
	p.Close()
	infos := leader.log.Snapshots()
	if len(infos) == 0 {
		t.Fatal("a clean stop took no snapshot")
	}
	newest := infos[len(infos)-1]
	snaps := &snapshotStore{log: leader.log}
	blob, err := snaps.load(newest.Index)
	must(t, err)

	n := newNode(t)
	n.open()
	g, _, err := n.startGroup(func(c *GroupConfig) {
		c.Server, c.Join, c.rule = "2.1", true, partitionRule{}
		c.Machine = partitionMachine{newPartition(PartitionConfig{Log: n.log})}
	})
	must(t, err)
	defer g.Stop()
	resp, err := g.Install(installRequest(9, uint64(newest.Index), uint64(newest.Term)), blob.body())
	must(t, err)
	if !resp.Success {
		t.Fatal("install failed")
	}
	// The leader's next entry of the same term names the previous entry, which the follower never saw.
	term := uint64(newest.Term)
	next := uint64(newest.Index) + 1
	follows := blob.mark.chain.number
	if !appendTo(t, g, 9, next-1, term, 0, command(next, term, sealed(newest.Term, follows+1, follows, 2))).Success {
		t.Fatal("append refused")
	}
	h, err := n.log.Header(storage.Index(next))
	must(t, err)
	if h.Base != 15 || h.Records != 2 {
		t.Fatalf("the entry after the snapshot has offset %d and %d records", h.Base, h.Records)
	}
}

// The last entry of the snapshot is damaged here. So the snapshot replaces a log that reaches further.
func TestInstallOverAcknowledgedEntries(t *testing.T) {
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
	if !appendTo(t, p.Group(), 1, 4, 1, 4, command(5, 1, sealed(1, 2, 1, 2))).Success {
		t.Fatal("refused")
	}
	state := &partitionState{end: 2, table: newProducerTable(defaultLimits)}
	blob := &snapshotBlob{mark: mark{end: 2, chain: chain{1, 1}}, state: state.encode()}
	req := installRequest(1, 3, 1)
	req.Configuration = configurationOf(trioIDs)
	_, err := p.Group().Install(req, blob.body())
	must(t, err)
	if resp, err := p.Group().Deliver(&hraft.RequestVoteRequest{
		RPCHeader: header("1.1"), Term: 2, LastLogIndex: 4, LastLogTerm: 1, LeadershipTransfer: true,
	}); err == nil && resp.(*hraft.RequestVoteResponse).Granted {
		t.Fatal("it votes for a candidate that lacks entries which it had acknowledged")
	}
	p.Close()
}
