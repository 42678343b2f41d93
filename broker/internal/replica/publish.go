package replica

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// publishRequest is a batch that another node publishes in a partition that it leads.
type publishRequest struct {
	Stream    uint64 `json:"stream"`
	Partition uint32 `json:"partition"`
	Batch     []byte `json:"batch"` // of one record
	ID        []byte `json:"id,omitempty"`
}

// PublishOne publishes a batch of one record, wherever its partition is led. If there is an id, and the partition has a record with it, that
// counts as published.
func (rs *Replicas) PublishOne(ctx context.Context, subject string, key, batch, id []byte) error {
	st := rs.Catalog.State().StreamOf(subject)
	if st == nil {
		return cluster.UnknownStream(subject, "does not exist: no stream captures this subject")
	}
	r := publishRequest{Stream: st.ID, Partition: wire.PartitionOf(subject, key, uint32(len(st.Partitions))), Batch: batch, ID: id}
	return rs.AtLeader(ctx, st, r.Partition, peer.AskPublish, r, nil)
}

// publishHere publishes in a partition that this node leads, and returns when the record is stored.
func (rs *Replicas) publishHere(ctx context.Context, r publishRequest) error {
	p, err := rs.FindLed(r.Stream, r.Partition)
	if err != nil {
		return err
	}
	if rs.disk.Space.Full.Load() {
		return rs.disk.Space.Refusal()
	}
	if st := rs.Catalog.State().Streams[r.Stream]; st != nil && st.Restoring {
		return RestoringError(st)
	}
	own := &ownPublication{Pending: raft.Pending{Count: 1}, done: make(chan error, 1)}
	own.Owner = own
	if len(r.ID) == wire.IDBytes {
		if err := rs.AllRead(cluster.FormatIDs); err != nil {
			return err
		}
		own.If = &wire.Conditions{IDs: r.ID}
	}
	if err := p.Raft.Publish(&own.Pending, r.Batch); err != nil {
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
