package broker

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// seekTo moves a consumer to an offset, after a preview that must say the same. It returns how many records are repeated and skipped.
func (a *api) seekTo(consumer string, offset uint64) string {
	a.t.Helper()
	var said []string
	for _, preview := range []bool{true, false} {
		got, err := adminv1.NewConsumerServiceClient(a.conn).SeekConsumer(a.ctx,
			&adminv1.SeekConsumerRequest{Consumer: consumer, To: &adminv1.SeekConsumerRequest_Offset{Offset: offset}, ValidateOnly: preview})
		if err != nil || got.Seeks[0].AtMost {
			a.t.Fatalf("%v, %v", got, err)
		}
		said = append(said, fmt.Sprintf("repeats %d, skips %d", got.Seeks[0].Repeated, got.Seeks[0].Skipped))
	}
	if said[0] != said[1] {
		a.t.Errorf("the preview %s, the seek %s", said[0], said[1])
	}
	return said[1]
}

// putOff has the queue deliver a record again in an hour.
func (p *consumerPeer) putOff(corr uint32, st wire.StreamInfo, offset uint64) {
	p.send((&wire.Consumed{Stream: st.ID, Offset: offset, Count: 1, Outcome: wire.OutcomeRetry, Delay: time.Hour}).AppendTo(nil, corr))
}

// The queue wants the even offsets. 0 and 6 fail, 8 is with the worker, and 2 and 4 are finished.
func TestSeekInQueue(t *testing.T) {
	for _, tc := range []struct {
		to      uint64
		says    string
		rejoins bool
		comes   string // until the record at offset 10
	}{
		{to: 1, says: "repeats 0, skips 1", comes: "[10]"},
		{to: 3, says: "repeats 0, skips 1", comes: "[10]"},
		{to: 7, says: "repeats 0, skips 2", comes: "[10]"},
		{to: 9, says: "repeats 0, skips 3", rejoins: true, comes: "[10]"},
		{to: 0, says: "repeats 2, skips 0", rejoins: true, comes: "[0 2 4 6 8 10]"},
	} {
		t.Run(fmt.Sprint("to ", tc.to), func(t *testing.T) {
			t.Parallel()
			n := startNode(t, t.TempDir())
			p, fill := connectConsumer(t, n), connect(t, n)
			st := p.streamOf("jobs")
			for range 5 {
				fill.fill(st, 0, []message{{"jobs.mail", "", ""}, {"jobs.other", "", ""}})
			}
			corr := p.consume(st, 0, "mailers", "a", queueOf("jobs.mail"))
			p.delivered(corr, 5)
			p.putOff(corr, st, 0)
			p.putOff(corr, st, 6)
			p.answer(corr, st, 0, 2, 5, wire.OutcomeDone)
			p.settled(3)
			if got := administer(t, n).seekTo("mailers", tc.to); got != tc.says {
				t.Errorf("the seek %s, want: %s", got, tc.says)
			}
			if tc.rejoins {
				p.refused(wire.CodeFenced)
				corr = p.consume(st, 0, "mailers", "a", queueOf("jobs.mail"))
			}
			fill.fill(st, 0, []message{{"jobs.mail", "", ""}})
			var came []uint64
			for len(came) == 0 || came[len(came)-1] != 10 {
				got, _ := p.delivered(corr, 1)
				came = append(came, offsets(got)...)
			}
			if fmt.Sprint(came) != tc.comes {
				t.Errorf("then come %v, want %s", came, tc.comes)
			}
		})
	}
}

// An operator rejects records through a node that does not lead: one that waits for its key, the one that fails, and one while no worker runs.
func TestRejectRecord(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	jobs, dead := createOn(t, nodes[0], cluster.StreamSpec{Name: "jobs"}), createOn(t, nodes[0], cluster.StreamSpec{Name: "dead"})
	leader, info := leaderOf(t, nodes, jobs), wire.StreamInfo{ID: jobs.ID}
	publish(t, leader, jobs, message{"jobs.mail", "k", "0"}, message{"jobs.mail", "k", "1"}, message{"jobs.mail", "k", "2"}, message{"jobs.secret", "", "3"})
	config := queueOf("jobs.mail")
	config.DeadLetter = "dead.jobs"
	p := connectConsumer(t, leader)
	corr := p.consume(info, 0, "workers", "a", config)
	p.delivered(corr, 1)
	p.putOff(corr, info, 0)
	p.settled(1)
	other := nodes[0]
	if other == leader {
		other = nodes[1]
	}
	a := administer(t, other)
	reject := func(offset uint64, preview bool) (*adminv1.RejectRecordResponse, error) {
		return adminv1.NewQueueServiceClient(a.conn).RejectRecord(a.ctx, &adminv1.RejectRecordRequest{Consumer: "workers", Offset: offset, ValidateOnly: preview})
	}
	if got, err := reject(0, true); err != nil || got.Subject != "jobs.mail" || got.Deliveries != 1 || got.DeadLetter != "dead.jobs" {
		t.Fatalf("the preview: %v, %v", got, err)
	}
	for _, offset := range []uint64{1, 0} {
		if _, err := reject(offset, false); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := p.delivered(corr, 1); got[0].offset != 2 {
		t.Errorf("then comes %v", got)
	}
	p.send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.want(wire.OpOK)
	if _, err := reject(2, false); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []uint64{0, 3, 4} { // finished, not of this queue, not there
		_, err := reject(offset, false)
		a.refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	if got := fmt.Sprint(fetchAll(t, leader, dead)); got != "[1 0 2]" {
		t.Errorf("the dead letters are %s", got)
	}
}

// A NATS consumer that runs goes on at the new place at once.
func TestSeekMovesNATSConsumer(t *testing.T) {
	n := startNode(t, t.TempDir(), serveNATS)
	c, _ := natsBilling(t, n)
	c.nextOfBilling()
	for _, to := range []uint64{7, 2} {
		administer(t, n).seekTo("orders.billing", to)
		if got := c.nextOfBilling(); got != fmt.Sprint(to) {
			t.Errorf("after a seek to %d comes %q", to, got)
		}
	}
}
