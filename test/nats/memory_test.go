package accept

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// smallNode starts a node with little memory, which has the stream orders.
func smallNode(t *testing.T) (*nats.Conn, jetstream.JetStream, jetstream.Stream) {
	t.Setenv("TIDEWIRE_MEMORY_LIMIT", "32MiB")
	s, err := startServers(tidewire, 1)
	must(t, err)
	t.Cleanup(s.stop)
	nc, js := connectTo(t, s.nodes[0].url())
	orders, err := js.CreateStream(limited(t), jetstream.StreamConfig{Name: "orders", Subjects: []string{"orders.>"}})
	must(t, err)
	return nc, js, orders
}

func wantFull(t *testing.T, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "memory.limit") {
		t.Fatalf("got %v, want a refusal for lack of memory", err)
	}
}

func TestClusterMemoryOfConsumers(t *testing.T) {
	_, js, orders := smallNode(t)
	ctx := limited(t)
	create := func(i int) error {
		_, err := orders.CreateConsumer(ctx, jetstream.ConsumerConfig{Name: fmt.Sprint("c", i), InactiveThreshold: 10 * patience})
		return err
	}
	var err error
	for i := 0; i < 1000 && err == nil; i++ {
		err = create(i)
	}
	wantFull(t, err)
	_, err = js.Publish(ctx, "orders.new", nil)
	must(t, err)
	for i := range 20 {
		must(t, orders.DeleteConsumer(ctx, fmt.Sprint("c", i)))
	}
	must(t, create(0))
}

func TestClusterMemoryOfPulls(t *testing.T) {
	nc, _, orders := smallNode(t)
	_, err := orders.CreateConsumer(limited(t), jetstream.ConsumerConfig{Durable: "c", MaxWaiting: 1 << 20})
	must(t, err)
	inbox := nats.NewInbox() + strings.Repeat("x", 3000)
	sub, err := nc.SubscribeSync(inbox)
	must(t, err)
	for range 4000 { // more than the whole budget
		must(t, nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.orders.c", inbox, nil))
	}
	msg, err := sub.NextMsg(patience)
	must(t, err)
	if got := msg.Header.Get("Description"); !strings.Contains(got, "no memory") {
		t.Errorf("a request ends with %q", got)
	}
}

// A client that publishes more than the node has room for is slowed down, and loses nothing.
func TestClusterMemoryOfMessages(t *testing.T) {
	nc, js, orders := smallNode(t)
	const count = 300
	for range count {
		must(t, nc.Publish("orders.new", make([]byte, 100<<10)))
	}
	ack, err := js.Publish(limited(t), "orders.new", make([]byte, nc.MaxPayload()))
	must(t, err)
	if ack.Sequence != count+1 {
		t.Fatalf("%d messages are stored, want %d", ack.Sequence, count+1)
	}
	c, err := orders.CreateConsumer(limited(t), jetstream.ConsumerConfig{})
	must(t, err)
	batch, err := c.Fetch(count+1, jetstream.FetchMaxWait(patience))
	if got := len(drain(t, batch, err)); got != count+1 {
		t.Errorf("%d messages came, want %d", got, count+1)
	}
}

// A stream with too many subjects cannot be read from its start. Its end and other streams still can.
func TestClusterMemoryOfSubjects(t *testing.T) {
	nc, js, orders := smallNode(t)
	ctx := limited(t)
	for i := range 40_000 {
		must(t, nc.Publish(fmt.Sprintf("orders.%0200d", i), nil))
	}
	_, err := js.Publish(ctx, "orders.last", nil)
	must(t, err)
	_, err = orders.GetLastMsgForSubject(ctx, fmt.Sprintf("orders.%0200d", 0))
	wantFull(t, err)
	_, err = js.Publish(ctx, "orders.later", nil)
	must(t, err)
	_, err = orders.GetLastMsgForSubject(ctx, "orders.last")
	must(t, err)
	other, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "other"})
	must(t, err)
	_, err = js.Publish(ctx, "other", nil)
	must(t, err)
	_, err = other.GetLastMsgForSubject(ctx, "other")
	must(t, err)
}
