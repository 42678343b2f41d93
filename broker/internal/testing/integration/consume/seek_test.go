package consume_test

import (
	"fmt"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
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
