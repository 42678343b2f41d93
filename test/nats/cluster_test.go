package accept

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// ownCluster starts three nodes for one test, which may kill them.
func ownCluster(t *testing.T) *servers {
	s, err := startServers(tidewire, 3)
	must(t, err)
	t.Cleanup(s.stop)
	return s
}

func connectTo(t *testing.T, url string) (*nats.Conn, jetstream.JetStream) {
	t.Helper()
	nc, err := nats.Connect(url, nats.Timeout(patience), nats.NoReconnect())
	must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	must(t, err)
	return nc, js
}

// A message with a PubAck survives the leader that has sent the PubAck. Consumers of clients at other nodes go on, and the node comes back into the mesh.
func TestClusterKilledLeader(t *testing.T) {
	cluster, ctx := ownCluster(t), limited(t)
	_, js := connectTo(t, cluster.nodes[0].url())
	_, err := js.CreateStream(limited(t), jetstream.StreamConfig{Name: "orders", Subjects: []string{"orders.>"}, Replicas: 3})
	must(t, err)
	leader := cluster.leader(t, "orders")
	other := cluster.nodes[(leader+1)%3]
	nc, js := connectTo(t, other.url())

	var pushed, pulled sync.Map // the data by the sequence
	puller, err := js.CreateConsumer(limited(t), "orders", jetstream.ConsumerConfig{Durable: "pull", AckWait: time.Second})
	must(t, err)
	pulling, err := puller.Consume(func(m jetstream.Msg) {
		if md, err := m.Metadata(); err == nil {
			pulled.Store(md.Sequence.Stream, string(m.Data()))
			_ = m.Ack() // it comes again otherwise
		}
	})
	must(t, err)
	defer pulling.Stop()
	_, err = js.CreatePushConsumer(limited(t), "orders", jetstream.ConsumerConfig{Durable: "push", DeliverSubject: "pushed", AckWait: time.Second})
	must(t, err)
	_, err = nc.Subscribe("pushed", func(m *nats.Msg) { // it never acknowledges, so only the node can start the consumer again
		if md, err := m.Metadata(); err == nil {
			pushed.Store(md.Sequence.Stream, string(m.Data))
		}
	})
	must(t, err)

	var acked sync.Map
	var publishers sync.WaitGroup
	var count atomic.Int64
	underWay := make(chan struct{})
	for i, at := range []*node{cluster.nodes[leader], cluster.nodes[leader], other, other} {
		_, js := connectTo(t, at.url())
		publishers.Go(func() {
			for n := range 100 {
				data := fmt.Sprint(i, "-", n)
				ack, err := js.Publish(limited(t), "orders.new", []byte(data))
				if err != nil {
					if at == other {
						t.Errorf("publishing through a node that runs: %v", err)
					}
					return
				}
				if before, twice := acked.Swap(ack.Sequence, data); twice {
					t.Errorf("%s and %s have the sequence %d", before, data, ack.Sequence)
				}
				if count.Add(1) == 100 {
					close(underWay)
				}
			}
		})
	}
	collect(t, underWay, 1)
	cluster.nodes[leader].kill()
	publishers.Wait()
	last, err := js.Publish(limited(t), "orders.new", []byte("last"))
	must(t, err)
	acked.Store(last.Sequence, "last")

	for what, got := range map[string]*sync.Map{"pull": &pulled, "push": &pushed} {
		for sequence, want := range acked.Range {
			var data any
			if !within(time.Minute, func() (ok bool) { data, ok = got.Load(sequence); return ok }) || data != want {
				t.Fatalf("sequence %d was acknowledged for %q, and the %s consumer got %v", sequence, want, what, data)
			}
		}
	}
	stored, err := js.Stream(ctx, "orders")
	must(t, err)
	for sequence, want := range acked.Range {
		if m, err := stored.GetMsg(ctx, sequence.(uint64)); err != nil || string(m.Data) != want {
			t.Fatalf("sequence %d was acknowledged for %q, and the new leader has %v, %v", sequence, want, m, err)
		}
	}
	must(t, cluster.nodes[leader].start())
	must(t, cluster.awaitMesh())
}

// Plain subscribers and groups get the messages of a stream once, at nodes with a replica and without. So do consumers.
func TestClusterStreamSubscribers(t *testing.T) {
	const n = 60
	for _, replicas := range []int{1, len(urls)} {
		s := stream(t, func(c *jetstream.StreamConfig) { c.Replicas = replicas })
		s.publish("a", "before")
		group, plain := make(chan *nats.Msg, 4*n), make([]chan *nats.Msg, len(urls))
		for i := range urls {
			nc := connect(t)
			plain[i] = make(chan *nats.Msg, 2*n)
			_, err := nc.ChanQueueSubscribe(s.prefix+"a", "workers", group)
			must(t, err)
			_, err = nc.ChanSubscribe(s.prefix+">", plain[i])
			must(t, err)
			must(t, nc.Flush())
			defer func() {
				if must(t, nc.Flush()); len(group) > 0 {
					t.Errorf("%d replicas: the group got %d messages too many", replicas, len(group))
				}
			}()
		}
		s.fill("a", n)
		s.publish("end", strconv.Itoa(n+1))
		for _, from := range plain {
			for i, m := range collect(t, from, n+1) {
				if string(m.Data) != strconv.Itoa(i+1) {
					t.Fatalf("%d replicas: message %d is %q", replicas, i+1, m.Data)
				}
			}
		}
		collect(t, group, n)

		s.consumer(jetstream.ConsumerConfig{Durable: "c"})
		for i := range urls {
			js, err := jetstream.New(connect(t))
			must(t, err)
			c, err := js.Consumer(s.ctx, s.name, "c")
			must(t, err)
			m := next(t, c)
			if must(t, m.DoubleAck(s.ctx)); meta(t, m).Sequence.Stream != uint64(i+1) {
				t.Errorf("%d replicas: message %d of the consumer is %+v", replicas, i+1, meta(t, m))
			}
		}
	}
}
