package nats

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	client "github.com/tidewire/tidewire/client/go"
)

// Batches without a commit hold a bounded amount of memory, and only for a while.
func TestAbandonedBatches(t *testing.T) {
	c := batchCollector{memory: memory.New(1 << 30).Transit.Open(), dropped: func(*atomicBatch) {}}
	began := time.Unix(1e9, 0)
	add := func(id, sequence, size int, after time.Duration, more ...client.Header) (number int) {
		t.Helper()
		m := client.Message{Subject: "a", Value: make([]byte, size), Headers: append(more,
			client.Header{Name: batchIDHeader, Value: []byte(strconv.Itoa(id))}, client.Header{Name: batchSequenceHeader, Value: []byte(strconv.Itoa(sequence))})}
		_, err := c.add(1, m, 0, jsapi.Expectations{}, nil, began.Add(after))
		if e, refused := errors.AsType[*jsapi.Error](err); refused {
			return e.Number
		} else if err != nil {
			t.Fatal(err)
		}
		return 0
	}
	for id := range maxOpenBatches {
		if got := add(id, 1, 10, 0); got != 0 {
			t.Fatalf("batch %d gets error %d", id, got)
		}
	}
	if got := add(maxOpenBatches, 1, 10, 0); got != 10210 {
		t.Errorf("one more batch gets error %d", got)
	}
	for sequence := 2; sequence < 20; sequence++ {
		add(0, sequence, 500<<10, time.Second)
	}
	if held := c.memory.Held(); held > 3<<20 {
		t.Errorf("the batches hold %d bytes", held)
	}
	c.dropIdle(began)
	if got := add(1, 2, 10, time.Second); got != 10176 {
		t.Errorf("a batch that is forgotten gets error %d", got)
	}
	if got := add(0, 20, 10, time.Second, client.Header{Name: batchCommitHeader, Value: []byte("1")}); got != 10199 {
		t.Errorf("the commit of a batch of 9 MiB gets error %d", got)
	}
	if held := c.memory.Held(); held != 0 {
		t.Errorf("%d bytes are left", held)
	}
}
