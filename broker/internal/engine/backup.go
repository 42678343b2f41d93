package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// SavedPartition is a page of the consumers of a partition, for a backup. It has the fields of SavePartitionResponse in
// the admin API.
type SavedPartition struct {
	Consumers [][]byte
	Next      string // the name of the last consumer; empty if no more follow
	Withheld  bool   // some consumers are left out, because the client may not see them
	Removals  uint64
	Deletions uint64
	Consumed  []byte
}

// maxPageBytes limits a page again after the ids of Kafka groups, which can be long, were added to it.
const maxPageBytes = 2 << 20

// SavePartition returns a page of the consumers of a partition whose names sort after the given one, as far as the
// client may see them.
func (c *Caller) SavePartition(ctx context.Context, stream uint64, partition uint32,
	after string) (out SavedPartition, err error) {
	st, err := c.authorizedStream(ctx, auth.Describe, stream)
	if err != nil {
		return out, err
	}
	size := 0
	for len(out.Consumers) == 0 { // skip the pages of which the client may see nothing
		page, err := c.engine.consumers.Save(ctx, st, partition, after)
		if err != nil {
			return out, err
		}
		out.Removals = page.Removals
		out.Deletions = page.Deletions
		if after == "" && len(page.Consumed) > 0 {
			out.Consumed, _ = page.Consumed.MarshalText() // it cannot fail
		}
		for _, one := range page.Consumers {
			after = one.Name
			if scope.Authorize(c.MayUnaudited, one.Name, new(one.Scope.ToLook()), nil) != nil {
				out.Withheld = true
				continue
			}
			data, err := c.engine.Groups.AddToSaved(st, one.Name, one.Data)
			if err != nil {
				return out, err
			}
			size += len(data)
			if size > maxPageBytes && len(out.Consumers) > 0 {
				// The page is full. It always has at least one consumer, so that the client makes progress.
				return out, nil
			}
			out.Consumers = append(out.Consumers, data)
			out.Next = one.Name
		}
		if !page.More {
			out.Next = ""
			break
		}
	}
	return out, nil
}

// RestoredConsumer says why a consumer does not continue as it is in the backup.
type RestoredConsumer struct {
	Halted     string // why a NATS push consumer will not deliver
	StartsOver bool   // the catalog has a consumer with its name, which the offsets do not fit
}

// startsOver reports whether the catalog has a consumer with this name that will not continue the saved progress.
func startsOver(state *catalog.State, st *catalog.Stream, one *saved.Consumer) bool {
	ofKafkaOrNATS := one.Committed || one.Note != ""
	if ofKafkaOrNATS {
		return false
	}
	stream := st.ForConsumers()
	c := state.Consumers.Reading(one.Name, stream)
	return c != nil && !c.Yields(&one.Config, stream, false) && !c.Continues(&one.Config, stream)
}

// RestoreConsumer adds a consumer from a backup to a partition.
func (c *Caller) RestoreConsumer(ctx context.Context, stream uint64, partition uint32,
	data []byte) (out RestoredConsumer, err error) {
	en := c.engine
	st, err := c.authorizedStream(ctx, auth.CreateStream, stream)
	if err != nil {
		return out, err
	}
	const keepsCreator = true
	consumer, halted, endReservation, err := c.admitSaved(ctx, st, data, keepsCreator)
	if err != nil {
		return out, err
	}
	defer endReservation()
	if err := en.consumers.Restore(ctx, st, partition, consumer); err != nil {
		return out, err
	}
	out = RestoredConsumer{Halted: halted, StartsOver: startsOver(en.Catalog.State(), st, consumer)}
	return out, c.Groups().Restore(ctx, st, consumer)
}

// admitSaved decodes a saved consumer, decides whether the client may bring it into a stream, and reserves room for it
// in the client's quotas. Without an error, the caller must call endReservation once it has created the consumer.
// halted and keepsCreator concern NATS push consumers; see adopt.
func (c *Caller) admitSaved(ctx context.Context, st *catalog.Stream, data []byte,
	keepsCreator bool) (consumer *saved.Consumer, halted string, endReservation func(), err error) {
	en := c.engine
	consumer, err = saved.Decode(data)
	if err == nil && consumer.Note != "" { // a NATS consumer
		halted, err = c.adopt(st, consumer, keepsCreator)
	}
	if err != nil {
		return consumer, "", nil, &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(
			"the consumer is not valid: %v", err)}
	}
	if err := en.consumers.MayRestore(ctx, st, consumer, c.Applicant()); err != nil {
		return consumer, "", nil, err
	}
	endReservation, err = c.Reserve(ctx, auth.Consumers, consumer.Name)
	if err != nil {
		return consumer, "", nil, err
	}
	return consumer, halted, endReservation, nil
}

// AdoptNATS checks the note of a NATS consumer from a backup, and derives its name and settings from the note. If by is
// not nil, that client becomes the creator of a push consumer. It returns the creator, if there is one.
//
// The NATS front end provides it, because only that knows the settings.
type AdoptNATS func(st *catalog.Stream, c *saved.Consumer, by *auth.Identity) (creator *auth.Identity, err error)

// adopt checks a saved NATS consumer, and decides who its creator is. A push consumer delivers with the permissions of
// its creator, and anybody can write a backup. So only an administrator can keep the creator, and only with
// keepsCreator. Any other client becomes the creator itself. If the creator's credential is not valid, the consumer
// will not deliver, and halted says why.
func (c *Caller) adopt(st *catalog.Stream, consumer *saved.Consumer, keepsCreator bool) (halted string, err error) {
	newCreator := new(c.engine.guard.AsCreator(c.id))
	if keepsCreator && c.Could(auth.ChangeAccess, "") {
		newCreator = nil
	}
	creator, err := c.engine.adoptNATS(st, consumer, newCreator)
	if creator != nil {
		if invalid := c.engine.guard.Valid(creator, time.Now()); invalid != nil {
			halted = c.engine.WireError(invalid).Message
		}
	}
	return halted, err
}

// RemoveRestoredConsumers removes all consumers from a partition of a stream that is being restored.
func (c *Caller) RemoveRestoredConsumers(ctx context.Context, stream uint64, partition uint32) error {
	st, err := c.authorizedStream(ctx, auth.CreateStream, stream)
	if err != nil {
		return err
	}
	return c.engine.consumers.RemoveRestored(ctx, st, partition)
}

// authorizedStream returns the stream with this id, if it is not deleted and the client may do the action on all its
// subjects.
func (c *Caller) authorizedStream(ctx context.Context, action auth.Action, id uint64) (*catalog.Stream, error) {
	st := c.engine.Catalog.State().Streams[id]
	if st == nil || st.Deleted != 0 { // this node may lag
		if err := c.engine.Catalog.Confirm(ctx); err != nil {
			return nil, err
		}
		st = c.engine.Catalog.State().Streams[id]
		if st == nil || st.Deleted != 0 {
			return nil, catalog.UnknownStream(fmt.Sprintf("#%d", id), "does not exist")
		}
	}
	if err := c.MayKnow(id); err != nil {
		return nil, err
	}
	return st, c.May(action, st.Name, st.AllSubjects()...)
}
