package consume_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func joinWorkers(t *testing.T, c *client.Client, opts ...client.QueueOption) *client.Queue {
	t.Helper()
	q, err := c.Queue(t.Context(), "workers", "jobs", opts...)
	if err != nil {
		t.Fatal(err)
	}
	return q
}

func fetchJobs(t *testing.T, q *client.Queue, n int) []client.Delivery {
	t.Helper()
	got, err := q.Fetch(t.Context(), n, Patience)
	if len(got) != n {
		t.Fatalf("%d of %d jobs, %v", len(got), n, err)
	}
	return got
}

func TestOneOptionResetsNoOther(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	jobs := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	ctx, c := goClient(t, n)
	join := func(want string, opts ...client.QueueOption) {
		t.Helper()
		defer joinWorkers(t, c, opts...).Close()
		s := stateOf(n, jobs.ID, "workers").Config
		if got := fmt.Sprintf("%v %d %v %q %v", s.AckWait, s.MaxDeliveries, s.Backoff, s.DeadLetter, s.Expire); got != want {
			t.Errorf("the settings are %s, want %s", got, want)
		}
	}
	join(`4s 0 [] "" 0s`, client.AckWait(4*time.Second))
	join(`4s 3 [] "" 0s`, client.MaxDeliveries(3))
	join(`4s 3 [2s] "" 0s`, client.Backoff(2*time.Second))
	join(`4s 3 [2s] "dead" 0s`, client.DeadLetter("dead"))
	join(`4s 3 [2s] "dead" 1h0m0s`, client.ExpireAfter(time.Hour))
	join(`4s 3 [2s] "dead" 1h0m0s`, client.MaxDeliveries(0), client.DeadLetter(""))
	join(`5s 0 [2s] "dead" 1h0m0s`, client.MaxDeliveries(0), client.AckWait(5*time.Second))
	if _, err := c.Queue(ctx, "workers", "*", client.JoinAll(), client.MaxDeliveries(1)); !errors.Is(err, client.ErrUnsupported) {
		t.Errorf("a filter that matches the dead letters: %v", err)
	}
}

func TestWorkerIsToldSettings(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p, hello := &ConsumerPeer{WireClient: Dial(t, n)}, Hello()
	hello.Features = wire.FeatureConsumers | wire.FeatureSettings
	p.Send(hello.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	p.Consume(p.StreamOf("jobs"), 0, "workers", "a", queueOf("jobs"))
	_, c := goClient(t, n)
	for _, want := range []wire.Settings{{AckWait: 30 * time.Second}, {AckWait: time.Second, MaxDeliveries: 2}} {
		var got wire.Settings
		if err := got.Decode(p.Want(wire.OpSettings).Body); err != nil || got != want {
			t.Fatalf("%+v, %v; want %+v", got, err, want)
		}
		joinWorkers(t, c, client.AckWait(time.Second), client.MaxDeliveries(2))
	}
}

// Only the job that kills the worker becomes a dead letter, although no other worker is there.
func TestOnlyTriedJobsUseUpDeliveries(t *testing.T) {
	for _, how := range []string{"killed", "panic in Each", "panic after Fetch", "Close"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			jobs, dead := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"}), CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
			Publish(t, n, jobs, Values("jobs", 6, "%d")...)
			ctx, other := goClient(t, n)
			conn, err := net.Dial("tcp", n.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			conns := make(chan net.Conn, 1)
			conns <- conn
			close(conns)
			c, err := client.Connect(ctx, n.Addr().String(), client.WithDialer(func(context.Context, string) (net.Conn, error) {
				if conn, ok := <-conns; ok {
					return conn, nil
				}
				return nil, net.ErrClosed
			}))
			if err != nil {
				t.Fatal(err)
			}
			q := joinWorkers(t, c, client.MaxDeliveries(1), client.DeadLetter("dead"))
			for _, d := range fetchJobs(t, q, 3) { // the client prefetches four from now on
				d.Ack()
			}
			Eventually(t, "the rest is prefetched", func() bool { s := stateOf(n, jobs.ID, "workers"); return s.Floor == 3 && s.InFlight == 3 })
			letters, floor := "[3]", uint64(4)
			func() {
				defer func() { _ = recover() }()
				defer c.Close()
				switch how {
				case "killed":
					fetchJobs(t, q, 1)
					_ = conn.(*net.TCPConn).CloseWrite()
				case "panic in Each":
					_ = q.Each(ctx, func(client.Delivery) error { panic("poison") })
				case "panic after Fetch":
					fetchJobs(t, q, 2)
					panic("poison")
				case "Close":
					fetchJobs(t, q, 2)
					letters, floor = "[]", 3
				}
			}()
			Eventually(t, "the dead letter", func() bool { return stateOf(n, jobs.ID, "workers").Floor >= floor })
			for _, d := range fetchJobs(t, joinWorkers(t, other), int(6-floor)) {
				if d.Deliveries != 1 {
					t.Errorf("the untried job %d is at delivery %d", d.Offset, d.Deliveries)
				}
			}
			if got := fmt.Sprint(FetchAll(t, n, dead)); got != letters {
				t.Errorf("dead letters %s, want %s", got, letters)
			}
		})
	}
}
