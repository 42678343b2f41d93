//go:build sim

package kafka_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// When a batch times out at a rate limit, those that are in flight after it time out too. They are not out of order.
func TestBatchesAfterTimeout(t *testing.T) {
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("a", 1)
	limit := func(rate uint64) {
		t.Helper()
		if _, err := nodetest.Operator(n).UpdateStream(t.Context(), "a", catalog.StreamUpdate{RateLimit: &rate}, false); err != nil {
			t.Fatal(err)
		}
	}
	timeOut := func(id int64, rate uint64) {
		t.Helper()
		limit(rate)
		told := c.produce("a", batchOf(valued(strings.Repeat("x", 600<<10))...)) // the next batch waits for minutes
		wantCode(t, told.ErrorCode, told.ErrorMessage, nil, "")
		request := produceRequest("a", sealed(numbered(id, 0, 0, "first")))
		request.TimeoutMillis = 0
		told = askRaw[*kmsg.ProduceResponse](c, request).Topics[0].Partitions[0]
		wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.RequestTimedOut, "rate limit")
	}

	id := c.newProducer()
	timeOut(id, 1<<10)
	limit(0)
	c.refuses("a", numbered(id, 0, 1, "second"), kerr.RequestTimedOut, "earlier batch")
	c.stores("a", numbered(id, 0, 0, "first"), 1)
	c.stores("a", numbered(id, 0, 1, "second"), 2)
	c.holds("a", 1, "first second")

	// A client that has given up the batch learns of the gap.
	id = c.newProducer()
	timeOut(id, 2<<10)
	limit(0)
	for sequence := range int32(4) {
		c.refuses("a", numbered(id, 0, 1+sequence, "later"), kerr.RequestTimedOut, "earlier batch")
	}
	c.refuses("a", numbered(id, 0, 1, "later"), kerr.OutOfOrderSequenceNumber, "")
}
