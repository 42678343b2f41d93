package broker

import (
	"context"
	"errors"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// deadAtOnce is how many dead letters of a queue are published one after the other before the queue is asked again.
	deadAtOnce = 64
	// deadRetry is how long to wait after a dead letter could not be published.
	deadRetry = time.Second
)

// letterHeaders are the headers that a dead letter gets.
var letterHeaders = map[string]bool{"Tidewire-Subject": true, "Tidewire-Stream": true, "Tidewire-Partition": true, "Tidewire-Offset": true,
	"Tidewire-Consumer": true, "Tidewire-Deliveries": true, "Tidewire-Reason": true}

// buryLocked has a goroutine publish the dead letters of the queue, if there are any.
func (g *group) buryLocked() {
	if !g.burying && !g.ended && len(g.queue.Dead(1)) > 0 {
		g.burying = g.attendance.node.requests.Go(g.bury)
	}
}

func (g *group) bury() {
	a := g.attendance
	for {
		a.mu.Lock()
		dead, subject := g.queue.Dead(deadAtOnce), g.consumer.Config.DeadLetter
		if len(dead) == 0 || g.ended {
			g.burying = false
			g.closeUnusedLocked()
			a.mu.Unlock()
			return
		}
		a.mu.Unlock()
		for _, d := range dead {
			if err := a.publishDead(g.consumer.Name, subject, d); err != nil {
				a.node.log.Error("a dead letter cannot be published; the queue keeps the record and tries again", zap.String("consumer", g.consumer.Name),
					zap.String("stream", a.part.stream().Name), zap.Uint64("offset", d.Offset), zap.String("subject", subject), zap.Error(err))
				time.AfterFunc(deadRetry, func() {
					a.mu.Lock()
					defer a.mu.Unlock()
					g.burying = false
					g.buryLocked()
					g.closeUnusedLocked()
				})
				return
			}
			a.mu.Lock()
			if !g.ended {
				g.queue.Buried(d.Offset, &a.commands)
				a.flushLocked()
				g.pumpLocked() // the next record of its key can be given out
			}
			a.mu.Unlock()
		}
	}
}

// publishDead publishes a copy of a record, and returns when it is stored. Without a subject it only logs the loss. If retention has removed
// the record, there is nothing to copy.
func (a *attendance) publishDead(consumer, subject string, d consumers.Dead) error {
	if subject == "" {
		a.node.log.Warn("a record was given up: its queue has no subject for dead letters", zap.String("consumer", consumer),
			zap.String("stream", a.part.stream().Name), zap.Uint32("partition", a.part.number), zap.Uint64("offset", d.Offset), zap.String("reason", d.Reason))
		return nil
	}
	reader := a.part.raft.Reader(storage.Offset(d.Offset))
	defer reader.Close()
	entries, err := reader.Next(a.part.raft.HighWatermark(), 1)
	if errors.Is(err, storage.ErrOutOfRange) {
		return nil
	}
	if err != nil {
		return err
	}
	rec, err := recordAt(entries, d.Offset)
	if err != nil || rec == nil {
		return err
	}
	var all []wire.Header
	for h := range rec.Headers {
		if !letterHeaders[string(h.Name)] && string(h.Name) != wire.TTLHeader { // it was a dead letter before, and was published again
			all = append(all, h)
		}
	}
	whole := len(all)
	add := func(name, value string) { all = append(all, wire.Header{Name: []byte(name), Value: []byte(value)}) }
	add("Tidewire-Subject", string(rec.Subject))
	add("Tidewire-Stream", a.part.stream().Name)
	add("Tidewire-Partition", strconv.FormatUint(uint64(a.part.number), 10))
	add("Tidewire-Offset", strconv.FormatUint(d.Offset, 10))
	add("Tidewire-Consumer", consumer)
	add("Tidewire-Deliveries", strconv.FormatUint(uint64(d.Deliveries), 10))
	add("Tidewire-Reason", d.Reason)
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if err = b.Append(subject, rec.Key, rec.Value, all, rec.Time); err != nil { // perhaps it is only just small enough without them
		b.Reset(nil, wire.MaxBatch)
		err = b.Append(subject, rec.Key, rec.Value, all[:whole], rec.Time)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(a.node.ctx, requestTimeout)
	defer cancel()
	return a.node.publishOne(ctx, subject, rec.Key, b.Finish(0, false), nil)
}

// recordAt returns the record with this offset, or nil if the stream has not kept it.
func recordAt(entries []storage.Entry, offset uint64) (*wire.Record, error) {
	for _, e := range entries {
		base := uint64(e.Base)
		for rest := raft.Batches(e); len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return nil, err
			}
			rest = rest[len(b.Bytes):]
			if offset < base+uint64(b.Span) {
				raw, err := b.Raw(nil)
				if err != nil {
					return nil, err
				}
				it, rec := b.Iterate(raw), new(wire.Record)
				for it.Next(rec) {
					if base+uint64(rec.OffsetDelta) == offset {
						return rec, nil
					}
				}
				return nil, it.Err()
			}
			base += uint64(b.Span)
		}
	}
	return nil, nil
}

// publishRequest is a batch that another node publishes in a partition that it leads.
type publishRequest struct {
	Stream    uint64 `json:"stream"`
	Partition uint32 `json:"partition"`
	Batch     []byte `json:"batch"` // of one record
	ID        []byte `json:"id,omitempty"`
}

// publishOne publishes a batch of one record, wherever its partition is led. If there is an id, and the partition has a record with it, that
// counts as published.
func (n *Node) publishOne(ctx context.Context, subject string, key, batch, id []byte) error {
	st := n.catalog.State().StreamOf(subject)
	if st == nil {
		return cluster.UnknownStream(subject, "does not exist: no stream captures this subject")
	}
	r := publishRequest{Stream: st.ID, Partition: wire.PartitionOf(subject, key, uint32(len(st.Partitions))), Batch: batch, ID: id}
	err := n.publishHere(ctx, r)
	var elsewhere *raft.NotLeaderError
	if n.peers == nil || !errors.As(err, &elsewhere) {
		return err
	}
	if elsewhere.Leader == "" {
		for _, s := range n.lookAt(ctx, []*cluster.Stream{st}, true) {
			if s.Group == st.Partitions[r.Partition].Group {
				elsewhere.Leader = s.Leader
			}
		}
	}
	if elsewhere.Leader == "" || elsewhere.Leader == n.server {
		return err
	}
	return n.peers.ask(ctx, elsewhere.Leader, askPublish, r, nil)
}

// publishHere publishes in a partition that this node leads, and returns when the record is stored.
func (n *Node) publishHere(ctx context.Context, r publishRequest) error {
	p, err := n.find(r.Stream, r.Partition)
	if err != nil {
		return err
	}
	if !p.raft.IsLeader() {
		leader, _ := p.raft.Leader()
		return &raft.NotLeaderError{Group: p.group, Leader: leader}
	}
	if n.space.full.Load() {
		return n.space.refusal()
	}
	if st := n.catalog.State().Streams[r.Stream]; st != nil && st.Restoring {
		return restoringError(st)
	}
	own := &ownPublication{Pending: raft.Pending{Count: 1}, done: make(chan error, 1)}
	own.Owner = own
	if len(r.ID) == wire.IDBytes {
		if err := n.allRead(cluster.FormatIDs); err != nil {
			return err
		}
		own.If = &wire.Conditions{IDs: r.ID}
	}
	if err := p.raft.Publish(&own.Pending, r.Batch); err != nil {
		if _, stored := errors.AsType[*raft.DuplicateError](err); stored {
			return nil
		}
		return err
	}
	select {
	case err := <-own.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ownPublication is a batch that the node itself publishes, without a session.
type ownPublication struct {
	raft.Pending
	done chan error
}

// answerOwn answers the batches that the node itself has published. It returns the others.
func answerOwn(done []*raft.Pending) []*raft.Pending {
	first := 0
	for first < len(done) {
		if _, own := done[first].Owner.(*ownPublication); own {
			break
		}
		first++
	}
	if first == len(done) {
		return done
	}
	others := append([]*raft.Pending(nil), done[:first]...)
	for _, pend := range done[first:] {
		if own, ok := pend.Owner.(*ownPublication); ok {
			own.done <- pend.Err
		} else {
			others = append(others, pend)
		}
	}
	return others
}
