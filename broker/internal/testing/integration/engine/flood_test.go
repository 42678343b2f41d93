package engine_test

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// One team publishes as fast as it can through all doors, at all nodes, and opens all that it can. It gets no more than its quota, loses and
// reorders nothing, and all that another team does succeeds.
func TestFloodIsHeldToItsQuota(t *testing.T) {
	const rate, lasts = 1 << 20, 3 * time.Second
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3, ServeNATS)
	noisy := newTeam(t, ca, nodes, auth.Amounts{auth.PublishBytes: rate, auth.Connections: 10, auth.Subscriptions: 5, auth.Streams: 4, auth.Consumers: 3})
	quiet := newTeam(t, ca, nodes, auth.Amounts{auth.PublishBytes: rate})
	wide := noisy.name + ".wide"
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "wide", Subjects: []string{wide}, Partitions: 3})

	ctx, stop := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	defer flood.Wait()
	defer stop()
	repeat := func(do func(i int)) {
		flood.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				do(i)
			}
		})
	}
	small := make([]byte, 1000)
	spread, ordered, js, rpc := must(noisy.native(0))(t), must(noisy.native(1))(t), must(noisy.nats(2))(t), noisy.grpc(1)
	repeat(func(i int) {
		_ = spread.PublishAsync(ctx, client.Message{Subject: wide, Key: fmt.Append(nil, i), Value: small}, nil)
	})
	var acked, last uint64
	repeat(func(int) {
		_ = ordered.PublishAsync(ctx, client.Message{Subject: noisy.subject(), Value: small}, func(a client.Ack, err error) {
			if ctx.Err() == nil && (err != nil || a.Offset < last) {
				t.Errorf("record %d of a client that is slowed down: offset %d after %d, %v", acked, a.Offset, last, err)
			}
			acked, last = acked+1, a.Offset
		})
	})
	context.AfterFunc(ctx, js.Close)
	repeat(func(i int) {
		if _ = js.Publish(wide, small); i%100 == 0 {
			_ = js.FlushTimeout(Patience)
		}
	})
	context.AfterFunc(ctx, func() { _ = rpc.Close() })
	repeat(func(int) { _ = noisy.produce(rpc, small) })
	repeat(func(i int) {
		name := fmt.Sprint("more", i)
		_, _ = noisy.nats(i % 3)
		_, _ = spread.Subscribe(ctx, wide)
		_, _ = spread.Queue(ctx, name, wide)
		_, _ = spread.CreateStream(ctx, client.StreamConfig{Name: name, Subjects: []string{noisy.name + "." + name}})
	})

	stored := func() (bytes int64) {
		for _, p := range nodes[0].Replicas.Partitions.All() {
			if st := p.Stream(); st.Name == "wide" || st.Name == noisy.name {
				bytes += int64(p.High()) * int64(len(small))
			}
		}
		return bytes
	}
	c := must(quiet.native(0))(t)
	next, unsubscribe := iter.Pull2(must(c.Subscribe(t.Context(), quiet.subject()))(t).All(t.Context()))
	defer unsubscribe()
	var began time.Time
	var before int64
	for i := 0; began.IsZero() || time.Since(began) < lasts; i++ {
		ack := must(c.Publish(t.Context(), client.Message{Subject: quiet.subject(), Value: small}))(t)
		if got, err, _ := next(); err != nil || got.Offset != ack.Offset {
			t.Fatalf("the other team reads %v and %v, want offset %d", got, err, ack.Offset)
		}
		if name := fmt.Sprint("quiet", i); i%50 == 0 {
			must(c.CreateStream(t.Context(), client.StreamConfig{Name: name, Subjects: []string{quiet.name + "." + name}}))(t)
			must(c.Queue(t.Context(), name, quiet.name+"."+name))(t)
			must(quiet.jetStream(i%3).Publish(quiet.name+"."+name, small))(t)
		}
		if began.IsZero() && stored() > rate { // what the nodes had saved up is spent
			began, before = time.Now(), stored()
		}
	}
	got := float64(stored()-before) / time.Since(began).Seconds() / rate
	t.Logf("the team has stored %.2f of its rate", got)
	// After a stall of the machine the nodes spend half a second's worth at once, and records that were on their way arrive.
	if got > 1.1+0.5/lasts.Seconds() {
		t.Errorf("the team has stored %.2f of its rate", got)
	}
	if used := noisy.used(); used.Connections > 10 || used.Subscriptions > 5 || used.Streams > 4 || used.Consumers > 3 {
		t.Errorf("the team uses %v", used)
	}
}
