package nats_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// publishWithID publishes a message with an id, and describes the answer.
func publishWithID(c *NatsClient, subject, id string) string {
	c.T.Helper()
	head := "NATS/1.0\r\nNats-Msg-Id: " + id + "\r\n\r\n"
	c.Say(fmt.Sprintf("HPUB %s %s %d %[3]d\r\n%s\r\n", subject, c.Inbox, len(head), head))
	var ack struct {
		NatsError
		Seq       int
		Duplicate bool
	}
	if _, text := c.Message(); json.Unmarshal([]byte(text), &ack) != nil || ack.Error.Number != 0 {
		return text
	}
	return fmt.Sprint(ack.Seq, ack.Duplicate)
}

// An id counts for exactly the window of its stream, also after a restart.
func TestNATSDuplicateWindow(t *testing.T) {
	t.Parallel()
	var now atomic.Int64
	now.Store(time.Now().UnixMilli())
	dir, clock := t.TempDir(), func(c *env.Config) { c.Clock = func() time.Time { return time.UnixMilli(now.Load()) } }
	n := StartNode(t, dir, ServeNATS, clock)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	for i, window := range []time.Duration{time.Hour, 2 * time.Minute, 10 * time.Second} {
		name := fmt.Sprint("s", i)
		c.Ask("$JS.API.STREAM.CREATE."+name, fmt.Sprintf(`{"name":%q,"duplicate_window":%d}`, name, window), new(NatsInfo))
		got := []string{publishWithID(c, name, "a")}
		for range 125 { // the partition is busy for longer than it keeps other ids
			now.Add(window.Milliseconds() / 126)
			c.Ask(name, "", new(NatsInfo))
		}
		if i == 0 {
			_ = c.Close()
			StopNode(t, n)
			n = StartNode(t, dir, ServeNATS, clock)
			c = ConnectNATS(t, n, "", nil)
			c.Expect("PONG")
		}
		now.Add(window.Milliseconds() - 125*(window.Milliseconds()/126) - 1)
		got = append(got, publishWithID(c, name, "a"))
		now.Add(1)
		got = append(got, publishWithID(c, name, "a"), publishWithID(c, name, "a"))
		if want := []string{"1 false", "1 true", "127 false", "127 true"}; !slices.Equal(got, want) {
			t.Errorf("with a window of %s the answers are %q, want %q", window, got, want)
		}
	}
}

// A stream with compression needs less room on disk, and clients read the same.
func TestNATSCompression(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	value := strings.Repeat("espresso ", 10_000)
	for _, kind := range []string{"s2", "none"} {
		c.Ask("$JS.API.STREAM.CREATE."+kind, fmt.Sprintf(`{"name":%q,"compression":%[1]q}`, kind), new(NatsInfo))
		c.Ask(kind, value, new(NatsInfo))
		var got struct{ Message struct{ Data []byte } }
		if c.Ask("$JS.API.STREAM.MSG.GET."+kind, `{"seq":1}`, &got); string(got.Message.Data) != value {
			t.Errorf("%s: the message has %d bytes", kind, len(got.Message.Data))
		}
		var account struct{ Storage int }
		if c.Ask("$JS.API.INFO", "", &account); account.Storage == 0 || (account.Storage < len(value)/10) != (kind == "s2") {
			t.Errorf("after the stream with %s, the node stores %d bytes", kind, account.Storage)
		}
	}
}

type natsGreeting struct {
	Cluster   string
	Addresses []string `json:"connect_urls"`
	Leaving   bool     `json:"ldm"`
}

// nextGreeting reads the next INFO.
func nextGreeting(c *NatsClient) (g natsGreeting) {
	c.T.Helper()
	if line := c.Line(); json.Unmarshal([]byte(strings.TrimPrefix(line, "INFO ")), &g) != nil {
		c.T.Fatalf("%q is no INFO", line)
	}
	slices.Sort(g.Addresses)
	return g
}

// Clients learn of nodes that come and go. Each node shows the same lag to KEDA.
func TestNATSNodesAreAnnounced(t *testing.T) {
	t.Parallel()
	first := StartNode(t, t.TempDir(), ServeNATS, InCluster(nil), func(c *env.Config) { c.NATSAdvertise = "one.test:4222" })
	c := ConnectNATS(t, first, `,"protocol":1`, nil)
	c.Expect("PONG")
	if g := nextGreeting(c); !slices.Equal(g.Addresses, []string{"one.test:4222"}) {
		t.Errorf("after the first PONG, the client is told %+v", g)
	}
	hidden := StartNode(t, t.TempDir(), ServeNATS, InCluster(first), func(c *env.Config) { c.NATSAdvertise = env.NotAdvertised })
	third := StartNode(t, t.TempDir(), ServeNATS, InCluster(first))
	if g := nextGreeting(c); g.Cluster == "" || g.Leaving || !slices.Equal(g.Addresses, []string{third.NATS.Addr().String(), "one.test:4222"}) {
		t.Errorf("after two nodes have joined, the client is told %+v", g)
	}
	socket, err := net.Dial("tcp", hidden.NATS.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	if g := nextGreeting(&NatsClient{T: t, Conn: socket, In: bufio.NewReader(socket)}); len(g.Addresses) > 0 {
		t.Errorf("a node behind a load balancer names %q", g.Addresses)
	}

	worker := ConnectNATS(t, first, "", nil)
	worker.Expect("PONG")
	worker.Ask("$JS.API.STREAM.CREATE.s", `{"name":"s","num_replicas":1}`, new(NatsInfo))
	worker.Ask("$JS.API.CONSUMER.DURABLE.CREATE.s.c", `{"config":{"durable_name":"c","ack_policy":"explicit"}}`, new(NatsInfo))
	for range 5 {
		worker.Ask("s", "", new(NatsInfo))
	}
	worker.Say("PUB $JS.API.CONSUMER.MSG.NEXT.s.c " + worker.Inbox + " 0\r\n\r\n")
	worker.Message()
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for i, got := range [][]scaledStream{jsz(t, web, "http", first), jsz(t, web, "http", hidden), jsz(t, web, "http", third)} {
		if want := "[{s {5} [{c 4 1}]}]"; fmt.Sprint(got) != want {
			t.Errorf("node %d shows %v, want %s", i+1, got, want)
		}
	}

	leaving := ConnectNATS(t, third, `,"protocol":1`, nil)
	leaving.Expect("PONG")
	leaving.Say("PING\r\n")
	heardUntil(leaving, "PONG")
	StopNode(t, third)
	if g := nextGreeting(leaving); !g.Leaving || !slices.Equal(g.Addresses, []string{"one.test:4222"}) {
		t.Errorf("a node that stops says %+v", g)
	}
	if g := nextGreeting(c); g.Leaving || !slices.Equal(g.Addresses, []string{"one.test:4222"}) {
		t.Errorf("after a node has stopped, the client of another one is told %+v", g)
	}
}

func TestNATSAdvertisedAddress(t *testing.T) {
	if got := nats.Advertised("", &net.TCPAddr{IP: net.IPv4zero, Port: 4222}, "node-1.test:7420"); got != "node-1.test:4222" {
		t.Errorf("a node that listens at 0.0.0.0 announces %q", got)
	}
}

// A node that stops ends the requests for records. It stores a message and says so, or says nothing.
func TestNATSStopUnderLoad(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	worker, publisher := ConnectNATS(t, n, "", nil), ConnectNATS(t, n, "", nil)
	worker.Expect("PONG")
	publisher.Expect("PONG")
	worker.Ask("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.*"]}`, new(NatsInfo))
	worker.Ask("$JS.API.CONSUMER.DURABLE.CREATE.s.c", `{"config":{"durable_name":"c","ack_policy":"explicit","filter_subject":"s.none"}}`, new(NatsInfo))
	worker.Say("PUB $JS.API.CONSUMER.MSG.NEXT.s.c " + worker.Inbox + " 0\r\n\r\n")
	worker.Ask("$JS.API.CONSUMER.INFO.s.c", "", new(NatsInfo))
	head := "NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 0\r\n\r\n" // the node serves these one at a time, so the others wait in its buffer
	var burst strings.Builder
	for i := range 500 {
		fmt.Fprintf(&burst, "HPUB s.%d %s %d %[3]d\r\n%s\r\n", i, publisher.Inbox, len(head), head)
	}
	publisher.Say(burst.String())
	publisher.Message()
	stopped := make(chan struct{})
	go func() { defer close(stopped); _ = n.Stop(t.Context()) }()
	if rest, _ := io.ReadAll(publisher.In); strings.Contains(string(rest), "error") {
		t.Errorf("the publisher gets %.300q", rest[strings.Index(string(rest), "error"):])
	}
	if rest, _ := io.ReadAll(worker.In); !strings.Contains(string(rest), "NATS/1.0 409") {
		t.Errorf("the worker gets %q", rest)
	}
	_, _ = worker.Close(), publisher.Close()
	<-stopped
}
