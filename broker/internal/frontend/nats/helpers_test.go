package nats_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func readsDisk(c *env.Config) { c.HotMemory = 1 }

// billing connects a NATS client to a node, and makes the consumer billing of the stream orders.
func billing(t *testing.T, n *node.Node) *NatsClient {
	t.Helper()
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	var info NatsInfo
	c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit","ack_wait":3600000000000}}`, &info)
	if info.Error.Number != 0 {
		t.Fatalf("%+v", info.Error)
	}
	return c
}

// get returns the data of a message of the stream orders, or the error.
func get(c *NatsClient, request string) string {
	c.T.Helper()
	var got struct {
		NatsError
		Message struct{ Data []byte }
	}
	c.Ask("$JS.API.STREAM.MSG.GET.orders", request, &got)
	return got.Error.Description + string(got.Message.Data)
}

// holder is a NATS client that uses the stream s, with the subjects s.>.
type holder struct {
	*NatsClient
	t *testing.T
}

func holderAt(t *testing.T, n *node.Node) holder {
	c := ConnectNATS(t, n, "", nil)
	for c.Line() != "PONG" { // a node may announce the others first
	}
	return holder{c, t}
}

// try returns the description of the error with which a request is refused; empty if it is not.
func (h holder) try(subject, body string) string {
	var answer NatsError
	h.Ask(subject, body, &answer)
	return answer.Error.Description
}

func (h holder) do(subject, body string) {
	h.t.Helper()
	if refusal := h.try(subject, body); refusal != "" {
		h.t.Fatalf("%s %.100s: %s", subject, body, refusal)
	}
}

func (h holder) create(n *node.Node, settings string) *catalog.Stream {
	h.t.Helper()
	h.do("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.>"],`+settings+`}`)
	return n.Catalog.State().Stream("s")
}

func (h holder) holds(want uint64) {
	h.t.Helper()
	var info NatsInfo
	if h.Ask("$JS.API.STREAM.INFO.s", "", &info); info.State.Messages != want {
		h.t.Errorf("the stream holds %d messages, want %d; %s", info.State.Messages, want, info.Error.Description)
	}
}

// restart stops a node that is alone, and starts it again.
func restart(t *testing.T, n *node.Node, change ...func(*env.Config)) (*node.Node, holder) {
	StopNode(t, n)
	n = StartNode(t, n.Disk.Data.Dir, append(change, ServeNATS)...)
	return n, holderAt(t, n)
}
