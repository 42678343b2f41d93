package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Applicant returns the client as package consume judges it.
func (c *Caller) Applicant() consume.Applicant {
	return consume.Applicant{May: c.MayIndirectly, ByRules: c.engine.guard.ByRules(), ReadsAll: c.ReadsAll()}
}

// FetchOffsets is consume.Consumers.FetchOffsets for the client.
func (c *Caller) FetchOffsets(ctx context.Context, name string, offsets []*consume.Offset) {
	c.engine.consumers.FetchOffsets(ctx, name, offsets, c.Applicant())
}

// AllOffsets returns the offsets of a consumer that the client may fetch. It returns an error if a partition that may have one does not answer.
func (c *Caller) AllOffsets(ctx context.Context, name string) ([]*consume.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	if err := c.engine.Catalog.Confirm(ctx); err != nil {
		return nil, err
	}
	var all []*consume.Offset
	for _, st := range c.engine.Catalog.State().Living() {
		if st.FromBackup() { // it would hold up the groups of all other streams
			continue
		}
		for i := range st.Partitions {
			all = append(all, &consume.Offset{Stream: st, Partition: uint32(i)})
		}
	}
	c.engine.consumers.FetchOffsets(ctx, name, all, consume.Applicant{May: c.MayUnaudited})
	for _, o := range all {
		if o.Err == nil {
			continue
		}
		if code := c.engine.CodeOf(o.Err); code != wire.CodeDenied && code != wire.CodeConsumerExists && code != wire.CodeUnknownStream {
			return nil, o.Err
		}
	}
	return slices.DeleteFunc(all, func(o *consume.Offset) bool { return !o.Found || o.Err != nil }), nil
}

// WithOffsets is consume.Consumers.WithOffsets for the client.
func (c *Caller) WithOffsets(ctx context.Context) ([]string, error) {
	return c.engine.consumers.WithOffsets(ctx, c.MayUnaudited)
}

// CommitOffsets is consume.Consumers.CommitOffsets for the client. A new consumer counts for its quotas.
func (c *Caller) CommitOffsets(ctx context.Context, name string, alone bool, offsets []*consume.Offset) {
	var made func()
	c.engine.consumers.CommitOffsets(ctx, name, alone, offsets, c.Applicant(), func(ctx context.Context) (err error) {
		made, err = c.Reserve(ctx, auth.Consumers, name)
		return err
	})
	if made != nil {
		made()
	}
	for _, o := range offsets {
		if o.Changed != "" {
			c.Acted(auth.ChangeConsumer, o.Stream.Name, fmt.Sprintf("in partition %d, a commit changes consumer %q: %s", o.Partition, name, o.Changed), o.Err)
		}
	}
}

// RemoveOffsets is consume.Consumers.RemoveOffsets for the client. The audit log gets a line for each stream.
func (c *Caller) RemoveOffsets(ctx context.Context, name string, offsets []*consume.Offset) {
	if err := c.May(auth.ChangeConsumer, ""); err != nil {
		for _, o := range offsets {
			o.Err = err
		}
		return
	}
	c.engine.consumers.RemoveOffsets(ctx, name, offsets, c.Applicant())
	partitions, failed := make(map[*cluster.Stream][]uint32), make(map[*cluster.Stream]error)
	for _, o := range offsets {
		if o.Found || o.Err != nil && c.engine.CodeOf(o.Err) != wire.CodeDenied {
			partitions[o.Stream], failed[o.Stream] = append(partitions[o.Stream], o.Partition), cmp.Or(failed[o.Stream], o.Err)
		}
	}
	for st, numbers := range partitions {
		c.Acted(auth.ChangeConsumer, st.Name, fmt.Sprintf("removes consumer %q from partitions %v", name, numbers), failed[st])
	}
}
