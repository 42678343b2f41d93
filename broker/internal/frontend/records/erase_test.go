//go:build sim || faults

package records_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// A gRPC stream that is open during an erasure gets no erased record beyond its prefetch. A new stream gets none.
func TestErasureReachesOpenStreams(t *testing.T) {
	t.Parallel()
	const batches, batchKiB, prefetchKiB = 64, 16, 256 // a record has 1 KiB
	for kind, first := range map[string]*logv1.ConsumeStreamRequest{"subscription": {}, "consumer": {Consumer: "billing"}, "queue": {Queue: "workers"}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			nodes := StartCluster(t, 3)
			st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users"})
			leader := LeaderOf(t, nodes, st)
			for range batches {
				Publish(t, leader, st, slices.Repeat([]Message{{Subject: "users.alice", Value: strings.Repeat("x", 1024)}}, batchKiB)...)
			}
			Publish(t, leader, st, Message{Subject: "users.bob", Value: "stays"})
			follower := LogClient(t, nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })])
			first.Filter, first.Start, first.Credit = "users.>", FromFirst(), 1
			open := ConsumeStream(t, follower, first)
			rec := Next(t, open, 1)[0]

			if begun, err := Operator(leader).Erase(t.Context(), api.Erase{ID: "a", Stream: st.ID, Subject: "users.alice"}); len(begun) != 1 {
				t.Fatal(err)
			}
			erased := 0
			for ; rec.Subject != "users.bob"; rec = Next(t, open, 1)[0] {
				erased++
				more := &logv1.ConsumeStreamRequest{Credit: 1}
				if first.Queue != "" {
					more = done(rec.Delivery)
				}
				if err := open.Send(more); err != nil {
					t.Fatal(err)
				}
			}
			if erased > prefetchKiB+batchKiB {
				t.Errorf("the open stream got %d of %d erased records, want at most %d", erased, batches*batchKiB, prefetchKiB+batchKiB)
			}
			later := ConsumeStream(t, follower, &logv1.ConsumeStreamRequest{Filter: "users.>", Start: FromFirst()})
			if got := Next(t, later, 1)[0]; got.Subject != "users.bob" {
				t.Errorf("a new stream got the erased record %d", got.Offset)
			}
		})
	}
}
