package h2flow

import (
	"context"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestUnreadAnswersStayWithinTheShare(t *testing.T) {
	transit := &memory.New(64 << 20).Transit
	c := &Call{transit: transit.Open().For("stalled").Part()}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	answer := &logv1.ConsumeStreamResponse{Records: []*logv1.Record{{Value: make([]byte, 1000)}}}
	for c.ChargeStreamed(ended, answer) == nil {
		if transit.Used() > transit.Largest()+4<<10 { // shares are rounded
			t.Fatalf("small records hold %d of %d bytes", transit.Used(), transit.Limit())
		}
	}
	if err := c.ChargeStreamed(ended, &logv1.ProduceStreamResponse{Acks: make([]*logv1.Ack, 1000)}); err != nil {
		t.Errorf("acks are refused: %v", err)
	}
}
