package test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// neighbourRate is how many records the neighbour publishes in a second.
const neighbourRate = 1000

// neighbour is a well-behaved client of the node that hostile clients attack. It publishes at a fixed rate, and it reads its records with
// a subscription.
type neighbour struct {
	baseline
	journal    *harness.Journal
	writer     *harness.Writer
	client     *client.Client
	subscriber *harness.Subscriber
}

func newNeighbour(t *testing.T, s *harness.Server) *neighbour {
	t.Helper()
	n := &neighbour{journal: harness.NewJournal(harness.Seed(t), "neighbour", 1)}
	n.journal.NewStream(t, s.Address())
	n.writer = n.journal.Writer()
	n.client = harness.Connect(t, s.Address(), client.WithMaxBatchRecords(1))
	n.subscriber = harness.StartSubscriber(t, n.journal, s.Address())
	warm, cancel := context.WithTimeout(t.Context(), caseTime)
	defer cancel()
	n.publish(t, warm.Done()) // so that the baseline includes what the neighbour needs
	n.baseline = newBaseline(t, s)
	return n
}

// publish publishes until the channel is closed, waits for all acknowledgements, and returns the 99th percentile of their latency. The latency
// counts from the time when the record was due, so it includes the time for which the client could not send.
func (n *neighbour) publish(t *testing.T, until <-chan struct{}) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Timeout)
	defer cancel()
	var mu sync.Mutex
	var latencies []time.Duration
	began := time.Now()
	ticks := time.NewTicker(time.Millisecond)
	defer ticks.Stop()
	for i, publishing := 0, true; publishing; i++ {
		due := began.Add(time.Duration(i) * time.Second / neighbourRate)
		for time.Until(due) > 0 {
			<-ticks.C
		}
		sequence, m := n.writer.Next()
		err := n.client.PublishAsync(ctx, m, func(ack client.Ack, err error) {
			n.writer.Complete(sequence, ack, err)
			mu.Lock()
			defer mu.Unlock()
			latencies = append(latencies, time.Since(due))
		})
		if err != nil {
			t.Fatalf("the neighbour cannot publish record %d: %v", sequence, err)
		}
		select {
		case <-until:
			publishing = false
		default:
		}
	}
	if err := n.client.Flush(ctx); err != nil {
		t.Fatalf("the neighbour's records were not acknowledged: %v", err)
	}
	mu.Lock()
	defer mu.Unlock()
	slices.Sort(latencies)
	return latencies[len(latencies)*99/100]
}

// check reads everything that the neighbour has published from the node, and compares it with the acknowledgements and the subscription.
func (n *neighbour) check(t *testing.T) {
	t.Helper()
	n.journal.MustCheck(t, n.server.Address())
	noFailures(t, n.journal)
	if _, err := n.subscriber.AwaitAll(n.server.Address()); err != nil {
		t.Errorf("the neighbour's subscription: %v", err)
	}
}

// baseline is what a node uses before hostile clients connect.
type baseline struct {
	server *harness.Server
	memory int64 // resident bytes
	files  int   // open descriptors
}

func newBaseline(t *testing.T, s *harness.Server) baseline {
	t.Helper()
	return baseline{s, s.Usage(t).Resident, openFiles(t, s.Pid())}
}

// keptMemory is how many bytes above the baseline a node may keep after a case: its queues up to their limits, and memory that the garbage
// collector has not returned. During a case the node may use twice as much.
const keptMemory = 768 << 20

// awaitMemory waits until the node has returned the memory that a case took.
func (b *baseline) awaitMemory(t *testing.T) {
	t.Helper()
	again := time.NewTicker(100 * time.Millisecond)
	defer again.Stop()
	for deadline := time.Now().Add(harness.Timeout); ; <-again.C {
		now := b.server.Usage(t).Resident
		if now <= b.memory+keptMemory {
			return
		}
		if time.Now().After(deadline) {
			t.Errorf("%v after the case the node uses %d MiB of memory; before all cases it used %d MiB", harness.Timeout, now>>20, b.memory>>20)
			return
		}
	}
}

// checkPeak reports the most memory that the node has used, and checks it.
func (b *baseline) checkPeak(t *testing.T) {
	t.Helper()
	peak := b.server.Usage(t).Peak
	harness.Report(t, "memory of the node", "at most %d MiB, %d MiB before the hostile clients", peak>>20, b.memory>>20)
	if peak > b.memory+2*keptMemory {
		t.Errorf("the node used %d MiB of memory; before the hostile clients it used %d MiB", peak>>20, b.memory>>20)
	}
}

// awaitIdle waits until the node has closed the descriptors of the hostile clients and uses almost no CPU.
func (b *baseline) awaitIdle(t *testing.T) {
	t.Helper()
	const newSegments = 16 // that the node may have opened for records published since
	again := time.NewTicker(500 * time.Millisecond)
	defer again.Stop()
	last, at := b.server.Usage(t).CPU, time.Now()
	for deadline := time.Now().Add(harness.Timeout); ; {
		<-again.C
		used, now := b.server.Usage(t).CPU, time.Now()
		busy := float64(used-last) / float64(now.Sub(at))
		last, at = used, now
		open := openFiles(t, b.server.Pid())
		if open <= b.files+newSegments && busy < 0.2 {
			return
		}
		if now.After(deadline) {
			t.Errorf("%v after the hostile clients left, the node has %d open files (%d before they came) and uses %.0f %% of a core",
				harness.Timeout, open, b.files, 100*busy)
			return
		}
	}
}

// openFiles counts the open descriptors of a process.
func openFiles(t *testing.T, pid int) int {
	t.Helper()
	all, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}
