package nodetest

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// NatsClient speaks the NATS protocol line by line, without a client library. It has its own inbox.
type NatsClient struct {
	T testing.TB
	net.Conn
	In    *bufio.Reader
	Inbox string
}

// ServeNATS makes a node serve NATS clients on a free port.
func ServeNATS(c *env.Config) { c.NATSAddress = "127.0.0.1:0" }

// ConnectNATS connects a client. secure makes the TLS handshake; nil: there is none.
func ConnectNATS(t testing.TB, n *node.Node, options string, secure func(net.Conn) net.Conn) *NatsClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.NATS.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	setDeadline(t, conn, Patience)
	c := &NatsClient{T: t, Conn: conn, In: bufio.NewReader(conn), Inbox: "_INBOX." + rand.Text()}
	if line := c.Line(); !strings.HasPrefix(line, "INFO {") ||
		strings.Contains(line, `"tls_required":true`) != (secure != nil) ||
		strings.Contains(line, `"auth_required":true`) != (secure != nil) {
		t.Fatalf("the server begins with %s", line)
	}
	if secure != nil {
		c.Conn = secure(conn)
		c.In = bufio.NewReader(c.Conn)
	}
	c.Say(fmt.Sprintf("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true%s}\r\nSUB %s 1\r\nPING\r\n",
		options, c.Inbox))
	return c
}

// Say sends raw protocol text.
func (c *NatsClient) Say(s string) {
	c.T.Helper()
	setDeadline(c.T, c, Patience)
	if _, err := io.WriteString(c, s); err != nil {
		c.T.Fatal(err)
	}
}

// Line reads the next line, without its line end.
func (c *NatsClient) Line() string {
	c.T.Helper()
	setDeadline(c.T, c, Patience)
	line, err := c.In.ReadString('\n')
	if err != nil {
		c.T.Fatalf("reading: %v", err)
	}
	return strings.TrimRight(line, "\r\n")
}

// Expect fails the test unless the next line is want.
func (c *NatsClient) Expect(want string) {
	c.T.Helper()
	if got := c.Line(); got != want {
		c.T.Fatalf("the server says %q, want %q", got, want)
	}
}

// Message reads a message, and returns the subject or the reply subject that comes last in its line, with its headers
// and data.
func (c *NatsClient) Message() (reply, text string) {
	c.T.Helper()
	line := c.Line()
	for line == "PING" {
		c.Say("PONG\r\n")
		line = c.Line()
	}
	f := strings.Fields(line)
	if len(f) < 4 || f[0] != "MSG" && f[0] != "HMSG" {
		c.T.Fatalf("%q is no message", f)
	}
	var size int
	_, _ = fmt.Sscan(f[len(f)-1], &size)
	b := make([]byte, size+2)
	if _, err := io.ReadFull(c.In, b); err != nil {
		c.T.Fatal(err)
	}
	return f[3], string(b[:size])
}

// Ask sends a request, and decodes the answer.
func (c *NatsClient) Ask(subject, body string, into any) {
	c.T.Helper()
	c.Say(fmt.Sprintf("PUB %s %s %d\r\n%s\r\n", subject, c.Inbox, len(body), body))
	_, text := c.Message()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		c.T.Fatalf("%s: %v in %s", subject, err, text)
	}
}

// NatsError is the error in a response of the JetStream API.
type NatsError struct {
	Error struct {
		Code        int
		Number      int `json:"err_code"`
		Description string
	}
}

// NatsInfo has the fields of a stream's or a consumer's info that tests check.
type NatsInfo struct {
	NatsError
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

// NatsTLS returns a function that makes the TLS handshake with a directory of certificates.
func NatsTLS(t *testing.T, certs string) func(net.Conn) net.Conn {
	return func(c net.Conn) net.Conn {
		dir, err := creds.Open(certs, creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		config := dir.ClientConfig("127.0.0.1", creds.ProtocolClient)
		config.NextProtos = nil // clients of NATS name none
		return tls.Client(c, config)
	}
}

// Violation reads the error for a missing right.
func (c *NatsClient) Violation(what string) {
	c.T.Helper()
	if line := c.Line(); !strings.HasPrefix(line, "-ERR 'Permissions Violation for "+what) {
		c.T.Fatalf("the server says %q, want a violation for %s", line, what)
	}
}
