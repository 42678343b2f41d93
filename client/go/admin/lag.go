package admin

import (
	"context"
	"errors"
	"fmt"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ListConsumers returns the consumer groups and queues that the caller may see, ordered by name. Consumers that share a
// name in different streams are separate entries.
//
// It waits for partitions without a leader. If ctx ends first, it returns what the others have told, with ErrIncomplete.
func (a *Admin) ListConsumers(ctx context.Context) ([]ConsumerInfo, error) {
	return complete(ctx, a, func() (all []ConsumerInfo, incomplete error) {
		r := &adminv1.ListConsumersRequest{PageSize: 1000, Separate: true}
		for {
			var page adminv1.ListConsumersResponse
			if err := a.call(ctx, adminv1.ConsumerService_ListConsumers_FullMethodName, r, &page); err != nil {
				return nil, err
			}
			for _, c := range page.Consumers {
				all = append(all, infoOf(c))
			}
			if len(page.Unanswered) > 0 {
				incomplete = fmt.Errorf("%w: partitions of stream %s do not answer",
					ErrIncomplete, page.Unanswered[0].Stream)
			}
			r.PageToken = page.NextPageToken
			if r.PageToken == "" {
				return all, incomplete
			}
		}
	})
}

// ConsumerLag returns the lag of a consumer, in total and by partition, without joining it. If consumers in different
// streams share the name, it covers all of them.
//
// It waits for partitions without a leader. If ctx ends first, it returns the lag in the others, with ErrIncomplete.
// Another error is ErrUnknownConsumer.
func (a *Admin) ConsumerLag(ctx context.Context, name string) (client.Lag, error) {
	return complete(ctx, a, func() (client.Lag, error) {
		c, err := a.getConsumer(ctx, name)
		if err != nil {
			return client.Lag{}, err
		}
		lag := client.Lag{Records: c.Lag.GetRecords(), AtMost: c.Lag.GetAtMost()}
		if oldest := c.Lag.GetOldest(); oldest != nil {
			lag.Oldest = oldest.AsTime()
		}
		for _, p := range c.PartitionStates {
			lag.Partitions = append(lag.Partitions, client.PartitionLag{
				Stream:        p.Stream,
				Partition:     p.Partition,
				Records:       p.Lag.GetRecords(),
				Committed:     p.Position,
				HighWatermark: p.HighWatermark,
			})
		}
		if c.UnknownPartitions > 0 {
			err = fmt.Errorf("%w: no answer from %d of the partitions of consumer %s",
				ErrIncomplete, c.UnknownPartitions, name)
		}
		return lag, err
	})
}

// complete repeats read while it returns ErrIncomplete. If ctx ends, the result is the last incomplete one.
func complete[T any](ctx context.Context, a *Admin, read func() (T, error)) (T, error) {
	result, err := read()
	for attempt := 0; errors.Is(err, ErrIncomplete); attempt++ {
		if ended := a.access.Backoff(ctx, attempt); ended != nil {
			return result, fmt.Errorf("%w (%w); `tidewire why` names the cause", err, ended)
		}
		if next, failed := read(); failed == nil || ctx.Err() == nil {
			result = next
			err = failed
		}
	}
	return result, err
}
