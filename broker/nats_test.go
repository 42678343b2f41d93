package broker

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// natsClient says the lines of the NATS protocol itself. Its inbox is private.
type natsClient struct {
	t testing.TB
	net.Conn
	in    *bufio.Reader
	inbox string
}

func serveNATS(c *Config) { c.NATSAddress = "127.0.0.1:0" }

// connectNATS connects a client. secure makes the TLS handshake; nil: there is none.
func connectNATS(t testing.TB, n *Node, options string, secure func(net.Conn) net.Conn) *natsClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.NATSAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(patience))
	c := &natsClient{t, conn, bufio.NewReader(conn), "_INBOX." + rand.Text()}
	if line := c.line(); !strings.HasPrefix(line, "INFO {") || strings.Contains(line, `"tls_required":true`) != (secure != nil) ||
		strings.Contains(line, `"auth_required":true`) != (secure != nil) {
		t.Fatalf("the server begins with %s", line)
	}
	if secure != nil {
		c.Conn = secure(conn)
		c.in = bufio.NewReader(c.Conn)
	}
	c.say(fmt.Sprintf("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true%s}\r\nSUB %s 1\r\nPING\r\n", options, c.inbox))
	return c
}

func (c *natsClient) say(s string) {
	c.t.Helper()
	if _, err := io.WriteString(c, s); err != nil {
		c.t.Fatal(err)
	}
}

func (c *natsClient) line() string {
	c.t.Helper()
	line, err := c.in.ReadString('\n')
	if err != nil {
		c.t.Fatalf("reading: %v", err)
	}
	return strings.TrimRight(line, "\r\n")
}

func (c *natsClient) expect(want string) {
	c.t.Helper()
	if got := c.line(); got != want {
		c.t.Fatalf("the server says %q, want %q", got, want)
	}
}

// message reads a message, and returns the subject or the reply subject that comes last in its line, with its headers and data.
func (c *natsClient) message() (reply, text string) {
	c.t.Helper()
	f := strings.Fields(c.line())
	if len(f) < 4 || f[0] != "MSG" && f[0] != "HMSG" {
		c.t.Fatalf("%q is no message", f)
	}
	var size int
	_, _ = fmt.Sscan(f[len(f)-1], &size)
	b := make([]byte, size+2)
	if _, err := io.ReadFull(c.in, b); err != nil {
		c.t.Fatal(err)
	}
	return f[3], string(b[:size])
}

// ask sends a request, and decodes the answer.
func (c *natsClient) ask(subject, body string, into any) {
	c.t.Helper()
	c.say(fmt.Sprintf("PUB %s %s %d\r\n%s\r\n", subject, c.inbox, len(body), body))
	_, text := c.message()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		c.t.Fatalf("%s: %v in %s", subject, err, text)
	}
}

type natsError struct {
	Error struct {
		Number      int `json:"err_code"`
		Description string
	}
}

type natsInfo struct {
	natsError
	Config struct {
		Subjects    []string
		Description string
	}
	State struct {
		Messages  uint64
		LastSeq   uint64 `json:"last_seq"`
		Consumers int    `json:"consumer_count"`
	}
	Pending    uint64 `json:"num_pending"`
	AckPending int    `json:"num_ack_pending"`
}

// What clients have made, published and acknowledged is there after a restart.
func TestNATSRestart(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir, serveNATS)
	c := connectNATS(t, n, "", nil)
	c.expect("PONG")
	var info natsInfo
	c.ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders.>"],"description":"of a test"}`, &info)
	for i := range 5 {
		var ack struct{ Seq uint64 }
		if c.ask("orders.new", fmt.Sprint("order ", i), &ack); ack.Seq != uint64(i+1) {
			t.Fatalf("record %d has sequence %d", i, ack.Seq)
		}
	}
	c.ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit"}}`, &info)
	if info.Error.Number != 0 || info.Pending != 5 {
		t.Fatalf("the consumer is %+v", info)
	}
	next := func(want string) (ack string) {
		t.Helper()
		c.say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing %s 0\r\n\r\n", c.inbox))
		ack, got := c.message()
		if got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		return ack
	}
	acknowledge := func(ack string) {
		t.Helper()
		c.say(fmt.Sprintf("PUB %s %s 4\r\n+ACK\r\n", ack, c.inbox))
		if _, text := c.message(); text != "" {
			t.Fatalf("the answer to an ack is %q", text)
		}
	}
	first := next("order 0")
	next("order 1") // is not acknowledged
	acknowledge(next("order 2"))
	late := next("order 3") // is acknowledged after the restart
	acknowledge(first)

	_ = c.Close()
	stopNode(t, n)
	n = startNode(t, dir, serveNATS)
	c = connectNATS(t, n, "", nil)
	c.expect("PONG")
	if c.ask("$JS.API.STREAM.INFO.orders", "", &info); info.Config.Description != "of a test" || info.State.Messages != 5 || info.State.Consumers != 1 {
		t.Errorf("the stream is %+v", info)
	}
	acknowledge(late)
	next("order 1")
	next("order 4")
	if c.ask("$JS.API.CONSUMER.INFO.orders.billing", "", &info); info.Pending != 0 || info.AckPending != 2 {
		t.Errorf("the consumer is %+v", info)
	}
}

// Native clients and NATS clients see each other's records.
func TestNATSBesideNative(t *testing.T) {
	n := startNode(t, t.TempDir(), serveNATS)
	p := connect(t, n)
	c := connectNATS(t, n, "", nil)
	c.expect("PONG")
	c.say("SUB a.> 2\r\nPING\r\n")
	c.expect("PONG")
	st := p.streamOf("a.b") // dev mode makes the stream a
	corr, _ := p.open(st, wire.Open{})
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"a.b", "key", "native"})))
	if _, text := c.message(); text != "NATS/1.0\r\nTidewire-Key: key\r\n\r\nnative" {
		t.Errorf("got %q", text)
	}
	var ack struct {
		Stream string
		Seq    uint64
	}
	c.say(fmt.Sprintf("HPUB a.c %s 21 25\r\nNATS/1.0\r\nKind: x\r\n\r\nnats\r\n", c.inbox))
	for range 2 { // the record and its ack, in any order
		if _, text := c.message(); strings.HasPrefix(text, "{") {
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
	nodes := startCluster(t, 3, serveNATS)
	c := connectNATS(t, nodes[0], "", nil)
	c.expect("PONG")
	var info natsInfo
	if c.ask("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.>"],"num_replicas":3}`, &info); info.Error.Number != 0 {
		t.Fatalf("the stream is %+v", info)
	}
	for i, n := range nodes {
		c := connectNATS(t, n, "", nil)
		c.expect("PONG")
		var ack struct{ Seq uint64 }
		if c.ask("s.a", "x", &ack); ack.Seq != uint64(i+1) {
			t.Errorf("node %d: the ack is %+v", i+1, ack)
		}
		name := fmt.Sprint("c", i)
		if c.ask("$JS.API.CONSUMER.DURABLE.CREATE.s."+name, fmt.Sprintf(`{"stream_name":"s","config":{"durable_name":%q,"ack_policy":"explicit"}}`, name), &info); info.Error.Number != 0 || info.Pending != uint64(i+1) {
			t.Errorf("node %d: the consumer is %+v", i+1, info)
		}
		c.say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.s.%s %s 0\r\n\r\n", name, c.inbox))
		if _, text := c.message(); text != "x" {
			t.Errorf("node %d: got %q", i+1, text)
		}
	}
}
