//go:build sim || faults

package access_test

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/network/localname"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// tokenLifetime is that of the tokens that the Go client renews here.
const tokenLifetime = 4 * time.Second

// disturbances are what an application notices of its tokens.
type disturbances struct{ failed, rebalances, redeliveries, connects int64 }

// workAcrossTokens publishes for three lifetimes of a token, while a consumer group and a queue process the records.
func (f *federation) workAcrossTokens(source func(context.Context) (string, error)) disturbances {
	t := f.t
	ctx, cancel := context.WithTimeout(t.Context(), Patience+3*tokenLifetime)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := client.Connect(ctx, f.nodes[0].Addr().String(), client.WithTokenSource(source), client.WithCA(filepath.Join(f.admin, creds.CAFile)))
	must(err)
	defer c.Close()
	a := admin.New(c)
	defer a.Close()
	must(a.CreateOrUpdateStream(ctx, admin.Stream{Name: "orders", Partitions: 3}))

	var rebalances, redeliveries atomic.Int64
	var read, done sync.Map // by value
	moved := func(context.Context, *client.Consumer, []client.PartitionID) error { rebalances.Add(1); return nil }
	group, err := c.Consumer(ctx, "billing", "orders.>", client.OnRevoked(moved), client.OnLost(moved))
	must(err)
	queue, err := c.Queue(ctx, "shipping", "orders.>")
	must(err)
	note := func(in *sync.Map, value []byte) error {
		if _, again := in.LoadOrStore(string(value), true); again {
			redeliveries.Add(1)
		}
		return nil
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()
	workers.Go(func() { _ = group.Each(ctx, func(r client.Record) error { return note(&read, r.Value) }) })
	workers.Go(func() {
		_ = queue.Each(ctx, func(d client.Delivery) error {
			<-time.After(90 * time.Millisecond) // so the worker nearly always holds a job
			return note(&done, d.Value)
		})
	})

	var got disturbances
	const pace = 100 * time.Millisecond
	records := int(3 * tokenLifetime / pace)
	for i, tick := 0, time.Tick(pace); i < records; i++ {
		<-tick
		if _, err := c.Publish(ctx, client.Message{Subject: "orders.new", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)}); err != nil {
			got.failed++
		}
	}
	Eventually(t, "both consumers have all records", func() bool {
		for i := range records {
			_, isRead := read.Load(fmt.Sprint(i))
			if _, isDone := done.Load(fmt.Sprint(i)); !isRead || !isDone {
				return false
			}
		}
		return true
	})
	_, err = a.ConsumerLag(ctx, "billing")
	must(err)
	stats := c.Stats()
	got.rebalances, got.redeliveries, got.connects = rebalances.Load(), redeliveries.Load(), max(int64(stats.Connects)-int64(stats.Connections), 0)
	return got
}

// TestRenewalDisturbsNothing: the issuer also changes its key, which the nodes must first learn.
func TestRenewalDisturbsNothing(t *testing.T) {
	f := federate(t, 3)
	var tokens atomic.Int64
	got := f.workAcrossTokens(func(context.Context) (string, error) {
		if tokens.Add(1) == 4 {
			f.Rotate()
		}
		return f.Token("ann", tokenLifetime, "web"), nil
	})
	if got != (disturbances{}) || tokens.Load() < 6 {
		t.Errorf("%+v with %d tokens", got, tokens.Load())
	}
}

func TestBalancerAcrossTokens(t *testing.T) {
	f := federate(t, 3)
	ca, err := creds.OpenCA(filepath.Join(f.admin, creds.CAFile))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpcbalance.NewClient("tidewire:///"+f.nodes[0].Addr().String(), grpc.WithContextDialer(localname.Dial),
		grpc.WithTransportCredentials(credentials.NewTLS(ca.ClientConfig("", "h2", nil))),
		grpcbalance.WithTokenSource(func(context.Context) (string, error) { return f.Token("ann", tokenLifetime, "web"), nil }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i, tick := 0, time.Tick(tokenLifetime/20); i < 50; i++ {
		<-tick
		ProduceTo(t, logv1.NewLogServiceClient(conn), "orders.new", "hello")
	}
}
