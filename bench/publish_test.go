package bench

import (
	"context"
	"runtime"
	"runtime/pprof"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// Threads and memory for each connection would delay the records, and that would count as latency of the node.
func TestConnectionsAreCheap(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	const connections = 200
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	threads := pprof.Lookup("threadcreate").Count()
	r, err := Publish(t.Context(), PublishConfig{Connections: connections, Rate: 10_000, Records: 2000, Warmup: -1,
		Dial: func(context.Context) (Publisher, error) { return promptBroker{}, nil }})
	if err != nil || r.Records != 2000 {
		t.Fatalf("%+v, %v", r, err)
	}
	runtime.ReadMemStats(&after)
	if n := pprof.Lookup("threadcreate").Count() - threads; n > connections/4 {
		t.Errorf("%d new threads", n)
	}
	if n := (after.Mallocs - before.Mallocs) / connections; n > 200 {
		t.Errorf("%d allocations for each connection", n)
	}
	if n := (after.TotalAlloc - before.TotalAlloc) / connections; n > 1<<20 {
		t.Errorf("%d bytes for each connection", n)
	}
}

// recordingBroker passes on a copy of the key and the value of each record.
type recordingBroker struct {
	promptBroker
	records chan [2]string
}

func (b recordingBroker) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	b.records <- [2]string{string(m.Key), string(m.Value)}
	return b.promptBroker.PublishAsync(ctx, m, done)
}

// Connections that send the same keys at the same time would load only one partition at a time.
func TestConnectionsSendDifferentRecords(t *testing.T) {
	b := recordingBroker{records: make(chan [2]string, 40)}
	_, err := Publish(t.Context(), PublishConfig{Connections: 4, Partitions: 10, Records: 40, Warmup: -1,
		Dial: func(context.Context) (Publisher, error) { return b, nil }})
	close(b.records)
	keys, values := map[string]bool{}, map[string]bool{}
	for r := range b.records {
		keys[r[0]], values[r[1]] = true, true
	}
	if err != nil || len(keys) != 40 || len(values) != 40 {
		t.Errorf("40 records have %d keys and %d values: %v", len(keys), len(values), err)
	}
}

// With keys, only the records of one key must arrive in order.
func TestRoundTripOrderByKey(t *testing.T) {
	for arrival, valid := range map[[4]int]bool{{1, 3, 0, 2}: true, {2, 0, 1, 3}: false, {0, 1, 1, 2}: false} {
		b := recordingBroker{records: make(chan [2]string, 4)}
		values := func(yield func([]byte, error) bool) {
			sent := [][2]string{<-b.records, <-b.records, <-b.records, <-b.records}
			for _, i := range arrival {
				if !yield([]byte(sent[i][1]), nil) {
					return
				}
			}
		}
		_, err := RoundTrip(t.Context(), RoundTripConfig{Keys: 2, Warmup: -1, Duration: 4 * time.Millisecond,
			Open: func(context.Context) (*Route, error) { return &Route{Out: b, Values: values, Close: func() {}}, nil }})
		if (err == nil) != valid {
			t.Errorf("%v: %v", arrival, err)
		}
	}
}
