package raft

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

func TestACopyWaitsWhileTombstonesAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Partition{group: new(Group)}
		end, ok := p.BeginTombstoneDrop()
		if !ok {
			t.Fatal("the tombstones stay without a copy")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantErr(t, p.group.tombstones.renew(ctx), context.DeadlineExceeded)
		end()
		if _, ok := p.BeginTombstoneDrop(); ok {
			t.Error("the next rewrite drops tombstones during a copy")
		}
		must(t, p.group.tombstones.renew(t.Context()))
	})
}

// The copy resumes at the restarted source, unless its replica has heard of the next term by then.
func TestTombstonesStayAfterTheSourceRestarts(t *testing.T) {
	c := newTrio(t, lasting)
	source := c.leader()
	if source.KeepsTombstones() {
		t.Fatal("the tombstones stay without a copy")
	}
	_, err := source.Group().Serve(t.Context(), &rpc.RecordsRequest{}, nil)
	must(t, err)
	source.Close()
	source.node.close()
	source.node.open()
	if _, ok := c.start(source.id(), source.node).BeginTombstoneDrop(); ok {
		t.Error("the restart has ended the lease")
	}
}

// The leader may have dropped tombstones before its restart, so it must tell a replica that was away to copy everything.
func TestARestartedLeaderKnowsOfDroppedTombstones(t *testing.T) {
	n := newNode(t)
	n.config = smallSegments
	n.open()
	p, k := n.partition().lead(), &keyed{newest: make(map[string]storage.Offset)}
	k.publish(p, 300)
	k.compact(p)
	p.Close()
	n.close()
	n.open()
	p = n.partition(func(c *PartitionConfig) { c.Grace = time.Hour }).lead()
	defer p.Close()
	got := p.group.snapshotRequests(&hraft.InstallSnapshotRequest{})().(*rpc.InstallRecordsRequest).Since
	if want := p.LastTime() - time.Hour.Milliseconds()/2; got != want {
		t.Errorf("Since is %d, want %d", got, want)
	}
}

// slowSource answers each request for records with one offset, after a delay.
type slowSource struct {
	NoPeers
	delay time.Duration
}

func (s slowSource) Call(_ context.Context, _ uint64, _ ServerID, request, response any, _ io.Reader) error {
	pass(s.delay)
	response.(*rpc.RecordsResponse).Next = request.(*rpc.SizedRecordsRequest).From + 1
	return nil
}

func TestACopyEndsWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for delay, want := range map[time.Duration]error{maxCopyPause / 3: nil, maxCopyPause * 2 / 3: errCopyPaused} {
			g := &Group{cfg: GroupConfig{Peers: slowSource{delay: delay}}}
			err := g.copyRecords("1.1", 0, 10).each(t.Context(), func([]byte) error { return nil }, func(error) bool { return true })
			wantErr(t, err, want)
		}
	})
}
