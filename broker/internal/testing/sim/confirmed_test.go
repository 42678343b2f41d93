//go:build sim

package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/consumers"
)

// confirmations checks that the confirmed commits or acks of a consumer hold. The consumer must have no seeks.
type confirmations struct {
	*trial
	consumer  string
	confirmed map[place]confirmation
}

type confirmation struct {
	to *receiver
	at time.Time
}

// receiver is a member of the consumer.
type receiver struct {
	*confirmations
	joined time.Time
}

func (r *trial) confirmationsOf(consumer string) *confirmations {
	return &confirmations{trial: r, consumer: consumer, confirmed: map[place]confirmation{}}
}

// join returns a member, before its call.
func (c *confirmations) join() *receiver { return &receiver{confirmations: c, joined: time.Now()} }

// receive checks a delivery. The member calls confirmed as soon as the cluster has confirmed its commit or ack.
//
// Another member that had joined by then may still get the record, because its copy may have been on its way.
func (m *receiver) receive(rec client.Record) (confirmed func()) {
	at := place{rec.Partition, rec.Offset}
	if c, ok := m.confirmed[at]; ok && (c.to == m || c.at.Before(m.joined)) {
		m.fail("undone", "%s gets %s %v again, which was confirmed at %.4f", m.consumer, rec.Stream, at, c.at.Sub(m.began).Seconds())
	}
	before := m.processes()
	return func() {
		m.counts["confirmations"]++
		m.confirmed[at] = confirmation{to: m, at: time.Now()}
		// A fault seldom hits between a confirmation and its replication. So look at the replicas, unless the one that has
		// confirmed may have crashed, or its node has not finished its start.
		starts := slices.ContainsFunc(before, func(p *process) bool { return p != nil && p.node == nil })
		if slices.Equal(before, m.processes()) && !starts && !m.applied(rec) {
			m.fail("early", "%s has a confirmation of %s %v, which no replica has applied", m.consumer, rec.Stream, at)
		}
	}
}

// flush reports whether the cluster has confirmed all answers of a worker.
func (w *world) flush(ctx context.Context, q *client.Queue) bool {
	err := q.Flush(ctx)
	return !errors.Is(err, client.ErrNotHeld) && ctx.Err() == nil && w.ok(err, "flush the answers")
}

// applied reports whether a replica has the record as processed. A replica applies only what a majority has synced.
func (c *confirmations) applied(rec client.Record) bool {
	for _, p := range c.replicasOf(rec.Stream, int(rec.Partition)) {
		var state consumers.State
		c.ok(state.Restore(consume.Of(p).Snapshot()), "the consumers of a replica")
		if progress := state.Progress(c.consumer); progress != nil && progress.Next(rec.Offset) > rec.Offset {
			return true
		}
	}
	return false
}

// processes returns the process of each machine, or nil for a node that is down.
func (w *world) processes() (all []*process) {
	for _, m := range w.machines {
		all = append(all, m.run)
	}
	return all
}
