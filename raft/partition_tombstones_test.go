package raft

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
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
	_, err := source.Group().Serve(t.Context(), &RecordsRequest{}, nil)
	must(t, err)
	source.Close()
	source.node.close()
	source.node.open()
	if _, ok := c.start(source.id(), source.node).BeginTombstoneDrop(); ok {
		t.Error("the restart has ended the lease")
	}
}

// slowSource answers each request for records with one offset, after a delay.
type slowSource struct {
	NoPeers
	delay time.Duration
}

func (s slowSource) Call(_ uint64, _ ServerID, request, response any, _ io.Reader) error {
	pass(s.delay)
	response.(*RecordsResponse).Next = request.(*RecordsRequest).From + 1
	return nil
}

func TestACopyEndsWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for delay, want := range map[time.Duration]error{copyPatience / 3: nil, copyPatience * 2 / 3: errCopyPaused} {
			g := &Group{cfg: GroupConfig{Peers: slowSource{delay: delay}}}
			err := g.copyRecords("1.1", 0, 10).each(t.Context(), func([]byte) error { return nil }, func(error) bool { return true })
			wantErr(t, err, want)
		}
	})
}
