//go:build sim

package consume_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// halfBeforeFinished leaves one job unfinished with one stored result. It finishes a later job, whose pin is released.
func (b *books) halfBeforeFinished() (stuck, finished client.Delivery) {
	b.add("", "stuck", 0)
	b.add("", "finished", 0)
	b.join(client.AckWait(time.Hour))
	stuck = b.next("stuck")
	b.half(stuck, "debit")
	finished = b.next("finished")
	b.forward(finished, "other")
	b.awaitPins(1, 1)
	return stuck, finished
}

// stop stops a node, and takes it out of the cluster of the test.
func (b *books) stop(n *node.Node) {
	StopNode(b.t, n)
	b.nodes = slices.DeleteFunc(slices.Clone(b.nodes), func(other *node.Node) bool { return other == n })
	b.ctx = b.t.Context()
}

// The next leader of the results has the pins, and learns from the input which other results are late.
func TestSourcesAfterElection(t *testing.T) {
	b := new(books)
	b.open(t, StartCluster(t, 3, b.clock)...)
	stuck, finished := b.halfBeforeFinished()
	b.passWindow()
	b.stop(LeaderOf(t, b.nodes, b.ledger))
	if _, err := b.Publish(b.ctx, finished.Input().Result(0, entries("late")[0])); !errors.Is(err, client.ErrSourceFinished) {
		t.Errorf("a late result: %v", err)
	}
	b.forward(stuck, "debit again", "credit")
	b.wantLedger("debit", "other", "credit")
	b.awaitPins(1, 0)
}

// If the partition cannot tell whether a result is late, it says so, and takes the client's other records.
func TestSourceWithoutLeader(t *testing.T) {
	b := new(books)
	b.nodes = StartCluster(t, 3, b.clock)
	input := CreateOn(t, b.nodes[0], catalog.StreamSpec{Name: "jobs", Replicas: 1})
	b.ledger = CreateOn(t, b.nodes[0], catalog.StreamSpec{Name: "ledger"})
	b.jobs = connectJobs(t, b.nodes[0])
	stuck, finished := b.halfBeforeFinished()
	b.passWindow()
	b.stop(LeaderOf(t, b.nodes, input))

	began := time.Now()
	_, err := b.Publish(b.ctx, finished.Input().Result(0, entries("late")[0]))
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != wire.CodeUndecided || time.Since(began) > time.Minute {
		t.Errorf("a result in doubt, after %s: %v", time.Since(began), err)
	}
	if ack, err := b.Publish(b.ctx, stuck.Input().Result(0, entries("debit again")[0])); err != nil || !ack.Duplicate {
		t.Errorf("a stored result: %v, %v", ack, err)
	}
	b.wantLedger("debit", "other")
	b.awaitPins(1, 1)
}
