package client

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A replica that lacks the last record which the program has had may only be behind. The leader decides whether the record is lost.
func TestSavedPositionAtReplicaThatLags(t *testing.T) {
	for name, lost := range map[string]bool{"behind": false, "lost": true} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, "a:1")
			c := n.connect("a:1")
			p := n.accept("a:1")
			saved := FromPositions([]Position{{Stream: "orders", StreamID: 7, Offset: 42, Seen: 41, SeenTime: 5000}})
			r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", saved) })
			p.metadata(orders(1))
			corr, _ := p.fetch()
			p.send(recordsFrame(corr, 0, 41, 41))
			corr, _ = p.fetch() // no restore runs
			p.send(recordsFrame(corr, 0, 42, 42))
			corr, m := p.fetch()
			if m.Read != wire.ReadLinearizable || m.Start.Value != 41 {
				t.Fatalf("FETCH %+v", m)
			}
			if lost {
				p.send(recordsFrame(corr, 0, 41, 41))
				for range 3 { // where to continue at any replica, whether a restore runs, and where at a current replica
					corr, _ = p.fetch()
					p.send(recordsFrame(corr, 0, 41, 41))
				}
			} else {
				p.send(recordsFrame(corr, 0, 41, 42, newBatch("41")))
				p.metadata(orders(1))
				p.wantSubscribe("[{7 0 42}]")
			}
			if err := wait(t, r).err; lost && !errors.Is(err, ErrOtherRecords) || !lost && err != nil {
				t.Errorf("Subscribe: %v", err)
			}
		})
	}
}
