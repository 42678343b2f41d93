package nats_test

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// What clients have made, published and acknowledged is there after a restart.
func TestNATSRestart(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir, ServeNATS)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	var info NatsInfo
	c.Ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders.>"],"description":"of a test"}`, &info)
	for i := range 5 {
		var ack struct{ Seq uint64 }
		if c.Ask("orders.new", fmt.Sprint("order ", i), &ack); ack.Seq != uint64(i+1) {
			t.Fatalf("record %d has sequence %d", i, ack.Seq)
		}
	}
	c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit"}}`, &info)
	if info.Error.Number != 0 || info.Pending != 5 {
		t.Fatalf("the consumer is %+v", info)
	}
	next := func(want string) (ack string) {
		t.Helper()
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.Inbox))
		ack, got := c.Message()
		if got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		return ack
	}
	acknowledge := func(ack string) {
		t.Helper()
		c.Say(fmt.Sprintf("PUB %s %s 4\r\n+ACK\r\n", ack, c.Inbox))
		if _, text := c.Message(); text != "" {
			t.Fatalf("the answer to an ack is %q", text)
		}
	}
	first := next("order 0")
	held := next("order 1") // is not acknowledged
	acknowledge(next("order 2"))
	late := next("order 3") // is acknowledged after the restart
	acknowledge(first)

	_ = c.Close()
	StopNode(t, n)
	n = StartNode(t, dir, ServeNATS)
	c = ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	if c.Ask("$JS.API.STREAM.INFO.orders", "", &info); info.Config.Description != "of a test" || info.State.Messages != 5 || info.State.Consumers != 1 {
		t.Errorf("the stream is %+v", info)
	}
	acknowledge(late)
	next("order 4")
	c.Say("PUB " + held + " 4\r\n-NAK\r\n")
	next("order 1")
	if c.Ask("$JS.API.CONSUMER.INFO.orders.billing", "", &info); info.Pending != 0 || info.AckPending != 2 {
		t.Errorf("the consumer is %+v", info)
	}
}

// A consumer that ends only to start again, as after a seek or an election, is never "not found" or missing from the list.
func TestNATSMovingConsumer(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders"}`, new(NatsInfo))
	c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit"}}`, new(NatsInfo))
	stream := n.Catalog.State().Stream("orders").ID
	ctx, cancel := context.WithCancel(t.Context())
	var mover sync.WaitGroup
	defer mover.Wait()
	defer cancel()
	mover.Go(func() {
		for ctx.Err() == nil {
			n.NATS.ConsumerChanged(stream, "orders.billing")
			runtime.Gosched()
		}
	})
	const tryAgain = 10008
	for range 2000 {
		var info NatsInfo
		if c.Ask("$JS.API.CONSUMER.INFO.orders.billing", "", &info); info.Error.Number != 0 && info.Error.Number != tryAgain {
			t.Fatalf("got %+v", info.Error)
		}
		var list struct {
			NatsError
			Consumers []NatsInfo
		}
		if c.Ask("$JS.API.CONSUMER.LIST.orders", "", &list); len(list.Consumers) != 1 && list.Error.Number != tryAgain {
			t.Fatalf("the list is %+v", list)
		}
	}
}

// Native clients and NATS clients see each other's records.
func TestNATSBesideNative(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	p := Connect(t, n)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Say("SUB a.> 2\r\nPING\r\n")
	c.Expect("PONG")
	st := p.StreamOf("a.b") // dev mode makes the stream a
	corr, _ := p.Open(st, wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a.b", Key: "key", Value: "native"})))
	if _, text := c.Message(); text != "NATS/1.0\r\nTidewire-Key: key\r\n\r\nnative" {
		t.Errorf("got %q", text)
	}
	var ack struct {
		Stream string
		Seq    uint64
	}
	c.Say(fmt.Sprintf("HPUB a.c %s 21 25\r\nNATS/1.0\r\nKind: x\r\n\r\nnats\r\n", c.Inbox))
	for range 2 { // the record and its ack, in any order
		if _, text := c.Message(); strings.HasPrefix(text, "{") {
			if err := json.Unmarshal([]byte(text), &ack); err != nil || ack.Stream != "a" || ack.Seq != 2 {
				t.Errorf("the ack is %s", text)
			}
		} else if text != "NATS/1.0\r\nKind: x\r\n\r\nnats" {
			t.Errorf("got %q", text)
		}
	}
}

// A node that does not lead a stream passes requests on.
func TestNATSInCluster(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS)
	c := ConnectNATS(t, nodes[0], "", nil)
	c.Expect("PONG")
	var info NatsInfo
	if c.Ask("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.>"],"num_replicas":3}`, &info); info.Error.Number != 0 {
		t.Fatalf("the stream is %+v", info)
	}
	for i, n := range nodes {
		c := ConnectNATS(t, n, "", nil)
		c.Expect("PONG")
		var ack struct{ Seq uint64 }
		if c.Ask("s.a", "x", &ack); ack.Seq != uint64(i+1) {
			t.Errorf("node %d: the ack is %+v", i+1, ack)
		}
		name := fmt.Sprint("c", i)
		if c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.s."+name, fmt.Sprintf(`{"stream_name":"s","config":{"durable_name":%q,"ack_policy":"explicit"}}`, name), &info); info.Error.Number != 0 || info.Pending != uint64(i+1) {
			t.Errorf("node %d: the consumer is %+v", i+1, info)
		}
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.s.%s %s 0\r\n\r\n", name, c.Inbox))
		if _, text := c.Message(); text != "x" {
			t.Errorf("node %d: got %q", i+1, text)
		}
	}
}
