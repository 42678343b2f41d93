package example

import (
	"cmp"
	"context"
	"errors"
	"expvar"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
)

// TestGoClientGuide runs the code of docs/guides/go-client.md and consumers.md on three nodes.
// Each step builds on those before it.
func TestGoClientGuide(t *testing.T) {
	nodes := brokertest.Start(t, brokertest.WithNodes(3))
	nodes.CreateStream(t, client.StreamConfig{Name: "clicks", Partitions: 2})
	nodes.CreateStream(t, client.StreamConfig{Name: "users", KeepLatest: 1})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	steps := []step{manage, publishMany, publishOnce, spread, ownOffsets, watch, join, removeGroup, batches, rebalance, lowLatency}
	if err := errors.Join(connect(ctx, nodes.Address(), steps), measure(ctx, nodes.Address())); err != nil {
		t.Fatal(err)
	}
}

func TestGoClientGuideRecord(t *testing.T) {
	rec := client.NewRecord(client.Message{Subject: "orders.new", Headers: []client.Header{{Name: "Tenant", Value: []byte("eu")}}})
	rec.Offset = 41
	tenant, ok := rec.Header("Tenant")
	client.Delivery{Record: rec}.Ack()
	if !ok || string(tenant) != "eu" || rec.HeaderCount() != 1 {
		t.Errorf("%+v", rec)
	}
}

type step func(ctx context.Context, c *client.Client) error

var (
	value = []byte("one espresso")
	// errDone ends the loop of a step that has got what it expects.
	errDone = errors.New("done")
)

// expect returns err, or an error if got is not want.
func expect[T comparable](err error, got, want T) error {
	if err == nil && got != want {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return err
}

func connect(ctx context.Context, addresses string, steps []step) error {
	c, err := client.Connect(ctx, addresses, client.WithName("checkout"), client.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer c.Close()
	for i, run := range steps {
		if err := run(ctx, c); err != nil && err != errDone {
			return fmt.Errorf("step %d: %w", i, err)
		}
	}
	return nil
}

func manage(ctx context.Context, c *client.Client) error {
	a := admin.New(c)
	defer a.Close()
	err := a.CreateOrUpdateStream(ctx, admin.Stream{Name: "orders", Partitions: 8, MaxAge: 7 * 24 * time.Hour})
	if err != nil {
		return err
	}
	err = a.CreateConsumer(ctx, admin.Consumer{Name: "mailer", Queue: true, Filters: []string{"orders.new"}, AckWait: time.Minute})
	if err != nil {
		return err
	}
	return a.UpdateConsumer(ctx, admin.Consumer{Name: "mailer", MaxDeliveries: 5})
}

func publishMany(ctx context.Context, c *client.Client) error {
	orders := []struct{ Customer, JSON []byte }{{[]byte("anna"), []byte("1")}, {[]byte("anna"), []byte("2")}}
	for _, o := range orders {
		if err := c.PublishAsync(ctx, client.Message{Subject: "orders.new", Key: o.Customer, Value: o.JSON}, nil); err != nil {
			return err // the client has not taken this record
		}
	}
	return c.Flush(ctx) // nil: all records are durable
}

func publishOnce(ctx context.Context, c *client.Client) error {
	m := client.Message{ID: "payment-815", Subject: "payments.new", Value: value}
	attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	ack, err := c.Publish(attempt, m)
	if errors.Is(err, client.ErrUnknownOutcome) {
		ack, err = c.Publish(ctx, m) // ack.Duplicate: the first attempt was stored
	}
	return expect(err, ack.Stream, "payments")
}

func spread(ctx context.Context, c *client.Client) error {
	var got [2]int
	for range 4 {
		ack, err := c.Publish(ctx, client.Message{Subject: "clicks", Value: value, Placement: client.Spread()})
		if err != nil {
			return err
		}
		got[ack.Partition]++
	}
	return expect(nil, got, [2]int{2, 2})
}

func ownOffsets(ctx context.Context, c *client.Client) error {
	var saved []client.Position
	for _, want := range []string{"1", "2"} {
		sub, err := c.Subscribe(ctx, "orders.>", client.FromPositions(saved))
		if err != nil {
			return err
		}
		err = sub.Each(ctx, func(r client.Record) error { return cmp.Or(expect(nil, string(r.Value), want), errDone) })
		saved = sub.Positions()
		if sub.Close(); err != errDone {
			return err
		}
	}
	return nil
}

// watch reads an empty bucket, and then one with a value.
func watch(ctx context.Context, c *client.Client) error {
	for want := range 2 {
		watching, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		cache := make(map[string][]byte)
		if err := fill(watching, c, cache, func() { stop(cmp.Or(expect(nil, len(cache), want), errDone)) }); err != errDone {
			return err
		}
		if _, err := c.KV("users").Put(ctx, "anna", value); err != nil {
			return err
		}
	}
	return nil
}

func fill(ctx context.Context, c *client.Client, cache map[string][]byte, ready func()) error {
	for e, err := range c.KV("users").MarkCaughtUp().Watch(ctx) {
		switch {
		case err != nil:
			return err
		case e.CaughtUp:
			ready() // the cache has all current values
		case e.Deleted:
			delete(cache, e.Key)
		default:
			cache[e.Key] = e.Value
		}
	}
	return errors.New("the watch has ended")
}

func join(ctx context.Context, c *client.Client) error {
	bill := func(order client.Record) error { return cmp.Or(expect(nil, string(order.Value), "1"), errDone) }
	orders, err := c.Consumer(ctx, "billing", "orders.>")
	if err != nil {
		return err
	}
	defer orders.Close()
	for order, err := range orders.All(ctx) {
		if err != nil {
			return err
		}
		if err := bill(order); err != nil {
			return err // this order is redelivered
		}
	}
	return errors.New("the group has ended")
}

// removeGroup frees the name for the next step, which uses other filters.
func removeGroup(ctx context.Context, c *client.Client) error {
	a := admin.New(c)
	defer a.Close()
	return a.DeleteConsumer(ctx, "billing")
}

func batches(ctx context.Context, c *client.Client) error {
	if _, err := c.Publish(ctx, client.Message{Subject: "refunds.new"}); err != nil {
		return err
	}
	inserted := 0
	insert := func(batch []client.Record) error {
		if inserted += len(batch); inserted == 3 {
			return errDone
		}
		return nil
	}
	group, err := c.Consumer(ctx, "billing", "orders.new", client.MoreFilters("refunds.>"))
	if err != nil {
		return err
	}
	defer group.Close()
	return group.EachBatch(ctx, 500, 100*time.Millisecond, func(batch []client.Record) error {
		return insert(batch) // nil commits the batch
	})
}

func rebalance(ctx context.Context, c *client.Client) error {
	loaded, flushed := make(map[client.PartitionID]bool), false
	load := func(partitions []client.PartitionID) error {
		for _, id := range partitions {
			loaded[id] = true
		}
		return nil
	}
	flush := func() error { flushed = true; return nil }
	group, err := c.Consumer(ctx, "totals", "orders.>", client.ManualCommit(),
		client.OnAssigned(func(ctx context.Context, _ *client.Consumer, partitions []client.PartitionID) error {
			return load(partitions)
		}),
		client.OnRevoked(func(ctx context.Context, group *client.Consumer, _ []client.PartitionID) error {
			if err := flush(); err != nil {
				return err
			}
			return group.CommitAll(ctx)
		}))
	if err != nil {
		return err
	}
	const retryAfter = time.Millisecond
	for rec, err := range group.All(ctx) {
		if err := expect(err, loaded[rec.PartitionID()], true); err != nil {
			return err
		}
		group.PausePartitions(rec.PartitionID())
		time.AfterFunc(retryAfter, func() { group.ResumePartitions(rec.PartitionID()) })
		if rec.Offset == 1 {
			break
		}
	}
	lag, err := group.Lag(ctx)
	if err != nil {
		return err
	}
	for _, p := range lag.Partitions {
		slog.Info("lag", "stream", p.Stream, "partition", p.Partition, "records", p.Records, "total", lag.Records)
	}
	err = expect(group.Close(), lag.Records, 2)
	return expect(err, flushed, true)
}

func lowLatency(ctx context.Context, c *client.Client) error {
	price := client.Message{Subject: "prices.tea"}
	if _, err := c.Publish(ctx, price); err != nil {
		return err
	}
	sub, err := c.Subscribe(ctx, "prices.>", client.AtLeader(), client.LentRecords())
	if err != nil {
		return err
	}
	defer sub.Close()
	if _, err := c.Publish(ctx, price); err != nil {
		return err
	}
	return sub.Each(ctx, func(r client.Record) error { return cmp.Or(expect(nil, r.Offset, 1), errDone) })
}

func measure(ctx context.Context, addresses string) error {
	var metrics expvar.Map
	latencies := make(map[string]time.Duration)
	observe := func(stream string, d time.Duration) { latencies[stream] = d }
	c, err := client.Connect(ctx, addresses, client.WithAckFunc(func(b client.AckedBatch) {
		observe(b.Stream, b.Latency) // for example into a histogram
	}))
	if err != nil {
		return err
	}
	defer c.Close()
	metrics.Set("tidewire", expvar.Func(func() any { return c.Stats() })) // metrics is an expvar.Map
	err = publishMany(ctx, c)
	return expect(err, latencies["orders"] > 0 && strings.Contains(metrics.String(), `"Published":2,`), true)
}
