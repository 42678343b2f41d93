package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file copies the consumers of a Kafka or NATS source (a foreignSource). It creates each at the target as its
// own clients would, and then seeks it to its offset at the source.

// errNotCopied means that a consumer cannot be copied until the user changes something. The mirror continues
// without it.
var errNotCopied = errors.New("is not copied")

// copyConsumers creates the consumers at the target, and moves them.
func (m *Mirror) copyConsumers(ctx context.Context, all []Consumer) error {
	copied := 0
	for i := range all {
		switch err := m.copyConsumer(ctx, &all[i]); {
		case errors.Is(err, errNotCopied):
			m.note("consumer "+all[i].Name+err.Error(), "consumer %s %v", prose.Printable(all[i].Name), err)
		case err != nil:
			return atSide("target: consumer "+all[i].Name, err)
		default:
			copied++
		}
	}
	m.update(func() { m.progress.Consumers = copied })
	return nil
}

// copyConsumer creates c at the target if needed, and seeks it to its offsets at the source, but not beyond the end
// of the target. It never seeks backwards, because an application may already use the target.
func (m *Mirror) copyConsumer(ctx context.Context, c *Consumer) error {
	if c.Hidden {
		return fmt.Errorf("%w: if it reads this topic, you need the Describe permission on that group at the source",
			errNotCopied)
	}
	existing, err := m.Target.consumer(ctx, m.Name, c.Name)
	if err != nil {
		return err
	}
	isNew := len(existing.Positions) == 0
	var updateErr error // set if the consumer exists at the target, but could not be updated
	settingsChanged := c.NATS != nil && m.sent[c.Name] != string(c.NATS)
	sendsSettings := settingsChanged && m.TargetNATS != nil
	if !existing.covers(c) || sendsSettings {
		updateErr = m.createConsumer(ctx, c, &existing)
		// A consumer that exists already can still follow the source's offsets, even if its settings cannot be updated.
		seeksAnyway := !isNew && errors.Is(updateErr, errNotCopied)
		if updateErr != nil && !seeksAnyway {
			return updateErr
		}
		existing, err = m.Target.consumer(ctx, m.Name, c.Name)
		if err != nil {
			return err
		}
	}
	for number, position := range c.Positions {
		current, exists := existing.Positions[number]
		if !exists && updateErr != nil {
			continue
		}
		if !exists || number >= len(m.partitions) {
			return fmt.Errorf("it does not exist in partition %d yet", number)
		}
		wanted := max(m.positionOf(c, number), existing.startOf(m.Name, number))
		if wanted < current && position < current { // not merely because the copy of the records lags
			m.note("ahead "+c.Name, noteAhead, c.Name)
		}
		if wanted <= current {
			continue
		}
		partition := uint32(number)
		_, err := adminv1.NewConsumerServiceClient(m.Target.Admin).SeekConsumer(ctx, &adminv1.SeekConsumerRequest{
			Consumer:  c.Name,
			Stream:    m.Name,
			Partition: &partition,
			To:        &adminv1.SeekConsumerRequest_Offset{Offset: wanted},
		})
		if err != nil {
			return err
		}
	}
	return updateErr
}

// positionOf returns the offset that the source's consumer c should have in a partition of the target.
func (m *Mirror) positionOf(c *Consumer, number int) uint64 {
	position := c.Positions[number]
	part := &m.partitions[number]
	if m.sourceStream.Consumed { // skip the records that trim deletes, or the consumer would see them as lost
		position = max(position, part.want.Start)
	}
	return min(position, part.at)
}

// covers reports whether c exists in all partitions in which other does.
func (c *Consumer) covers(other *Consumer) bool {
	for number := range other.Positions {
		if _, ok := c.Positions[number]; !ok {
			return false
		}
	}
	return true
}

// startOf returns the start offset of a partition that c reads, or 0. c must come from Cluster.consumer.
func (c *Consumer) startOf(stream string, number int) uint64 {
	for _, p := range c.state.GetPartitionStates() {
		if p.Stream == stream && int(p.Partition) == number {
			return p.StartOffset
		}
	}
	return 0
}

// createConsumer creates or updates c at the target, as its Kafka or NATS clients would. existing is its current
// state there. The new consumer never starts beyond its offset at the source, because the mirror may be killed before
// the seek.
func (m *Mirror) createConsumer(ctx context.Context, c, existing *Consumer) error {
	switch {
	case c.Group:
		return m.createGroup(ctx, c, existing)
	case m.TargetNATS == nil:
		return fmt.Errorf("%w: it needs --to-nats", errNotCopied)
	}
	var given struct {
		Durable string `json:"durable_name"`
	}
	if err := json.Unmarshal(c.NATS, &given); err != nil {
		return err
	}
	request := map[string]any{"stream_name": m.NATSName, "config": c.NATS, "tidewire_position": m.positionOf(c, 0)}
	err := m.TargetNATS.ask(ctx, "CONSUMER.CREATE."+m.NATSName+"."+given.Durable, request, new(struct{}))
	if e, ok := errors.AsType[*apiError](err); ok && e.Status != http.StatusServiceUnavailable {
		return fmt.Errorf("%w with its current settings: %v", errNotCopied, err)
	} else if err != nil {
		return err
	}
	if m.sent == nil {
		m.sent = make(map[string]string)
	}
	m.sent[c.Name] = string(c.NATS)
	return nil
}
