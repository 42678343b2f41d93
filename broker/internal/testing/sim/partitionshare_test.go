//go:build sim

package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// The healthy stream is used before the node knows of the outage, and over the same gRPC connection.
func TestCallsForOnePartitionLeaveRoom(t *testing.T) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MemoryLimit = 64 << 20 }
	w.boot(3)
	for i, name := range []string{"orders", "users"} {
		w.create(&adminv1.Stream{Name: name, Replicas: 1, KeepLatest: uint32(i)})
		if w.leader(name).id != i+2 {
			w.placeOn(name, uint64(i+2))
		}
	}
	o := &outage{world: w, at: w.machines[0], lost: w.machines[2]}
	o.value = fmt.Appendf(nil, `{"text":"%0100000d"}`, 0)
	service, key := o.logServiceAt(o.at), []byte("k")
	for _, f := range []struct {
		name  string
		count int
		call  func(context.Context) error
	}{
		{"publishes", 50, func(ctx context.Context) error { return o.post(ctx, "/users?key=k") }},
		{"JSON Lines", 50, func(ctx context.Context) error { return o.post(ctx, "?events=true&subject=users&key=k") }},
		{"puts", 70, func(ctx context.Context) error {
			return errorOf(service.PutValue(ctx, &logv1.PutValueRequest{Stream: "users", Key: key, Value: o.value}))
		}},
		{"gets", 1100, func(ctx context.Context) error {
			return errorOf(service.GetValue(ctx, &logv1.GetValueRequest{Stream: "users", Key: key}))
		}},
		{"fetches", 1100, func(ctx context.Context) error {
			return errorOf(service.Consume(ctx, &logv1.ConsumeRequest{Stream: "users"}))
		}},
	} {
		w.succeeds(f.name, patience, f.call)
		o.lost.cutPower()
		ctx, cancel := context.WithCancel(w.ctx)
		for range f.count {
			go f.call(ctx)
			time.Sleep(500 * time.Millisecond / time.Duration(f.count))
		}
		w.ok(o.post(ctx, "/orders"), "HTTP beside waiting "+f.name)
		order := &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders", Value: o.value}}
		w.ok(errorOf(service.Produce(ctx, order)), "gRPC beside waiting "+f.name)
		cancel()
		w.heal()
		w.await("recovery", time.Minute, w.settled)
		time.Sleep(10 * time.Second)
	}
}

func TestHealthyPartitionExceedsItsShare(t *testing.T) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MemoryLimit = 64 << 20 }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "orders", Replicas: 3})
	o := &outage{world: w, at: w.machines[0], value: make([]byte, 100_000)}
	post := func(ctx context.Context) error { return o.post(ctx, "/orders") }
	burst := func(count int, publish func(context.Context) error) {
		w.succeeds("the first publish", patience, publish)
		results := make(chan error, count)
		for range count {
			go func() { results <- publish(w.ctx) }()
		}
		for range count {
			w.ok(<-results, "one of many publishes")
		}
	}
	service := o.logServiceAt(o.at)
	burst(26, post)
	burst(45, func(ctx context.Context) error {
		return errorOf(service.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders", Value: o.value}}))
	})

	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	for range 800 {
		go service.Consume(ctx, &logv1.ConsumeRequest{Stream: "orders", MaxWait: durationpb.New(20 * time.Second),
			Start: &logv1.Start{From: &logv1.Start_Next{}}})
		time.Sleep(time.Millisecond)
	}
	time.Sleep(time.Second)
	o.value = nil
	w.ok(post(ctx), "a publish for many long polls")
}
