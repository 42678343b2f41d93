package nats_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// startMesh starts three nodes, and waits for their routes.
func startMesh(t *testing.T) []*node.Node {
	nodes := StartCluster(t, 3, ServeNATS)
	for _, n := range nodes {
		checked(t, n)
	}
	awaitRoutes(t, 2, nodes...)
	return nodes
}

func awaitRoutes(t *testing.T, count int, nodes ...*node.Node) {
	t.Helper()
	for _, n := range nodes {
		Eventually(t, fmt.Sprintf("a node has %d routes", count), func() bool { return n.NATS.Routes() == count })
	}
}

// join connects a client, which says the lines and waits until they have taken effect.
func join(t *testing.T, at *node.Node, lines string) *talker {
	t.Helper()
	c := talk(t, at)
	c.say("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n" + lines + "PING\r\n")
	c.expect("PONG")
	return c
}

// until returns the data of the messages that come before one with the subject end.
func (c *talker) until() (data []string) {
	c.t.Helper()
	for !strings.HasPrefix(c.line(), "MSG end ") {
		data = append(data, c.line())
	}
	c.expect("")
	return data
}

// Each plain subscriber gets a message once, and one member of each group does, at whichever node they are.
func TestMeshDelivers(t *testing.T) {
	t.Parallel()
	nodes := startMesh(t)
	plain := []*talker{join(t, nodes[1], "SUB a.* 1\r\nSUB end 2\r\n"), join(t, nodes[1], "SUB a.> 1\r\nSUB end 2\r\n"), join(t, nodes[2], "SUB a.b 1\r\nSUB end 2\r\n")}
	var members []*talker
	for i, filter := range []string{"a.b", "a.*", "a.>"} {
		members = append(members, join(t, nodes[i], "SUB "+filter+" workers 1\r\nSUB end 2\r\n"))
	}
	publisher, sent := join(t, nodes[0], ""), []string(nil)
	for i := range 300 {
		sent = append(sent, fmt.Sprintf("%03d", i))
		publisher.say("PUB a.b 3\r\n" + sent[i] + "\r\nPUB other 0\r\n\r\n")
	}
	publisher.say("PUB end 0\r\n\r\n")
	for i, c := range plain {
		if got := c.until(); strings.Join(got, " ") != strings.Join(sent, " ") {
			t.Errorf("subscriber %d got %v", i, got)
		}
	}
	seen, count := make(map[string]bool), 0
	for i, c := range members {
		got := c.until()
		count += len(got)
		if len(got) == 0 {
			t.Errorf("the member at node %d got nothing", i+1)
		}
		for _, data := range got {
			seen[data] = true
		}
	}
	if count != len(sent) || len(seen) != len(sent) {
		t.Errorf("the group got %d messages, %d different ones, want %d", count, len(seen), len(sent))
	}
}

// An answer finds an inbox that is only as old as its request. After the last responder has gone, requests have none.
func TestMeshRequests(t *testing.T) {
	t.Parallel()
	nodes := startMesh(t)
	responder, asker := join(t, nodes[0], "SUB service 1\r\n"), join(t, nodes[2], "")
	for i := range 20 {
		asker.say(fmt.Sprintf("SUB inbox.%d %d\r\nUNSUB %[2]d 1\r\nHPUB service inbox.%[1]d 17 19\r\nNATS/1.0\r\nA:b\r\n\r\nhi\r\n", i, i))
		responder.expect(fmt.Sprintf("HMSG service 1 inbox.%d 17 19", i), "NATS/1.0", "A:b", "", "hi")
		responder.say(fmt.Sprintf("PUB inbox.%d 2\r\nho\r\n", i))
		asker.expect(fmt.Sprintf("MSG inbox.%d %d 2", i, i), "ho")
	}
	responder.say("UNSUB 1\r\nPING\r\n")
	responder.expect("PONG")
	asker.say("SUB inbox x\r\nPUB service inbox 0\r\n\r\n")
	asker.expect("HMSG inbox x 39 39", "NATS/1.0 503", "Nats-Subject: service", "", "")
}

// A node that starts again learns the subscriptions of the others, and they forget those that it had.
func TestMeshRestart(t *testing.T) {
	t.Parallel()
	nodes := startMesh(t)
	stays := join(t, nodes[1], "SUB a 1\r\n")
	for _, i := range []int{0, 2} { // one that dials, and one that is dialled
		join(t, nodes[i], "SUB gone 1\r\n")
		StopNode(t, nodes[i])
		awaitRoutes(t, 1, nodes[1])
		asker := join(t, nodes[1], "SUB inbox 1\r\n")
		asker.say("PUB gone inbox 0\r\n\r\n")
		asker.expect("HMSG inbox 1 36 36", "NATS/1.0 503")

		nodes[i] = checked(t, StartNode(t, nodes[i].Disk.Data.Dir, ServeNATS, InCluster(nodes[1])))
		awaitRoutes(t, 2, nodes...)
		join(t, nodes[i], "SUB b 1\r\n").say("PUB a 2\r\nhi\r\n") // the PONG has come after the subscriptions of the others
		stays.expect("MSG a 1 2", "hi")
	}
}

// otherNode is the far end of a route.
type otherNode struct {
	t *testing.T
	net.Conn
	in *bufio.Reader
}

// dialRoute connects as another node, which subscribes. It returns when the server knows that.
func dialRoute(t *testing.T, at *node.Node, number uint64, filter, queue string) *otherNode {
	mine, its := net.Pipe()
	t.Cleanup(func() { _ = mine.Close() })
	_ = mine.SetDeadline(time.Now().Add(Patience))
	go at.NATS.ServeRoute(its, number)
	n := &otherNode{t, mine, bufio.NewReader(mine)}
	if b, err := n.in.ReadByte(); b != nats.RouteAccepted {
		t.Fatalf("the route begins with %q, %v", b, err)
	}
	n.send(&protocol.Operation{Verb: protocol.VerbSub, Subject: []byte(filter), Queue: []byte(queue), SID: []byte("1")})
	n.send(&protocol.Operation{Verb: protocol.VerbPing})
	n.next(protocol.VerbPong)
	return n
}

func (n *otherNode) send(o *protocol.Operation) {
	if _, err := n.Write(protocol.AppendFrame(nil, o)); err != nil {
		n.t.Fatal(err)
	}
}

// next returns the next frame with a verb.
func (n *otherNode) next(want protocol.Verb) (o protocol.Operation) {
	for b := []byte(nil); ; {
		need, err := protocol.ParseFrame(b, &o)
		switch {
		case err == nil && o.Verb == want:
			return o
		case err == nil:
			b = nil
			continue
		case err == protocol.ErrShort:
			more := make([]byte, need-len(b))
			_, err = io.ReadFull(n.in, more)
			b = append(b, more...)
		}
		if err != nil {
			n.t.Fatal(err)
		}
	}
}

// A message for a member that has just left goes to one at another node, but only once.
func TestMeshPassesOn(t *testing.T) {
	t.Parallel()
	n := serve(t)
	sender, third := dialRoute(t, n, 1, "other", ""), dialRoute(t, n, 3, "jobs", "workers")
	for _, v := range []protocol.Verb{protocol.VerbPassed, protocol.VerbPub} {
		sender.send(&protocol.Operation{Verb: v, Subject: []byte("jobs"), Queue: []byte("workers"), Data: []byte{byte(v)}})
	}
	if o := third.next(protocol.VerbPassed); string(o.Queue) != "workers" || protocol.Verb(o.Data[0]) != protocol.VerbPub {
		t.Errorf("the third node got %+v", o)
	}
}

// A node that does not read loses its route. The publisher goes on, and serve checks that the memory is given back.
func TestMeshSlowNode(t *testing.T) {
	t.Parallel()
	n := serve(t)
	configure(n, func(c *env.Config) { c.OutboundMemory = 2 << 20 })
	dialRoute(t, n, 2, "a", "")
	publisher := join(t, n, "")
	large := fmt.Sprintf("PUB a %d\r\n%s\r\nPING\r\n", protocol.MaxPayload, strings.Repeat("x", protocol.MaxPayload))
	for range nats.RouteUnsent/protocol.MaxPayload + 3 {
		publisher.say(large)
		publisher.expect("PONG")
		if held := n.Outbound.Load(); held > nats.RouteUnsent+2*protocol.MaxPayload {
			t.Fatalf("%d bytes wait for the other node", held)
		}
	}
	awaitRoutes(t, 0, n)
}
