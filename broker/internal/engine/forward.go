package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// forwardRequest asks the leader of a partition to publish a batch.
type forwardRequest struct {
	Stream    uint64 `json:"stream"`
	Partition uint32 `json:"partition"`
	Batch     []byte `json:"batch"` // of one record
	ID        []byte `json:"id,omitempty"`
}

// Forward publishes a batch of one record at the leader of its partition, on any node. It is for records that the node
// copies for a client that has passed Caller.MayForward. If the partition already has a record with this id, Forward
// succeeds without storing another.
func (en *Engine) Forward(ctx context.Context, subject string, key, batch, id []byte) error {
	st := en.Catalog.State().StreamOf(subject)
	if st == nil {
		return &wire.Error{Code: wire.CodeUnknownStream, Subject: subject,
			Message: fmt.Sprintf("stream %q: does not exist: no stream captures this subject", subject)}
	}
	r := forwardRequest{
		Stream:    st.ID,
		Partition: wire.PartitionOf(subject, key, uint32(len(st.Partitions))),
		Batch:     batch,
		ID:        id,
	}
	if len(batch) > memory.LargeBytes {
		err := en.forwardHere(ctx, r) // not through OnceAtLeader, which would encode the batch
		if _, elsewhere := errors.AsType[*raft.NotLeaderError](err); !elsewhere {
			return err
		}
	}
	return en.replicas.OnceAtLeader(ctx, st, r.Partition, peer.AskPublish, r, nil)
}

// chargeLargeBatch counts a large forwarded batch against the leader's memory budget, so that producers wait. The batch
// itself does not wait: it has waited at its sender, and otherwise two nodes could wait for each other. The result is
// nil for small records.
func (en *Engine) chargeLargeBatch(records []byte) *memory.Reservation {
	if len(records) <= memory.LargeBytes {
		return nil
	}
	return en.Memory.LargeIn.Hold(len(records))
}

// forwardHere publishes in a partition that this node leads, and returns when the record is stored.
func (en *Engine) forwardHere(ctx context.Context, r forwardRequest) error {
	p, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return err
	}
	if err := closedError(en.LatestOf(p)); err != nil {
		return err
	}
	defer en.chargeLargeBatch(r.Batch).Release()
	for {
		err := en.publishOwn(ctx, p, gate{}, r.Batch, r.ID, nil)
		undecided, isUndecided := errors.AsType[*raft.UndecidedError](err) // a record with this id is being replicated
		if !isUndecided || ctx.Err() != nil || !en.Pause(undecided.RetryAfter) {
			return err
		}
	}
}

// PublishUnlessNewer publishes a batch of one record that the node has made, in a partition that it leads. It stores
// nothing if a record with the same key or subject may exist at or after the offset end.
func (en *Engine) PublishUnlessNewer(ctx context.Context, p *replica.Partition, batch []byte,
	end uint64) (stored bool, err error) {
	// Without a key index, any later record counts as newer, so the log must still end there. With one, first assume
	// that the key has no value. A conflict then tells where its newest record is.
	c := wire.Conditions{AtOffset: true, Offset: end}
	if p.Latest() != nil {
		c = wire.Conditions{Key: wire.KeyFree}
	}
	for ctx.Err() == nil {
		err := en.publishOwn(ctx, p, gate{restores: true}, batch, nil, new(c)) // it has the subject of a stored record
		conflict, keyConflict := errors.AsType[*raft.KeyError](err)
		_, offsetConflict := errors.AsType[*raft.OffsetError](err)
		undecided, isUndecided := errors.AsType[*raft.UndecidedError](err)
		switch {
		case isUndecided:
			if p.Latest() != nil {
				en.replicas.LearnKeys(p)
			}
			en.Pause(undecided.RetryAfter)
		case keyConflict && c.Key == wire.KeyFree && uint64(conflict.Newest.End) <= end:
			// The key has a record, but an older one. Try again on the condition that this is still its newest.
			c = wire.Conditions{Key: wire.KeyAt, Offset: uint64(conflict.Newest.End - 1)}
		case keyConflict || offsetConflict:
			// A newer record exists, or has arrived since the first attempt.
			return false, nil
		default:
			return err == nil, err
		}
	}
	return false, ctx.Err()
}

// publishOwn publishes a batch of the node itself, with an id or with conditions, and returns when it is stored.
func (en *Engine) publishOwn(ctx context.Context, p *replica.Partition, g gate,
	batch, id []byte, conditions *wire.Conditions) error {
	b, err := wire.ParseBatch(batch)
	if err != nil {
		return err
	}
	own := newPublication()
	producer := Producer{engine: en, part: p, gate: g}
	if err := producer.Admit(new(Workspace), &b, conditions, &own.Batch); err != nil {
		return err
	}
	own.Owner = own
	// Admit would hash the id with the subject. It stays unhashed, so that no client can use it up.
	if len(id) == wire.IDBytes {
		own.If = &wire.Conditions{IDs: id}
	}
	err = producer.Append(&own.Batch, batch)
	Flush(p)
	if err != nil {
		if _, stored := errors.AsType[*raft.DuplicateError](err); stored {
			return nil
		}
		return err
	}
	return own.Wait(ctx)
}
