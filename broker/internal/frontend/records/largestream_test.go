//go:build !race

package records_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// The beginning of each request arrives while the node still has the memory of the one before.
func TestLargeRequestsFollowEachOther(t *testing.T) {
	const size, count = 3 << 20, 12
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, cluster.StreamSpec{Name: "a", RecordLimit: size})
	s, err := LogClient(t, n).ProduceStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	request := &logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "a", Value: make([]byte, size)}}}
	go func() {
		for range count {
			_ = s.Send(request) // Recv tells the error
		}
	}()
	for acks := 0; acks < count; {
		r, err := s.Recv()
		if err != nil {
			t.Fatalf("after %d acks: %v", acks, err)
		}
		acks += len(r.Acks)
	}
	Eventually(t, "the open call has no memory for large records", func() bool { return n.Memory.LargeTransit.Used() == 0 })
}
