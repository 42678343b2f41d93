//go:build sim || faults

package consume_test

import (
	"crypto/tls"
	"errors"
	"reflect"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestCreateAndUpdateConsumer(t *testing.T) {
	s := openShop(t, func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" })
	a, ctx := s.admin, s.ctx
	want := admin.Consumer{Name: "workers", Queue: true, Filters: []string{"orders.new"}, AckWait: time.Minute,
		MaxDeliveries: 3, DeadLetter: "dead", ExpireAfter: time.Hour}
	has := func(lag uint64) {
		t.Helper()
		if got, err := a.ConsumerInfo(ctx, "workers"); err != nil || !reflect.DeepEqual(got.Consumer, want) || got.Lag != lag {
			t.Fatalf("%+v, %v; want %+v with lag %d", got, err, want, lag)
		}
	}
	s.put("orders.new", 1, "a")
	s.is(a.CreateConsumer(ctx, want), client.ErrNoDeadLetters)
	s.is(a.UpdateConsumer(ctx, want), admin.ErrUnknownConsumer)
	s.is(a.CreateOrUpdateStream(ctx, admin.Stream{Name: "dead"}), nil)
	s.is(a.CreateOrUpdateStream(ctx, admin.Stream{Name: "refunds"}), nil)
	s.is(a.CreateConsumer(ctx, want), nil)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "workers", Queue: true, Filters: want.Filters, FromNext: true}), nil)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "workers", Queue: true, Filters: want.Filters, MaxDeliveries: 4}), client.ErrConsumerExists)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "workers", Filters: want.Filters}), client.ErrConsumerExists)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "other"}), client.ErrMalformed)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "other", Filters: want.Filters, MaxDeliveries: 1}), client.ErrMalformed)
	s.is(a.CreateConsumer(ctx, admin.Consumer{Name: "other", Filters: []string{"none"}}), client.ErrUnknownStream)
	has(1)

	q, err := s.Queue(ctx, "workers", "orders.new", client.JoinAll())
	s.is(err, nil)
	s.is(a.UpdateConsumer(ctx, admin.Consumer{Name: "workers", ExpireAfter: admin.None}), nil)
	want.ExpireAfter = 0
	wider := admin.Consumer{Name: "workers", Filters: []string{"refunds", "orders.new"}}
	s.is(a.UpdateConsumer(ctx, admin.Consumer{Name: "workers", Filters: []string{"orders.old"}}), client.ErrConsumerExists)
	has(1)

	s.is(q.Close(), nil)
	s.put("refunds", 0, "b c")
	s.is(a.UpdateConsumer(ctx, wider), nil)
	want.Filters = []string{"refunds"}
	s.is(a.UpdateConsumer(ctx, admin.Consumer{Name: "workers", Filters: want.Filters}), nil)
	has(2)
	s.is(a.UpdateConsumer(ctx, admin.Consumer{Name: "workers", DeadLetter: admin.NoDeadLetter, MaxDeliveries: admin.None}), nil)
	want.DeadLetter, want.MaxDeliveries = "", 0
	has(2)
	s.is(a.DeleteConsumer(ctx, "workers"), nil)
	s.is(a.DeleteConsumer(ctx, "workers"), admin.ErrUnknownConsumer)
}

func TestAdminUsesCredentialsOfClient(t *testing.T) {
	s := startTeams(t)
	withToken, err := client.Connect(Short(t), s.node.Addr().String(), client.WithToken(AddToken(t, s.node, "guest").String()),
		client.WithTLS(&tls.Config{InsecureSkipVerify: true}))
	if err != nil {
		t.Fatal(err)
	}
	defer withToken.Close()
	for _, c := range []*client.Client{s.client("guest"), withToken} {
		a := admin.New(c)
		for filter, want := range map[string]error{"jobs.public": nil, "jobs.>": client.ErrDenied} {
			if err := a.CreateConsumer(Short(t), admin.Consumer{Name: "mine", Filters: []string{filter}}); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", filter, err, want)
			}
		}
		a.Close()
	}
	s.audited("CreateConsumer")
}

func TestUpdateOfFiltersInOtherStream(t *testing.T) {
	s := openShop(t)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "refunds"}), nil)
	for _, filter := range []string{"orders", "refunds"} {
		s.is(s.admin.CreateConsumer(s.ctx, admin.Consumer{Name: "billing", Filters: []string{filter}}), nil)
	}
	s.is(s.admin.PauseConsumer(s.ctx, "billing"), client.ErrMalformed) // which one?
	a := Administer(t, s.nodes[0])
	update := func(filters ...string) error {
		_, err := adminv1.NewConsumerAdminServiceClient(a.Conn).UpdateConsumer(s.ctx,
			&adminv1.UpdateConsumerRequest{Consumer: "billing", Stream: "orders", Settings: &adminv1.ConsumerSettings{Filters: filters}})
		return err
	}
	a.Refused(update("orders", "refunds.new"), codes.FailedPrecondition, "CONSUMER_EXISTS")

	// A repeated call adds a stream that the first one has not reached.
	s.is(update("orders", "returns"), nil)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "returns"}), nil)
	s.put("returns", 0, "a")
	s.is(update("orders", "returns"), nil)
	if info, err := s.admin.ConsumerInfo(s.ctx, "billing"); err != nil || info.Lag != 1 {
		t.Errorf("%+v, %v", info, err)
	}
}
