package nats_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

func smallNode(c *env.Config) { c.MemoryLimit = 128 << 20 }

func holderAs(t *testing.T, ca *TestCA, n *node.Node, name string) holder {
	c := ConnectNATS(t, n, "", NatsTLS(t, ca.Client(name)))
	c.Expect("PONG")
	return holder{c, t}
}

// occupy has a client hold so many 16ths of the node's memory for state.
func occupy(t *testing.T, n *node.Node, name string, parts int64) {
	a := n.Memory.State.Open().For(name)
	a.Add(n.Memory.State.Limit() / 16 * parts)
	t.Cleanup(a.Close)
}

func TestConsumersOfOneClientLeaveRoom(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca, ServeNATS, smallNode)
	AddRules(t, n, Allow("greedy", auth.RightRead, "s.>"))
	modest, greedy := holderAs(t, ca, n, "admin"), holderAs(t, ca, n, "greedy")
	modest.create(n, `"num_replicas":1`)
	create := func(h holder, name string) string {
		return h.try("$JS.API.CONSUMER.CREATE.s."+name,
			`{"stream_name":"s","config":{"name":"`+name+`","ack_policy":"explicit","inactive_threshold":3600000000000}}`)
	}
	occupy(t, n, "greedy", 11)
	refusal := ""
	for i := 0; refusal == ""; i++ {
		refusal = create(greedy, fmt.Sprint("c", i))
	}
	if other := create(modest, "modest"); other != "" || !strings.Contains(refusal, "memory.limit") {
		t.Fatalf("the greedy client gets %q, and the other one %q", refusal, other)
	}
	modest.do("s.a", "1")
	modest.do("s.a", "2")
	for name, h := range map[string]holder{"c0": greedy, "modest": modest} { // both deliver before the first ack
		h.Say("PUB $JS.API.CONSUMER.MSG.NEXT.s." + name + " " + h.Inbox + " 1\r\n2\r\n")
		h.Message()
		h.Message()
	}
}

func TestSubscriptionsOfOneClientLeaveRoom(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3, ServeNATS, smallNode)
	for _, n := range nodes {
		Eventually(t, "the nodes have their routes", func() bool { return n.NATS.Routes() == 2 })
	}
	subscribe := func(h holder, sid int) bool {
		h.Say(fmt.Sprintf("SUB %s%s s%d\r\nPING\r\n", h.Inbox, strings.Repeat(".x", 1000), sid))
		return h.Line() == "PONG"
	}
	occupy(t, nodes[1], "greedy", 3)
	greedy := holderAs(t, ca, nodes[0], "greedy")
	for sid := 0; subscribe(greedy, sid); sid++ {
	}
	if subscribe(holderAs(t, ca, nodes[1], "greedy"), 0) {
		t.Error("a client gets more than its share through another node")
	}
	if !subscribe(holderAs(t, ca, nodes[1], "modest"), 0) {
		t.Error("another client gets nothing")
	}
}

func TestIdlePublishersKeepNoClient(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca, ServeNATS, smallNode)
	admin := holderAs(t, ca, n, "admin")
	admin.create(n, `"num_replicas":1`)
	occupy(t, n, "other", 8) // the pool ends idle clients at once
	before := n.Memory.State.Used()
	var all []holder
	for i := range 20 {
		name := fmt.Sprint("sensor", i)
		AddRules(t, n, Allow(Role(name), auth.RightPublish, "s.>"))
		all = append(all, holderAs(t, ca, n, name))
		all[i].do("s.a", "")
	}
	Eventually(t, "most clients end", func() bool {
		admin.do("s.a", "")
		return n.Memory.State.Used()-before < 10*memory.ClientBytes
	})
	all[0].do("s.a", "")
}
