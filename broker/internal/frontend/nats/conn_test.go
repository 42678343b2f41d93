package nats_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/testenv"
	"github.com/tidewire/tidewire/proto/wire"
)

// serve starts a node that serves NATS clients.
func serve(t *testing.T, change ...func(*env.Config)) *node.Node {
	t.Helper()
	return checked(t, StartNode(t, t.TempDir(), append(change, ServeNATS)...))
}

// checked fails the test at its end if the front end of a node has not released all its memory.
func checked(t *testing.T, n *node.Node) *node.Node {
	t.Cleanup(func() {
		n.NATS.Stop(t.Context())
		for _, b := range n.Memory.Budgets() {
			if b.Used() != 0 {
				t.Errorf("the node still counts %d bytes in %s", b.Used(), b.Name())
			}
		}
		if left := n.Outbound.Load(); left != 0 {
			t.Errorf("the node still counts %d unsent bytes", left)
		}
		if left := n.Inbound.Load(); left != 0 {
			t.Errorf("the node still counts %d unserved bytes", left)
		}
	})
	return n
}

// configure changes the settings of a running node, also to values that an operator may not set.
func configure(n *node.Node, change func(*env.Config)) {
	cfg := *n.Config()
	change(&cfg)
	n.Configure(cfg)
}

// otherClosures returns how many connections a node has closed for any reason but one.
func otherClosures(n *node.Node, but env.CloseReason) (count int64) {
	for why := range env.CloseReasons {
		if why != but {
			count += n.Closures[why].Load()
		}
	}
	return count
}

// awaitClosure waits until a node has closed a connection for a reason, and none for another.
func awaitClosure(t *testing.T, n *node.Node, why env.CloseReason) {
	t.Helper()
	Eventually(t, "the node closes a connection: "+why.String(), func() bool { return n.Closures[why].Load() > 0 })
	if count := otherClosures(n, why); count > 0 {
		t.Errorf("the node has closed %d connections for other reasons than %s", count, why)
	}
}

// authorizer decides by the subject alone.
type authorizer func(subject string) error

func (a authorizer) Authorize(_ *auth.Identity, _ auth.Action, subject []byte) error {
	return a(string(subject))
}

// serveSecure starts a node with TLS. dial connects without a certificate, and token is that of the user holder.
func serveSecure(t *testing.T, change ...func(*env.Config)) (n *node.Node, dial func() *talker, token string) {
	ca := NewCA(t)
	onlyCA := t.TempDir()
	ca.Write(onlyCA, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	n = checked(t, StartSecure(t, ca, append(change, ServeNATS)...))
	dial = func() *talker {
		secure := NatsTLS(t, onlyCA)(talk(t, n).Conn)
		return &talker{t, secure, bufio.NewReader(secure)}
	}
	return n, dial, AddToken(t, n, "holder").String()
}

// talker is a client that says its lines itself.
type talker struct {
	t *testing.T
	net.Conn
	in *bufio.Reader
}

// talk connects to the server, and reads its first line.
func talk(t *testing.T, n *node.Node) *talker {
	t.Helper()
	client, err := net.Dial("tcp", n.NATS.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	c := &talker{t, client, bufio.NewReader(client)}
	_ = c.SetDeadline(time.Now().Add(Patience))
	if line := c.line(); !strings.HasPrefix(line, "INFO {") {
		t.Fatalf("the server begins with %q", line)
	}
	return c
}

func (c *talker) line() string {
	c.t.Helper()
	line, err := c.in.ReadString('\n')
	if err != nil {
		c.t.Fatalf("reading: %v", err)
	}
	return strings.TrimRight(line, "\r\n")
}

func (c *talker) say(s string) {
	c.t.Helper()
	if _, err := io.WriteString(c, s); err != nil {
		c.t.Fatal(err)
	}
}

func (c *talker) expect(lines ...string) {
	c.t.Helper()
	for _, want := range lines {
		if got := c.line(); got != want {
			c.t.Fatalf("the server says %q, want %q", got, want)
		}
	}
}

// A client that does not read is disconnected without a word, and others are not disturbed.
func TestSlowSubscriber(t *testing.T) {
	t.Parallel()
	n := serve(t)
	configure(n, func(c *env.Config) { c.OutboundMemory = 512 << 10 })
	slow, other := talk(t, n), talk(t, n)
	slow.say("CONNECT {\"verbose\":false}\r\nSUB a 1\r\nPING\r\n")
	slow.expect("PONG")
	other.say("CONNECT {\"verbose\":false}\r\nSUB a.b 1\r\n")
	message := "PUB a 60000\r\n" + strings.Repeat("x", 60000) + "\r\n"
	for n.Closures[env.ClosedConsumer].Load() == 0 {
		other.say(message + "PING\r\n")
		other.expect("PONG")
	}
	awaitClosure(t, n, env.ClosedConsumer)
	rest, _ := io.ReadAll(slow.in)
	if strings.Contains(string(rest), "-ERR") {
		t.Error("the slow client got an error, after which clients do not connect again")
	}
	other.say("PUB a.b 2\r\nhi\r\n")
	other.expect("MSG a.b 1 2", "hi")
	n.NATS.Stop(t.Context())
	page, err := n.NATS.Monitor(t.Context(), auth.Identity{}, &url.URL{Path: "/varz"})
	if !strings.Contains(string(page), `"slow_consumers":1,`) {
		t.Errorf("/varz has %s (%v)", page, err)
	}
}

func TestDeadlines(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		limit func(*env.Config)
		say   string
		want  env.CloseReason
	}{
		{func(c *env.Config) { c.HandshakeTimeout = 0 }, "", env.ClosedHandshake},
		{func(c *env.Config) { c.IdleTimeout = 0 }, "PING\r\n", env.ClosedIdle},
		{func(c *env.Config) { c.FrameTimeout = 0 }, "PUB a 100\r\nhalf", env.ClosedFrame},
	} {
		t.Run(c.want.String(), func(t *testing.T) {
			t.Parallel()
			n := serve(t, func(c *env.Config) { c.HandshakeTimeout = time.Hour })
			configure(n, c.limit)
			client := talk(t, n)
			client.say(c.say)
			awaitClosure(t, n, c.want)
			if _, err := io.Copy(io.Discard, client.in); err != nil {
				t.Errorf("the connection is open: %v", err)
			}
		})
	}
}

func TestAccess(t *testing.T) {
	t.Parallel()
	_, dial, token := serveSecure(t, func(c *env.Config) {
		c.Authorizer = authorizer(func(subject string) error {
			if subject == "open" {
				return nil
			}
			return errors.New("it's not allowed")
		})
	})
	for _, first := range []string{"SUB a 1\r\n", "CONNECT {}\r\n", "CONNECT {\"auth_token\":\"wrong\"}\r\n"} {
		c := dial()
		c.say(first)
		c.expect("-ERR 'Authorization Violation'")
		if _, err := io.Copy(io.Discard, c.in); err != nil {
			t.Errorf("after %q the connection is open: %v", first, err)
		}
	}
	c := dial()
	c.say(`CONNECT {"verbose":false,"pass":"` + token + "\"}\r\nSUB a 1\r\nPUB a 0\r\n\r\nSUB open 2\r\nPUB open 2\r\nhi\r\n")
	c.expect(`-ERR 'Permissions Violation for Subscription to "a": its not allowed'`, `-ERR 'Permissions Violation for Publish to "a": its not allowed'`,
		"MSG open 2 2", "hi")
	c.say("SUB _INBOX.abcdefghijklmnopqrstuv.* 3\r\nPUB _INBOX.abcdefghijklmnopqrstuv.1 0\r\n\r\n")
	c.expect("MSG _INBOX.abcdefghijklmnopqrstuv.1 3 0", "")
}

// A client whose right is withdrawn loses its subscription, and stays connected.
func TestWithdrawnRight(t *testing.T) {
	t.Parallel()
	n, dial, token := serveSecure(t)
	rules := AddRules(t, n, Allow("holder", auth.RightRead, "a"))
	c := dial()
	c.say(`CONNECT {"verbose":false,"pass":"` + token + "\"}\r\nSUB a 1\r\nPING\r\n")
	c.expect("PONG")
	RemoveRules(t, n, rules)
	if got := c.line(); !strings.HasPrefix(got, `-ERR 'Permissions Violation for Subscription to "a": `) {
		t.Errorf("the server says %q", got)
	}
	c.say("PING\r\n")
	c.expect("PONG")
}

// A message that is larger than the buffer arrives whole, and its memory is given back.
func TestLargeMessages(t *testing.T) {
	t.Parallel()
	c := talk(t, serve(t))
	c.say("CONNECT {\"verbose\":false}\r\nSUB a 1\r\n")
	for _, size := range []int{protocol.MaxPayload, 0, 70000, 10} {
		c.say("PUB a " + string(protocol.AppendCount(nil, size)) + "\r\n" + strings.Repeat("x", size) + "\r\n")
		c.expect("MSG a 1 "+string(protocol.AppendCount(nil, size)), strings.Repeat("x", size))
	}
	c.say("PUB a " + string(protocol.AppendCount(nil, protocol.MaxPayload+1)) + "\r\n")
	c.expect("-ERR 'Maximum Payload Violation: the limit is 1047552 bytes, see the node setting nats.max-payload'")
}

// Messages that end a subscription by their number are the last, also when several come at once.
func TestUnsubscribeAfter(t *testing.T) {
	t.Parallel()
	c := talk(t, serve(t))
	c.say("CONNECT {\"verbose\":false}\r\nSUB a 1\r\nUNSUB 1 2\r\nPUB a 1\r\n1\r\nPUB a 1\r\n2\r\nPUB a 1\r\n3\r\nUNSUB 1\r\nPING\r\n")
	c.expect("MSG a 1 1", "1", "MSG a 1 1", "2", "PONG")
}

// pipe is an end of a net.Pipe as a socket.
type pipe struct{ net.Conn }

func (pipe) CloseWrite() error { return errors.ErrUnsupported }

// Empty lines need no memory, however many there are, and answers to a client that does not read them have the same limit as messages.
func TestEndlessInput(t *testing.T) {
	t.Parallel()
	n := serve(t)
	configure(n, func(c *env.Config) {
		c.OutboundMemory = 8 << 10
		c.InboundMemory = 0 // no operation may be larger than a buffer
	})
	client, socket := net.Pipe() // has no buffer that would have to fill first
	defer client.Close()
	_ = client.SetDeadline(time.Now().Add(Patience))
	go n.NATS.ServeClient(pipe{socket})
	c := &talker{t, client, bufio.NewReader(client)}
	c.line()
	c.say(strings.Repeat("\r\n", nats.LargeBuffer) + "PING\r\n")
	c.expect("PONG")
	for err := error(nil); err == nil; {
		_, err = io.WriteString(c, "PING\r\n")
	}
	awaitClosure(t, n, env.ClosedConsumer)
}

func TestPostponedCheckIsNoViolation(t *testing.T) {
	t.Parallel()
	later := &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, Message: "try again"}
	_, dial, token := serveSecure(t, func(c *env.Config) { c.Authorizer = authorizer(func(string) error { return later }) })
	c := dial()
	c.say(`CONNECT {"verbose":false,"pass":"` + token + "\"}\r\nSUB a 1\r\nPING\r\n")
	if got, _ := c.in.ReadString('\n'); got != "" {
		t.Errorf("got %q, want the end of the connection", got)
	}
}

func TestConnectionForgetsPurgedStreams(t *testing.T) {
	t.Parallel()
	if serve(t).NATS.LinkedAfterPublish(7) > 0 {
		t.Error("the connection remembers a stream that the catalog does not have")
	}
}

func TestStepOfTheWallClockIsNoSilence(t *testing.T) {
	t.Parallel()
	n := serve(t)
	c := talk(t, n)
	c.say("CONNECT {\"verbose\":false}\r\nPING\r\n")
	c.expect("PONG")
	n.NATS.LookAtAll(testenv.Stepped(t, time.Now(), 24*60*60))
	c.say("PING\r\n")
	c.expect("PONG")
}
