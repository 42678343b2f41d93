package apply

import (
	"context"
	"errors"
	"io"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// putConsumer creates or changes a consumer. If an existing consumer is not defined in the catalog, each partition
// has its own copy of the settings. putConsumer then joins it as a member, because only a join updates those
// copies.
func putConsumer(ctx context.Context, cn *cli.Connection, what string, s *applyplan.Step) error {
	if s.Action == applyplan.Create || applyplan.InCatalog(s.OldConsumer) {
		return cn.AdminCall(ctx, explain.ConsumerRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
			return defineConsumer(ctx, adminv1.NewConsumerAdminServiceClient(conn), s)
		})
	}
	return cn.Call(ctx, func(ctx context.Context, cl *client.Client) error {
		if err := joinConsumer(ctx, cl, s); err != nil {
			if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code == wire.CodeUnknownOutcome {
				what += cli.Unsure
			}
			return &problem.Error{ID: explain.ConsumerRequest, What: what, Err: cn.Blamed(err)}
		}
		return nil
	})
}

func settingsOf(c *applyplan.Consumer) *adminv1.ConsumerSettings {
	settings := &adminv1.ConsumerSettings{
		Filters:       c.Filters,
		AckWait:       durationpb.New(c.AckWait),
		MaxDeliveries: uint32(c.MaxDeliveries),
		DeadLetter:    c.DeadLetter,
		DiscardFailed: c.DiscardFailed,
		Expire:        durationpb.New(c.Expire),
	}
	for _, delay := range c.Backoff {
		settings.Backoff = append(settings.Backoff, durationpb.New(delay))
	}
	return settings
}

// defineConsumer creates or updates a consumer in the catalog.
func defineConsumer(ctx context.Context, api adminv1.ConsumerAdminServiceClient, s *applyplan.Step) error {
	c := &s.Consumer
	settings := settingsOf(c)
	if s.Action == applyplan.Change {
		_, err := api.UpdateConsumer(ctx, &adminv1.UpdateConsumerRequest{
			Consumer:   c.Name,
			Stream:     s.Reads,
			Settings:   settings,
			UpdateMask: maskOf(s),
		})
		return err
	}
	kind := "positions"
	if c.Queue {
		kind = "queue"
	}
	_, err := api.CreateConsumer(ctx, &adminv1.CreateConsumerRequest{
		Consumer: c.Name,
		Kind:     kind,
		Settings: settings,
		FromNext: c.FromNext,
	})
	return err
}

// joinConsumer joins a consumer with its settings, and leaves without processing a record.
func joinConsumer(ctx context.Context, cl *client.Client, s *applyplan.Step) (err error) {
	c := s.Consumer
	start := client.FromFirst()
	// A consumer reads all records of a stream that is newer than itself, so FromNext does not apply to added streams.
	streamsChange := slices.ContainsFunc(s.Differences, func(d applyplan.Difference) bool { return d.Key == "streams" })
	if c.FromNext && !streamsChange {
		start = client.FromNext()
	}
	allDefaults := c.AckWait == 0 && c.MaxDeliveries == 0 && len(c.Backoff) == 0 && c.DeadLetter == "" && c.Expire == 0
	if allDefaults {
		// A join without any setting would keep the queue's old settings, so name one default explicitly.
		c.AckWait = consumers.DefaultAckWait
	}
	var member io.Closer
	more := client.MoreFilters(c.Filters[1:]...)
	if c.Queue {
		member, err = cl.Queue(ctx, c.Name, c.Filters[0], more, start,
			client.JoinAll(),
			client.ExpireAfter(c.Expire),
			client.OnDemand(),
			client.AckWait(c.AckWait),
			client.MaxDeliveries(int(c.MaxDeliveries)),
			client.Backoff(c.Backoff...),
			client.DeadLetter(c.DeadLetter))
	} else {
		member, err = cl.Consumer(ctx, c.Name, c.Filters[0], more, start,
			client.JoinAll(), client.ExpireAfter(c.Expire), client.ManualCommit())
	}
	if err != nil {
		return err
	}
	return member.Close()
}

// removeConsumers deletes the consumers with the step's name, or only one of them if the step selects it by id.
func removeConsumers(ctx context.Context, cn *cli.Connection, what string, s *applyplan.Step) error {
	return cn.Consumers(ctx, what, func(ctx context.Context, api adminv1.ConsumerServiceClient) (err error) {
		if s.ByID {
			request := &adminv1.DeleteStreamConsumerRequest{Consumer: s.Name, ConsumerId: s.Removed[0].Id}
			_, err = api.DeleteStreamConsumer(ctx, request)
		} else {
			_, err = api.DeleteConsumer(ctx, &adminv1.DeleteConsumerRequest{Consumer: s.Name})
		}
		return err
	})
}
