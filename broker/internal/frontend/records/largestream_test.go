//go:build !race

package records_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// The beginning of each request arrives while the node still has the memory of the one before.
func TestLargeRequestsFollowEachOther(t *testing.T) {
	const size, count = 3 << 20, 12
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "a", RecordLimit: size})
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

func TestHistoryAboveTheMemoryNamesAWayOut(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 96 << 20 })
	CreateOn(t, n, catalog.StreamSpec{Name: "a", Subjects: []string{"a"}, KeepLatest: 8, RecordLimit: 4 << 20})
	c, key := LogClient(t, n), []byte("k")
	for range 5 {
		if _, err := c.PutValue(Short(t), &logv1.PutValueRequest{Stream: "a", Key: key, Value: make([]byte, 3<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	s, err := c.GetHistory(Short(t), &logv1.GetHistoryRequest{Stream: "a", Key: key})
	if err == nil {
		_, err = s.Recv()
	}
	if _, reason, _ := Refusal(err); reason != "TOO_LARGE" || !strings.Contains(err.Error(), "tidewire kv history") {
		t.Errorf("got %v", err)
	}
}
