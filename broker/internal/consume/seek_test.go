package consume_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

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
			n := StartNode(t, t.TempDir())
			p, fill := ConnectConsumer(t, n), Connect(t, n)
			st := p.StreamOf("jobs")
			for range 5 {
				fill.Fill(st, 0, []Message{{Subject: "jobs.mail", Key: "", Value: ""}, {Subject: "jobs.other", Key: "", Value: ""}})
			}
			corr := p.Consume(st, 0, "mailers", "a", queueOf("jobs.mail"))
			p.Delivered(corr, 5)
			p.PutOff(corr, st, 0)
			p.PutOff(corr, st, 6)
			p.Answer(corr, st, 0, 2, 5, wire.OutcomeDone)
			p.Settled(3)
			if got := Administer(t, n).SeekTo("mailers", tc.to); got != tc.says {
				t.Errorf("the seek %s, want: %s", got, tc.says)
			}
			if tc.rejoins {
				p.Refused(wire.CodeFenced)
				corr = p.Consume(st, 0, "mailers", "a", queueOf("jobs.mail"))
			}
			fill.Fill(st, 0, []Message{{Subject: "jobs.mail", Key: "", Value: ""}})
			var came []uint64
			for len(came) == 0 || came[len(came)-1] != 10 {
				got, _ := p.Delivered(corr, 1)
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
	nodes := StartCluster(t, 3)
	jobs, dead := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"}), CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"})
	leader, info := LeaderOf(t, nodes, jobs), wire.StreamInfo{ID: jobs.ID}
	Publish(t, leader, jobs, Message{Subject: "jobs.mail", Key: "k", Value: "0"}, Message{Subject: "jobs.mail", Key: "k", Value: "1"}, Message{Subject: "jobs.mail", Key: "k", Value: "2"}, Message{Subject: "jobs.secret", Key: "", Value: "3"})
	config := queueOf("jobs.mail")
	config.DeadLetter = "dead.jobs"
	p := ConnectConsumer(t, leader)
	corr := p.Consume(info, 0, "workers", "a", config)
	p.Delivered(corr, 1)
	p.PutOff(corr, info, 0)
	p.Settled(1)
	other := nodes[0]
	if other == leader {
		other = nodes[1]
	}
	a := Administer(t, other)
	reject := func(offset uint64, preview bool) (*adminv1.RejectRecordResponse, error) {
		return adminv1.NewQueueServiceClient(a.Conn).RejectRecord(a.Ctx, &adminv1.RejectRecordRequest{Consumer: "workers", Offset: offset, ValidateOnly: preview})
	}
	if got, err := reject(0, true); err != nil || got.Subject != "jobs.mail" || got.Deliveries != 1 || got.DeadLetter != "dead.jobs" {
		t.Fatalf("the preview: %v, %v", got, err)
	}
	for _, offset := range []uint64{1, 0} {
		if _, err := reject(offset, false); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := p.Delivered(corr, 1); got[0].Offset != 2 {
		t.Errorf("then comes %v", got)
	}
	p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.Want(wire.OpOK)
	if _, err := reject(2, false); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []uint64{0, 3, 4} { // finished, not of this queue, not there
		_, err := reject(offset, false)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	if got := fmt.Sprint(FetchAll(t, leader, dead)); got != "[1 0 2]" {
		t.Errorf("the dead letters are %s", got)
	}
}

// A NATS consumer that runs goes on at the new place at once.
func TestSeekMovesNATSConsumer(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	c, _ := natsBilling(t, n)
	c.NextOfBilling()
	for _, to := range []uint64{7, 2} {
		Administer(t, n).SeekTo("orders.billing", to)
		if got := c.NextOfBilling(); got != fmt.Sprint(to) {
			t.Errorf("after a seek to %d comes %q", to, got)
		}
	}
}
