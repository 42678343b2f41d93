package nats

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/testenv"
	"github.com/tidewire/tidewire/proto/wire"
)

// fakeNode is a node without streams.
type fakeNode struct {
	Node     // the methods for streams are missing
	secure   bool
	most     int64 // bytes that may wait for a client
	tight    bool  // no operation may be larger than a buffer
	memory   int64 // limit of the node; 0: a GiB
	limits   Limits
	unsent   atomic.Int64
	unserved atomic.Int64
	closed   chan Cause
	rules    atomic.Int64 // counts changes
	cluster  *fakeCluster
	number   uint64 // in cluster
	may      func(action auth.Action, subjects []string) error
}

func (n *fakeNode) Publishers() *inside.Pool { return new(inside.Pool) }

func (n *fakeNode) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return memory.New(cmp.Or(n.memory, 1<<30)), new(roster.Roster), new(quota.Book), new(failures.Book)
}
func (n *fakeNode) Announced() (_, _, _ string) { return "", "", "" }
func (n *fakeNode) Outside(net.Addr) bool       { return false }
func (n *fakeNode) Limits() Limits              { return n.limits }
func (n *fakeNode) Version() uint64             { return uint64(n.rules.Load()) }
func (n *fakeNode) HeardVersion(uint64)         {}
func (n *fakeNode) CatchUp() error              { return nil }
func (n *fakeNode) MaxPayload() int             { return 0 }
func (n *fakeNode) Unsent(more int64) int64 {
	n.unsent.Add(more)
	return n.most
}
func (n *fakeNode) Unserved(more int64) bool { return n.unserved.Add(more) < 10<<20 && !n.tight }
func (n *fakeNode) Closed(c Cause)           { n.closed <- c }
func (n *fakeNode) Secure() bool             { return n.secure }
func (n *fakeNode) Identify(_ context.Context, id *auth.Identity, token string) error {
	if token == "unchecked" {
		return errLater
	}
	if token != "right" {
		return errors.New("unknown")
	}
	id.Name = "holder"
	return nil
}
func (n *fakeNode) Rights(auth.Identity) Rights {
	return func(action auth.Action, _ string, subjects ...string) error {
		if n.may != nil {
			return n.may(action, subjects)
		}
		return nil
	}
}

func (n *fakeNode) Valid(id *auth.Identity) (any, error) {
	return n.rules.Load(), nil
}
func (n *fakeNode) Catalog() *catalog.State { return new(catalog.State) }

// patience bounds every wait. A test that reaches it has failed.
const patience = time.Minute

// serve starts a server for the test.
func serve(t *testing.T, n *fakeNode) *Server {
	t.Helper()
	if n.most == 0 {
		n.most = 1 << 20
	}
	if n.limits == (Limits{}) {
		n.limits = Limits{patience, patience, patience, patience, patience}
	}
	n.closed = make(chan Cause, 10)
	s := New(n, "test", zap.NewNop())
	t.Cleanup(func() {
		s.Close(t.Context())
		for _, b := range s.memory.Budgets() {
			if b.Used() != 0 {
				t.Errorf("the node still counts %d bytes in %s", b.Used(), b.Name())
			}
		}
		if left := n.unsent.Load(); left != 0 {
			t.Errorf("the node still counts %d unsent bytes", left)
		}
		if left := n.unserved.Load(); left != 0 {
			t.Errorf("the node still counts %d unserved bytes", left)
		}
	})
	return s
}

// talker is a client that says its lines itself.
type talker struct {
	t *testing.T
	net.Conn
	in *bufio.Reader
}

// talk connects to the server, and reads its first line.
func talk(t *testing.T, s *Server) *talker {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	socket, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	go s.Serve(socket, auth.Identity{}, nil)
	c := &talker{t, client, bufio.NewReader(client)}
	_ = c.SetDeadline(time.Now().Add(patience))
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
	n := &fakeNode{most: 256 << 10}
	s := serve(t, n)
	slow, other := talk(t, s), talk(t, s)
	slow.say("CONNECT {\"verbose\":false}\r\nSUB a 1\r\nPING\r\n")
	slow.expect("PONG")
	other.say("CONNECT {\"verbose\":false}\r\nSUB a.b 1\r\n")
	message := "PUB a 60000\r\n" + strings.Repeat("x", 60000) + "\r\n"
	for closed := false; !closed; {
		other.say(message + "PING\r\n")
		other.expect("PONG")
		select {
		case why := <-n.closed:
			closed = true
			if why != ClosedUnread {
				t.Errorf("the connection was closed because of %d", why)
			}
		default:
		}
	}
	rest, _ := io.ReadAll(slow.in)
	if strings.Contains(string(rest), "-ERR") {
		t.Error("the slow client got an error, after which clients do not connect again")
	}
	other.say("PUB a.b 2\r\nhi\r\n")
	other.expect("MSG a.b 1 2", "hi")
	s.Close(t.Context())
	if page, err := MonitorPage(t.Context(), s, auth.Identity{}, &url.URL{Path: "/varz"}, ""); !strings.Contains(string(page), `"slow_consumers":1,`) {
		t.Errorf("/varz has %s (%v)", page, err)
	}
}

func TestDeadlines(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		limits Limits
		say    string
		want   Cause
	}{
		{Limits{0, never, never, never, never}, "", ClosedHandshake},
		{Limits{never, 0, never, never, never}, "PING\r\n", ClosedIdle},
		{Limits{never, never, 0, never, never}, "PUB a 100\r\nhalf", ClosedFrame},
	} {
		n := &fakeNode{limits: c.limits}
		client := talk(t, serve(t, n))
		client.say(c.say)
		if got := <-n.closed; got != c.want {
			t.Errorf("%+v: closed because of %d, want %d", c.limits, got, c.want)
		}
		if _, err := io.Copy(io.Discard, client.in); err != nil {
			t.Errorf("%+v: the connection is open: %v", c.limits, err)
		}
	}
}

func TestAccess(t *testing.T) {
	n := &fakeNode{secure: true, may: func(action auth.Action, subjects []string) error {
		if subjects[0] == "open" {
			return nil
		}
		return errors.New("it's not allowed")
	}}
	s := serve(t, n)
	for _, first := range []string{"SUB a 1\r\n", "CONNECT {}\r\n", "CONNECT {\"auth_token\":\"wrong\"}\r\n"} {
		c := talk(t, s)
		c.say(first)
		c.expect("-ERR 'Authorization Violation'")
		if _, err := io.Copy(io.Discard, c.in); err != nil {
			t.Errorf("after %q the connection is open: %v", first, err)
		}
	}
	c := talk(t, s)
	c.say("CONNECT {\"verbose\":false,\"pass\":\"right\"}\r\nSUB a 1\r\nPUB a 0\r\n\r\nSUB open 2\r\nPUB open 2\r\nhi\r\n")
	c.expect(`-ERR 'Permissions Violation for Subscription to "a": its not allowed'`, `-ERR 'Permissions Violation for Publish to "a": its not allowed'`,
		"MSG open 2 2", "hi")
	c.say("SUB _INBOX.abcdefghijklmnopqrstuv.* 3\r\nPUB _INBOX.abcdefghijklmnopqrstuv.1 0\r\n\r\n")
	c.expect("MSG _INBOX.abcdefghijklmnopqrstuv.1 3 0", "")
}

// A client whose right is withdrawn loses its subscription, and stays connected.
func TestWithdrawnRight(t *testing.T) {
	var withdrawn atomic.Bool
	n := &fakeNode{secure: true, may: func(auth.Action, []string) error {
		if withdrawn.Load() {
			return errors.New("not any more")
		}
		return nil
	}}
	n.rules.Store(1)
	c := talk(t, serve(t, n))
	c.say("CONNECT {\"verbose\":false,\"pass\":\"right\"}\r\nSUB a 1\r\nPING\r\n")
	c.expect("PONG")
	withdrawn.Store(true)
	n.rules.Store(2)
	c.expect(`-ERR 'Permissions Violation for Subscription to "a": not any more'`)
	c.say("PING\r\n")
	c.expect("PONG")
}

// A message that is larger than the buffer arrives whole, and its memory is given back.
func TestLargeMessages(t *testing.T) {
	n := &fakeNode{most: 8 << 20}
	c := talk(t, serve(t, n))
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
	c := talk(t, serve(t, new(fakeNode)))
	c.say("CONNECT {\"verbose\":false}\r\nSUB a 1\r\nUNSUB 1 2\r\nPUB a 1\r\n1\r\nPUB a 1\r\n2\r\nPUB a 1\r\n3\r\nUNSUB 1\r\nPING\r\n")
	c.expect("MSG a 1 1", "1", "MSG a 1 1", "2", "PONG")
}

// Empty lines need no memory, however many there are, and answers to a client that does not read them have the same limit as messages.
func TestEndlessInput(t *testing.T) {
	n := &fakeNode{most: 4 << 10, tight: true}
	s := serve(t, n)
	client, socket := net.Pipe() // has no buffer that would have to fill first
	defer client.Close()
	_ = client.SetDeadline(time.Now().Add(patience))
	go s.Serve(socket, auth.Identity{}, nil)
	c := &talker{t, client, bufio.NewReader(client)}
	c.line()
	c.say(strings.Repeat("\r\n", largeBuffer) + "PING\r\n")
	c.expect("PONG")
	for err := error(nil); err == nil; {
		_, err = io.WriteString(c, "PING\r\n")
	}
	select {
	case why := <-n.closed: // another goroutine tells the node, maybe after the socket is closed
		if why != ClosedUnread {
			t.Errorf("the connection was closed because of %d", why)
		}
	case <-time.After(patience):
		t.Error("the client was not disconnected for what it has left unread")
	}
}

var errLater = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, Message: "try again"}

func TestPostponedCheckIsNoViolation(t *testing.T) {
	s := serve(t, &fakeNode{secure: true, may: func(auth.Action, []string) error { return errLater }})
	for token, want := range map[string]string{"unchecked": "-ERR 'try again'\r\n", "right": ""} {
		c := talk(t, s)
		c.say(`CONNECT {"verbose":false,"pass":"` + token + "\"}\r\nSUB a 1\r\nPING\r\n")
		if got, _ := c.in.ReadString('\n'); got != want {
			t.Errorf("%s: got %q, want %q", token, got, want)
		}
	}
}

func TestConnectionForgetsPurgedStreams(t *testing.T) {
	c := newConn(serve(t, new(fakeNode)), nil, auth.Identity{})
	defer c.spare.Close()
	c.capturing.linked = map[uint64]bool{7: true}
	if c.target([]byte("a")); len(c.capturing.linked) > 0 {
		t.Error("the connection remembers a stream that the catalog does not have")
	}
}

func TestStepOfTheWallClockIsNoSilence(t *testing.T) {
	s := serve(t, &fakeNode{most: 256 << 10})
	c := talk(t, s)
	c.say("CONNECT {\"verbose\":false}\r\nPING\r\n")
	c.expect("PONG")
	s.all()[0].look(testenv.Stepped(t, time.Now(), 24*60*60), &Limits{Idle: time.Hour, Slow: time.Hour})
	c.say("PING\r\n")
	c.expect("PONG")
}
