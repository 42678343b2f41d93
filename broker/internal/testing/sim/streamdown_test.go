//go:build sim

package sim

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// outage has the healthy stream orders, and streams with one replica that are down with node 3: logs0 to logs2, and a
// third of the partitions of wide. Its clients use node 1.
type outage struct {
	*world
	at, lost *machine
	native   *client.Client
	value    []byte
}

func newOutage(t *testing.T) *outage {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MemoryLimit = 128 << 20 }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "wide", Replicas: 1, Partitions: 60})
	for i, name := range []string{"orders", "logs0", "logs1", "logs2"} {
		w.create(&adminv1.Stream{Name: name, Replicas: 1})
		if target := min(i+2, 3); w.leader(name).id != target {
			w.placeOn(name, uint64(target))
		}
	}
	value := []byte(`{"text":"` + strings.Repeat("x", 100<<10) + `"}`)
	return &outage{w, w.machines[0], w.machines[2], w.connect(client.WithMaxInFlight(4 << 20)), value}
}

// nats connects from one host, so the messages of all connections share a client inside the node.
func (o *outage) nats() *nats.Conn {
	return must(nats.Connect(o.at.ip.String()+natsPort, nats.SetCustomDialer(natsDialer{o.clients[0]}), nats.SkipHostLookup(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))
}

func (o *outage) grpc() *grpc.ClientConn {
	return must(grpc.NewClient("passthrough:///"+o.at.address(), grpcOptions(o.clients[0])...))
}

func (o *outage) post(ctx context.Context, path string) error {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return o.clients[0].DialContext(ctx, address)
	}}
	url := "http://" + o.at.address() + "/v1/publish" + path
	answer, err := transport.RoundTrip(must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(o.value))))
	if err != nil {
		return err
	}
	if answer.Body.Close(); answer.StatusCode != http.StatusOK {
		return fmt.Errorf("got %s", answer.Status)
	}
	return nil
}

// flood calls publish for 15 MB, on many goroutines. Its keys are those of lost partitions of wide.
func (o *outage) flood(publish func(i int, key string)) {
	partitions := o.at.node().Catalog.State().Stream("wide").Partitions
	for i, k := 0, 0; i < 150; k++ {
		if key := fmt.Sprint(k); partitions[wire.PartitionOf("wide", []byte(key), uint32(len(partitions)))].Nodes[0] == 3 {
			go publish(i, key)
			time.Sleep(2 * time.Millisecond)
			i++
		}
	}
}

// ordersWork publishes to the healthy stream in each protocol.
func (o *outage) ordersWork() {
	o.t.Helper()
	js, service, kafka := must(jetstream.New(o.nats())), o.logServiceAt(o.at), o.connectKafka()
	o.succeeds("HTTP", time.Second, func(ctx context.Context) error { return o.post(ctx, "/orders") })
	o.succeeds("NATS", time.Second, func(ctx context.Context) error {
		_, err := js.Publish(ctx, "orders", o.value)
		return err
	})
	o.succeeds("gRPC", time.Second, func(ctx context.Context) error {
		_, err := service.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders", Value: o.value}})
		return err
	})
	o.succeeds("native", time.Second, func(ctx context.Context) error {
		_, err := o.native.Publish(ctx, client.Message{Subject: "orders", Value: o.value})
		return err
	})
	o.succeeds("Kafka", time.Minute, func(ctx context.Context) error { // it may try the lost node first
		return kafka.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: o.value}).FirstErr()
	})
}

// The clients stay connected. After a power cut, the node first takes the leader to be alive.
func TestStreamsThatAreDownLeaveRoom(t *testing.T) {
	o := newOutage(t)
	var conns []*nats.Conn
	for range 75 {
		conns = append(conns, o.nats())
	}
	dial := func() logv1.LogServiceClient { return logv1.NewLogServiceClient(o.grpc()) }
	services := []logv1.LogServiceClient{dial(), dial(), dial()}
	floods := []struct {
		name    string
		fault   func()
		publish func(ctx context.Context, i int, key string)
	}{
		{"NATS", o.lost.kill, func(_ context.Context, i int, _ string) { _ = conns[i%3].Publish(fmt.Sprint("logs", i%3), o.value) }},
		{"NATS, power cut", o.lost.cutPower, func(_ context.Context, i int, _ string) { _ = conns[i/2].Publish("logs0", o.value[:40<<10]) }},
		{"HTTP, power cut", o.lost.cutPower, func(ctx context.Context, _ int, key string) { _ = o.post(ctx, "/wide?key="+key) }},
		{"HTTP, one partition", o.lost.cutPower, func(ctx context.Context, _ int, _ string) { _ = o.post(ctx, "/logs0") }},
		{"JSON Lines", o.lost.cutPower, func(ctx context.Context, _ int, _ string) { _ = o.post(ctx, "?events=true&subject=logs0") }},
		{"gRPC", o.lost.kill, func(ctx context.Context, i int, key string) {
			if stream, err := services[i%3].ProduceStream(ctx); err == nil {
				_ = stream.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "wide", Key: []byte(key), Value: o.value}}})
			}
		}},
		{"native", o.lost.kill, func(ctx context.Context, _ int, key string) {
			_ = o.native.PublishAsync(ctx, client.Message{Subject: "wide", Key: []byte(key), Value: o.value}, nil)
		}},
	}
	for _, f := range floods {
		t.Log(f.name)
		must(conns[0].Request("logs0", nil, patience)) // opens the sessions
		o.ok(o.post(o.ctx, "?events=true&subject=logs0"), "publish")
		f.fault()
		time.Sleep(100 * time.Millisecond)
		ctx, cancel := context.WithCancel(o.ctx)
		o.flood(func(i int, key string) { f.publish(ctx, i, key) })
		time.Sleep(8 * time.Second)
		o.ordersWork()
		cancel()
		o.heal()
		o.await("recovery", time.Minute, o.settled)
		time.Sleep(10 * time.Second)
	}
}

func TestMessagesOfClientsThatLeftHaveADeadline(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	lost := w.leader("a")
	o := &outage{world: w, at: w.machines[lost.id%3]}
	publishAndLeave := func(id string) {
		nc := o.nats()
		w.ok(nc.Publish("a", valueOf(id)), "publish")
		nc.Close()
	}
	wantDropped := func(want uint64) {
		t.Helper()
		if got := o.at.node().Failures.Totals()[failures.Labels{Kind: "publish_dropped"}]; got != want {
			t.Fatalf("the node counts %d dropped records, want %d", got, want)
		}
	}
	staying := o.nats()
	must(staying.Request("a", valueOf("first"), patience))
	lost.cutPower()
	publishAndLeave("sent")
	time.Sleep(10 * time.Second)
	w.ok(staying.Publish("a", valueOf("waits")), "publish")
	time.Sleep(2 * time.Second)
	publishAndLeave(strings.Repeat("unsent", 10_000))
	conn := o.grpc()
	ctx, leave := context.WithCancel(w.ctx)
	stream := must(logv1.NewLogServiceClient(conn).ProduceStream(ctx))
	w.ok(stream.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "a", Value: valueOf("grpc")}}}), "send")
	time.Sleep(time.Second)
	leave()
	time.Sleep(15 * time.Second)
	wantDropped(0)
	time.Sleep(20 * time.Second)
	wantDropped(3)
	if now := o.at.node().Memory.Transit.Used(); now > 10_000 {
		t.Errorf("the budget still counts %d bytes", now)
	}

	publishAndLeave("late")
	time.Sleep(15 * time.Second)
	w.heal()
	must(staying.Request("a", valueOf("last"), patience))
	wantDropped(3)
	stored := w.read(w.connect(), "a", 1)
	if len(stored) != 4 || !stored.has("waits") || !stored.has("late") {
		t.Errorf("the stream has %v, want first, waits, late and last", stored)
	}
	w.awaitFinding("3 unacknowledged records", "stream a")
	staying.Close()
	conn.Close()
	w.until("an empty budget", func() bool { return o.at.node().Memory.Transit.Used() == 0 })
}

func TestMessageOfAClientThatLeftOutlastsAnElection(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	leader := w.leader("a")
	nc := (&outage{world: w, at: w.machines[leader.id%3]}).nats()
	must(nc.Request("a", valueOf("first"), patience))
	leader.cutPower()
	w.ok(nc.Publish("a", valueOf("second")), "publish")
	nc.Close()
	time.Sleep(20 * time.Second)
	if stored := w.read(w.connect(), "a", 1); !stored.has("second") {
		t.Errorf("the stream has %v", stored)
	}
}
