//go:build long

package test

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/testing/harness"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// balanced is a cluster with a gRPC client that balances.
type balanced struct {
	*harness.Cluster
	t       *testing.T
	ctx     context.Context
	native  *client.Client
	service logv1.LogServiceClient
}

// leader waits until a node leads a partition, and returns it.
func (b *balanced) leader(partition uint32) (leader *harness.Server) {
	b.t.Helper()
	until(b.t, "a leader", func() bool { leader = b.leaderOf(partition); return leader != nil })
	return leader
}

// leaderOf returns the node that leads a partition, or nil.
func (b *balanced) leaderOf(partition uint32) *harness.Server {
	b.t.Helper()
	st, err := b.native.Stream(b.ctx, "orders")
	if err != nil {
		b.t.Fatal(err)
	}
	for _, s := range b.Nodes {
		if s.Address() == st.Partitions[partition].LeaderAddress {
			return s
		}
	}
	return nil
}

// until repeats a call until its result is right many times in a row.
func (b *balanced) until(what string, call func() bool) {
	b.t.Helper()
	for right := 0; right < 20; {
		if b.ctx.Err() != nil {
			b.t.Fatal("too late: ", what)
		}
		if right++; !call() {
			right = 0
		}
	}
}

// checkPlaces checks that Produce goes to leaders, and Consume to followers.
func (b *balanced) checkPlaces() {
	b.t.Helper()
	n := 0
	b.until("records go to the leader of their partition", func() bool {
		var at peer.Peer
		n++
		r, err := b.service.Produce(b.ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.place", Key: strconv.AppendInt(nil, int64(n), 10)}}, grpc.Peer(&at))
		if err != nil {
			b.t.Fatal(err)
		}
		leader := b.leaderOf(r.Ack.Partition)
		return leader != nil && at.Addr.String() == leader.Address()
	})
	read := make(map[string]bool)
	b.until("reads go to followers", func() bool {
		var at peer.Peer
		if _, err := b.service.Consume(b.ctx, &logv1.ConsumeRequest{Stream: "orders", Partition: 1, MaxBytes: 1}, grpc.Peer(&at)); err != nil {
			b.t.Fatal(err)
		}
		read[at.Addr.String()] = true
		leader := b.leaderOf(1)
		return leader != nil && at.Addr.String() != leader.Address()
	})
	if len(read) < 2 {
		b.t.Errorf("all reads went to %v", read)
	}
}

// TestGRPCBalance kills the leader of a partition while many clients publish over gRPC, and then stops another one. No call fails, and each
// record is stored once. The first address that the client has is that of a dead node.
func TestGRPCBalance(t *testing.T) {
	t.Parallel()
	dead, err := net.Listen("tcp", "127.0.0.1:0") // nothing else gets the port
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	b := &balanced{Cluster: harness.NewCluster(t, harness.ClusterConfig{}), t: t, ctx: harness.Context(t)}
	b.native = harness.Connect(t, b.Addresses())
	if _, err := b.native.CreateStream(b.ctx, client.StreamConfig{Name: "orders", Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	conn, err := grpcbalance.NewClient("tidewire:///"+dead.Addr().String()+","+b.Nodes[0].Address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	b.service = logv1.NewLogServiceClient(conn)
	b.checkPlaces()

	const workers = 16
	var publishing sync.WaitGroup
	var acked atomic.Int64
	var published [workers]int
	done := make(chan struct{})
	for w := range workers {
		publishing.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				m := &logv1.Message{Subject: "orders.new", Key: fmt.Append(nil, w), Value: fmt.Appendf(nil, "%d %d", w, published[w])}
				if _, err := b.service.Produce(b.ctx, &logv1.ProduceRequest{Message: m}); err != nil {
					t.Error(err)
					return
				}
				published[w]++
				acked.Add(1)
			}
		})
	}
	await := func(n int64) {
		t.Helper()
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for goal := acked.Load() + n; acked.Load() < goal && b.ctx.Err() == nil && !t.Failed(); <-tick.C {
		}
	}
	await(500)
	killed := b.leader(0)
	killed.Kill()
	await(1000)
	b.Start(killed)
	await(1000)
	stopped := b.leader(1)
	stopped.Stop()
	await(500)
	b.Start(stopped)
	await(500)
	close(done)
	publishing.Wait()
	if t.Failed() {
		return
	}
	b.checkPlaces()

	read, err := b.service.ConsumeStream(grpcbalance.For(b.ctx, "orders.new", nil))
	if err == nil {
		err = read.Send(&logv1.ConsumeStreamRequest{Filter: "orders.new", Start: &logv1.Start{From: &logv1.Start_First{First: true}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	var next [workers]int
	for left := acked.Load(); left > 0; {
		r, err := read.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, rec := range r.Records {
			worker, number, _ := strings.Cut(string(rec.Value), " ")
			w, _ := strconv.Atoi(worker)
			if number != strconv.Itoa(next[w]) {
				t.Fatalf("worker %d: record %s comes instead of %d", w, number, next[w])
			}
			next[w]++
			left--
		}
	}
	if next != published {
		t.Errorf("read %v, published %v", next, published)
	}
}
