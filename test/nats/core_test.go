package accept

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	neturl "net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// What clients decide by: each feature of theirs needs a word of the server's first line.
func TestCoreInfo(t *testing.T) {
	nc := connect(t)
	if !nc.HeadersSupported() {
		t.Error("headers are not announced: clients refuse to send any")
	}
	if n := nc.MaxPayload(); n < 1_000_000 {
		t.Errorf("max_payload is %d: clients refuse what is larger", n)
	}
	if js, _ := nc.ConnectedServerJetStream(); !js {
		t.Error("jetstream is not announced")
	}
	var major, minor int
	if _, err := fmt.Sscanf(nc.ConnectedServerVersion(), "%d.%d", &major, &minor); err != nil || major < 2 || major == 2 && minor < 10 {
		t.Errorf("version %q: below 2.10 clients use old requests, or refuse", nc.ConnectedServerVersion())
	}
	if nc.ConnectedServerId() == "" {
		t.Error("the server has no id")
	}
	if _, err := nc.RTT(); err != nil {
		t.Error(err)
	}
}

func TestCoreWildcards(t *testing.T) {
	nc, p := connect(t), fresh()
	filters := []string{"a.b", "a.*", "*.b", "a.>", ">", "a.*.c", "a"}
	subs := make(map[string]*nats.Subscription)
	for _, f := range filters {
		sub, err := nc.SubscribeSync(p + "." + f)
		must(t, err)
		subs[f] = sub
	}
	subjects := []string{"a", "a.b", "a.x", "x.b", "a.b.c"}
	for _, s := range subjects {
		must(t, nc.Publish(p+"."+s, []byte(s)))
	}
	must(t, nc.Flush())
	want := map[string]string{
		"a.b": "a.b", "a.*": "a.b a.x", "*.b": "a.b x.b", "a.>": "a.b a.x a.b.c", ">": "a a.b a.x x.b a.b.c", "a.*.c": "a.b.c", "a": "a",
	}
	for _, f := range filters {
		var got []string
		for n, _, _ := subs[f].Pending(); n > 0; n-- {
			msg, err := subs[f].NextMsg(patience)
			must(t, err)
			if msg.Subject != p+"."+string(msg.Data) {
				t.Errorf("%q came on subject %q", msg.Data, msg.Subject)
			}
			got = append(got, string(msg.Data))
		}
		if s := strings.Join(got, " "); s != want[f] {
			t.Errorf("filter %q got %q, want %q", f, s, want[f])
		}
	}
}

// Each message goes to one member of each group, and to all subscribers without a group.
func TestCoreQueueGroups(t *testing.T) {
	p := fresh()
	const n = 300
	got := make(chan string, 5*n)
	subscribe := func(who, group string) {
		nc := connect(t)
		_, err := nc.QueueSubscribe(p+".>", group, func(m *nats.Msg) { got <- who + " " + string(m.Data) })
		must(t, err)
		must(t, nc.Flush())
	}
	subscribe("red1", "red")
	subscribe("red2", "red")
	subscribe("blue", "blue")
	subscribe("all", "")
	nc := connect(t)
	for i := range n {
		must(t, nc.Publish(p+".x", []byte(fmt.Sprint(i))))
	}
	count := make(map[string]int)
	for _, g := range collect(t, got, 3*n) {
		count[strings.Fields(g)[0]]++
	}
	if count["blue"] != n || count["all"] != n || count["red1"]+count["red2"] != n {
		t.Errorf("got %v, want %d for blue, all, and red1 and red2 together", count, n)
	}
	if count["red1"] == 0 || count["red2"] == 0 {
		t.Errorf("one member of a group has all: %v", count)
	}
}

func TestCoreRequestReply(t *testing.T) {
	server, client, p := connect(t), connect(t), fresh()
	_, err := server.QueueSubscribe(p+".double", "workers", func(m *nats.Msg) { _ = m.Respond(append(m.Data, m.Data...)) })
	must(t, err)
	must(t, server.Flush())
	var wg sync.WaitGroup
	for i := range 50 {
		wg.Go(func() {
			in := fmt.Sprint(i, ",")
			if msg, err := client.Request(p+".double", []byte(in), patience); err != nil || string(msg.Data) != in+in {
				t.Errorf("asked with %q: %v, %v", in, msg, err)
			}
		})
	}
	wg.Wait()
}

// Where nobody listens the client hears so at once instead of waiting.
func TestCoreNoResponders(t *testing.T) {
	if _, err := connect(t).Request(fresh(), []byte("anybody?"), patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("got %v, want %v", err, nats.ErrNoResponders)
	}
}

func TestCoreHeaders(t *testing.T) {
	nc, p := connect(t), fresh()
	sub, err := nc.SubscribeSync(p)
	must(t, err)
	msg := nats.NewMsg(p)
	msg.Header = nats.Header{"Trace-Id": {"a b: c"}, "many": {"1", "2"}, "Empty": {""}, "Size": {"groß"}}
	msg.Data = []byte("body")
	must(t, nc.PublishMsg(msg))
	got, err := sub.NextMsg(patience)
	must(t, err)
	if string(got.Data) != "body" || fmt.Sprint(got.Header) != fmt.Sprint(msg.Header) {
		t.Errorf("got %v with %q, want %v", got.Header, got.Data, msg.Header)
	}
}

// A payload can have any bytes. If it is longer than announced, the server closes the connection of the sender, and no other.
func TestCorePayloads(t *testing.T) {
	nc, p := connect(t), fresh()
	sub, err := nc.SubscribeSync(p)
	must(t, err)
	largest := bytes.Repeat([]byte{0, '\r', '\n', 255}, int(nc.MaxPayload())/4+1)[:nc.MaxPayload()]
	for _, data := range [][]byte{nil, []byte("\r\nPUB x 1\r\n"), largest} {
		must(t, nc.Publish(p, data))
		msg, err := sub.NextMsg(patience)
		must(t, err)
		if !bytes.Equal(msg.Data, data) {
			t.Errorf("%d bytes came as %d others", len(data), len(msg.Data))
		}
	}
	raw := talk(t)
	raw.say("CONNECT {\"verbose\":false}\r\nPING\r\n")
	raw.expect("PONG")
	raw.say(fmt.Sprintf("PUB %s %d\r\n", p, nc.MaxPayload()+1))
	if line, _ := raw.in.ReadString('\n'); !strings.HasPrefix(line, "-ERR 'Maximum Payload Violation") { // Tidewire also names its setting
		t.Errorf("the server says %q", line)
	}
	raw.ended()
	must(t, nc.Flush())
}

// The dialogue itself, as clients differ in it: letters of any case, +OK where it is asked for, a header of no length.
func TestCoreDialogue(t *testing.T) {
	p := fresh()
	raw := talk(t)
	raw.say("CONNECT {\"verbose\":true,\"headers\":true,\"no_responders\":true}\r\n")
	raw.expect("+OK")
	raw.say("sub " + p + ".>  7\r\n")
	raw.expect("+OK")
	raw.say("Pub " + p + ".a reply.to 2\r\nhi\r\n")
	raw.expect("+OK", "MSG "+p+".a 7 reply.to 2", "hi")
	raw.say("HPUB " + p + ".b 0 2\r\nhi\r\n") // nats.js publishes so to streams
	raw.expect("+OK", "MSG "+p+".b 7 2", "hi")
	raw.say("HPUB " + p + ".c 17 19\r\nNATS/1.0\r\nA:b\r\n\r\nhi\r\n")
	raw.expect("+OK", "HMSG "+p+".c 7 17 19", "NATS/1.0", "A:b", "", "hi")
	raw.say("UNSUB 7\r\nPING\r\n")
	raw.expect("+OK", "PONG")
	raw.say("HELLO\r\n")
	raw.expect("-ERR 'Unknown Protocol Operation'")
	raw.ended()

	quiet := talk(t)
	quiet.say("CONNECT {\"verbose\":false,\"echo\":false}\r\nSUB " + p + " 1\r\nPUB " + p + " 0\r\n\r\nPING\r\n")
	quiet.expect("PONG") // and not its own message, as it asked for no echo
}

// With TLS, nats.go 1.56 waits for this INFO until its timeout for connecting ends.
func TestCoreInfoFollowsFirstPong(t *testing.T) {
	raw := talk(t)
	raw.say("CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\nPING\r\n")
	raw.expect("PONG")
	if line, err := raw.in.ReadString('\n'); !strings.HasPrefix(line, "INFO {") {
		t.Fatalf("got %q, %v; want INFO", line, err)
	}
	raw.expect("PONG")
}

// A connection that breaks is made again by the client, with its subscriptions.
func TestCoreReconnect(t *testing.T) {
	back, cable := make(chan bool, 1), new(plug)
	nc := connect(t, reconnecting(cable, back))
	p := fresh()
	sub, err := nc.SubscribeSync(p)
	must(t, err)
	must(t, nc.Flush())
	cable.pull()
	collect(t, back, 1)
	must(t, nc.Flush())
	must(t, connect(t).Publish(p, []byte("again")))
	msg, err := sub.NextMsg(patience)
	must(t, err)
	if string(msg.Data) != "again" {
		t.Errorf("got %q", msg.Data)
	}
}

// raw is a client that says its lines itself.
type raw struct {
	t  *testing.T
	c  net.Conn
	in *bufio.Reader
}

func host(t *testing.T) string {
	u, err := neturl.Parse(url)
	must(t, err)
	return u.Host
}

// talk connects and reads the server's first line.
func talk(t *testing.T) *raw {
	t.Helper()
	c, err := net.DialTimeout("tcp", host(t), patience)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	must(t, c.SetDeadline(time.Now().Add(2*patience)))
	r := &raw{t, c, bufio.NewReader(c)}
	line, err := r.in.ReadString('\n')
	must(t, err)
	rest, ok := strings.CutPrefix(line, "INFO ")
	if !ok || !json.Valid([]byte(rest)) {
		t.Fatalf("the server begins with %q", line)
	}
	return r
}

func (r *raw) say(s string) {
	r.t.Helper()
	_, err := io.WriteString(r.c, s)
	must(r.t, err)
}

// expect reads lines. An INFO may come at any time.
func (r *raw) expect(lines ...string) {
	r.t.Helper()
	for _, want := range lines {
		got := "INFO "
		for strings.HasPrefix(got, "INFO ") {
			line, err := r.in.ReadString('\n')
			if err != nil {
				r.t.Fatalf("instead of %q: %v", want, err)
			}
			got = strings.TrimRight(line, "\r\n")
		}
		if got != want {
			r.t.Fatalf("the server says %q, want %q", got, want)
		}
	}
}

// ended checks that the server closes the connection.
func (r *raw) ended() {
	r.t.Helper()
	_, err := io.Copy(io.Discard, r.in)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		r.t.Error("the connection is still open")
	}
}

// plug is how a client's connections can be pulled.
type plug struct {
	mu   sync.Mutex
	last net.Conn
}

// Dial implements nats.CustomDialer.
func (p *plug) Dial(network, address string) (net.Conn, error) {
	c, err := net.DialTimeout(network, address, patience)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = c
	return c, err
}

func (p *plug) pull() {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.last.Close()
}

// reconnecting are the options of a client that comes back by itself.
func reconnecting(p *plug, back chan<- bool) nats.Option {
	return func(o *nats.Options) error {
		o.AllowReconnect, o.MaxReconnect, o.ReconnectWait, o.ReconnectJitter = true, 100, 20*time.Millisecond, 0
		o.CustomDialer = p
		o.AsyncErrorCB = func(*nats.Conn, *nats.Subscription, error) {} // it may well hear of a broken connection
		o.ReconnectedCB = func(*nats.Conn) { back <- true }
		return nil
	}
}
