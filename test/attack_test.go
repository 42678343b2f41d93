package test

import (
	"cmp"
	"context"
	"net"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// hostileCase is one kind of bad input.
type hostileCase struct {
	name    string
	clients int // that send it at the same time; default 4
	run     func(*attack)
}

// testHostile runs each case once, while a neighbour publishes and reads on the same node. A case checks what docs/protocol.md promises the
// hostile client. testHostile checks what the node promises to all others:
//
//   - each record of the neighbour is acknowledged once, and read back in order;
//   - the node's memory is bounded;
//   - afterwards the node closes its descriptors, becomes idle, and opens its data again.
//
// The cases use a stream called "tests", which has the given number of partitions.
func testHostile(t *testing.T, partitions int, cases ...hostileCase) {
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address())
	if _, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: "tests", Partitions: partitions}); err != nil {
		t.Fatal(err)
	}
	n := newNeighbour(t, s)
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			p99 := n.publish(t, tc.start(t, s.Address()))
			harness.Report(t, "neighbour's p99", "%v", p99.Round(10*time.Microsecond))
			n.check(t)
			n.awaitMemory(t)
		})
	}
	n.checkPeak(t)
	n.awaitIdle(t)
	s.Stop()
	s.Start()
	n.check(t)
}

// caseTime is how long the clients of a case repeat it. Each finishes what it has begun.
const caseTime = 500 * time.Millisecond

// attack is a case that runs.
type attack struct {
	t       *testing.T
	address string
	ctx     context.Context // ends after caseTime

	mu   sync.Mutex
	kept []net.Conn
}

// start starts the clients of the case. The channel is closed when all have finished.
func (tc *hostileCase) start(t *testing.T, address string) (done <-chan struct{}) {
	ctx, cancel := context.WithTimeout(t.Context(), caseTime)
	a := &attack{t: t, address: address, ctx: ctx}
	var clients sync.WaitGroup
	for range cmp.Or(tc.clients, 4) {
		clients.Go(func() { a.repeat(tc.run) })
	}
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		defer cancel()
		clients.Wait()
		for _, c := range a.kept {
			_ = c.Close()
		}
	}()
	t.Cleanup(func() { <-finished })
	return finished
}

// repeat runs a case again and again, at most every 25 ms.
func (a *attack) repeat(run func(*attack)) {
	again := time.NewTicker(25 * time.Millisecond)
	defer again.Stop()
	for {
		run(a)
		select {
		case <-a.ctx.Done():
		case <-again.C:
		}
		if a.ctx.Err() != nil || a.t.Failed() {
			return
		}
	}
}

// keep leaves a connection open until all clients of the case have finished.
func (a *attack) keep(c net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.kept = append(a.kept, c)
}
