package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

// Each publish that ends with its context counts once, wherever its record waits.
func TestFailedCountsInAnOutage(t *testing.T) {
	n, c, p, _ := publishing(t, WithMaxInFlight(1000), WithCloseTimeout(time.Millisecond))
	ctx, cancel := context.WithCancel(t.Context())
	sent := startPublish(t, c, ctx, "sent")
	p.publish()
	disconnect(t, n, c, p)
	unsent := startPublish(t, c, ctx, "unsent")
	before := c.Stats().InFlightBytes
	both := async(func() (Ack, error) { return c.PublishAll(ctx, message("a"), message("b")) })
	eventually(t, "the batch waits", func() bool { return c.Stats().InFlightBytes > before })
	noRoom := async(func() (Ack, error) { return c.Publish(ctx, message(strings.Repeat("x", 1000))) })
	noRoute := async(func() (Ack, error) { return c.Publish(ctx, Message{Subject: "elsewhere"}) })
	eventually(t, "a call waits for room", func() bool { return c.budget.waiterCount.Load() > 0 })
	cancel()
	for i, call := range []<-chan result[Ack]{sent, unsent, both, noRoom, noRoute} {
		if r := wait(t, call); !errors.Is(r.err, context.Canceled) {
			t.Fatalf("call %d: %v", i, r.err)
		}
	}
	inOutage := c.Stats().Failed
	c.Close() // fails the record that was sent
	if after := c.Stats().Failed; inOutage != 6 || after != 6 {
		t.Errorf("Failed is %d, and %d after Close; want 6", inOutage, after)
	}
}
