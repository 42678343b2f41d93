package client

import "testing"

// After a reconnect, a node may answer a new batch before one that it had already.
func TestCallbacksKeepTheirOrderIfAcksDoNot(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxBatchRecords(1))
	offsets := make(chan uint64, 3)
	for i, value := range []string{"a", "b", "c"} {
		if err := c.PublishAsync(t.Context(), message(value), func(a Ack, _ error) { offsets <- a.Offset }); err != nil {
			t.Fatal(err)
		}
		p.publish().want(t, uint64(i+1), value)
	}
	for sequence := uint64(3); sequence > 0; sequence-- {
		p.ack(corr, sequence, 1, 40+sequence)
	}
	for want := uint64(41); want <= 43; want++ {
		if got := wait(t, offsets); got != want {
			t.Fatalf("got the callback of offset %d, want %d", got, want)
		}
	}
}
