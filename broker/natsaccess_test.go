package broker

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/creds"
)

// natsTLS returns a function that makes the TLS handshake with a directory of certificates.
func natsTLS(t *testing.T, certs string) func(net.Conn) net.Conn {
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

// violation reads the error for a missing right.
func (c *natsClient) violation(what string) {
	c.t.Helper()
	if line := c.line(); !strings.HasPrefix(line, "-ERR 'Permissions Violation for "+what) {
		c.t.Fatalf("the server says %q, want a violation for %s", line, what)
	}
}

// In a secure cluster, clients prove who they are. The rules hold for messages and for streams, whichever node has the subscriber or the leader.
func TestNATSSecureCluster(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	var nodes []*Node
	for i := range 2 {
		certs := ca.node(fmt.Sprint("n", i+1))
		nodes = append(nodes, startNode(t, t.TempDir(), serveNATS, func(c *Config) {
			if c.Certs = certs; i > 0 {
				c.Join = nodes[0].Addr().String()
			}
		}))
	}
	onlyCA := t.TempDir()
	ca.write(onlyCA, creds.CAFile, "CERTIFICATE", ca.cert.Raw)
	addRules(t, nodes[0], allow("shop", auth.RightPublish, "orders.>"), allow("shop", auth.RightPublish, "news"))
	reading := addRules(t, nodes[0], allow("report", auth.RightRead, "orders.>"), allow("report", auth.RightRead, "news"))
	token := addToken(t, nodes[0], "report")
	for _, n := range nodes {
		eventually(t, "the nodes have a route, and the rules", func() bool { return n.nats.server.Routes() == 1 && len(n.rules().Rules) == 5 })
	}
	as := func(n *Node, certs, options string) *natsClient {
		c := connectNATS(t, n, options, natsTLS(t, certs))
		c.expect("PONG")
		return c
	}
	for _, options := range []string{"", `,"auth_token":"wrong"`} {
		connectNATS(t, nodes[1], options, natsTLS(t, onlyCA)).expect("-ERR 'Authorization Violation'")
	}
	var info natsInfo
	if as(nodes[0], ca.client("admin"), "").ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders.>"],"num_replicas":1}`, &info); info.Error.Number != 0 {
		t.Fatalf("an administrator cannot create a stream: %+v", info)
	}
	var reports []*natsClient
	for i, n := range nodes { // one of them leads the stream
		shop, report := as(n, ca.client("shop"), ""), as(nodes[1-i], onlyCA, fmt.Sprintf(`,"auth_token":%q`, token.String()))
		reports = append(reports, report)
		shop.say("SUB news 2\r\n")
		shop.violation("Subscription")
		report.say("PUB news 0\r\n\r\n")
		report.violation("Publish")
		report.say("SUB news 2\r\nUNSUB 2 1\r\nPING\r\n")
		report.expect("PONG")
		shop.say("PUB news 2\r\nhi\r\n")
		if _, text := report.message(); text != "hi" {
			t.Errorf("the subscriber got %q", text)
		}

		name := fmt.Sprint("c", i)
		create := func(c *natsClient, to string) int {
			var info natsInfo
			c.ask("$JS.API.CONSUMER.CREATE.orders."+name, fmt.Sprintf(`{"config":{"durable_name":%q,"deliver_subject":%q,"ack_policy":"explicit"}}`, name, to), &info)
			return info.Error.Number
		}
		if create(shop, shop.inbox+".x") == 0 || create(report, "news") == 0 {
			t.Error("a client makes a consumer that reads or publishes what the client may not")
		}
		inbox := fmt.Sprint(report.inbox, ".pushed")
		if number := create(report, inbox); number != 0 {
			t.Fatalf("the reader cannot make a consumer: %d", number)
		}
		report.say("SUB " + inbox + " 3\r\n")
		var refusal natsError
		if shop.ask("$JS.API.CONSUMER.INFO.orders."+name, "", &refusal); refusal.Error.Number == 0 {
			t.Error("a client that may not read learns where a consumer delivers")
		}
		shop.say("PUB $JS.ACK.orders." + name + ".1.1.1.1.0 " + shop.inbox + " 0\r\n\r\n")
		for line := shop.line(); line != "NATS/1.0 503"; line = shop.line() { // the leader's own clients get a violation too
			if strings.HasPrefix(line, "MSG") {
				t.Fatal("a client that may not read acknowledges a record")
			}
		}
	}

	shop := as(nodes[0], ca.client("shop"), "")
	shop.say("PUB orders.new 5\r\nfirst\r\n")
	for _, report := range reports {
		if _, text := report.message(); text != "first" {
			t.Errorf("the consumer got %q", text)
		}
	}
	removeRules(t, nodes[0], reading)
	for _, n := range nodes {
		eventually(t, "the nodes have the rules", func() bool { return len(n.rules().Rules) == 3 })
	}
	shop.say("PUB orders.new 6\r\nsecond\r\n")
	for _, report := range reports {
		report.violation("Subscription")
	}
	if _, err := nodes[0].catalog.RevokeToken(t.Context(), token.ID); err != nil {
		t.Fatal(err)
	}
	for _, report := range reports {
		if rest, err := io.ReadAll(report.in); err != nil || !strings.HasPrefix(string(rest), "-ERR 'User Authentication Expired'") {
			t.Errorf("after the token was revoked, the server says %q, %v", rest, err)
		}
	}
}

// No request gives a client a message, or a part of one, that a rule denies it.
func TestNATSGetsObeyDenyRules(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	n := startSecure(t, ca, serveNATS)
	deny := allow("app", auth.RightRead, "cfg.password")
	deny.Effect = auth.Deny
	addRules(t, n, allow("app", auth.RightRead, "cfg.>"), allow("app", auth.RightPublish, "cfg.color"), deny)
	as := func(who string) *natsClient {
		c := connectNATS(t, n, "", natsTLS(t, ca.client(who)))
		c.expect("PONG")
		return c
	}
	send := func(c *natsClient, subject, header, body string) string {
		head := "NATS/1.0\r\n" + header + "\r\n\r\n"
		c.say(fmt.Sprintf("HPUB %s %s %d %d\r\n%s%s\r\n", subject, c.inbox, len(head), len(head)+len(body), head, body))
		_, text := c.message()
		return text
	}
	root, app := as("admin"), as("app")
	root.ask("$JS.API.STREAM.CREATE.cfg", `{"name":"cfg","subjects":["cfg.>"],"max_msgs_per_subject":1,"allow_direct":true}`, new(natsInfo))
	send(root, "cfg.color", "A: b", "blue")
	send(root, "cfg.password", "Nats-Msg-Id: swordfish", "swordfish")

	if got := send(app, "$JS.API.DIRECT.GET.cfg", "A: b", `{"last_by_subj":"cfg.color"}`); !strings.HasSuffix(got, "blue") {
		t.Errorf("the client may read the color, and gets %q", got)
	}
	for _, function := range []string{"DIRECT.GET", "STREAM.MSG.GET"} {
		for _, request := range []string{
			`{"last_by_subj":"cfg.password"}`, `{"last_by_subj":"cfg.*"}`, `{"last_by_subj":">"}`, `{"seq":2}`, `{"seq":2,"next_by_subj":"cfg.>"}`,
			`{"last_by_subj":"cfg.password","next_by_subj":"x"}`, `{"last_by_subj":"cfg.password","next_by_subj":".x"}`,
			`{"last_by_subj":"cfg.color","seq":2}`, `{"multi_last":["cfg.password"]}`, `{"multi_last":["cfg.color"],"seq":2}`,
			`{"seq":1,"next_by_subj":"cfg.color","batch":2}`,
		} {
			got := send(app, "$JS.API."+function+".cfg", "A: b", request)
			if strings.Contains(got, "swordfish") || strings.Contains(got, base64.StdEncoding.EncodeToString([]byte("swordfish"))) {
				t.Errorf("%s %s gives %q", function, request, got)
			}
		}
	}
	for c, learns := range map[*natsClient]bool{app: false, root: true} {
		got := send(c, "cfg.color", "Nats-Expected-Last-Msg-Id: guess", "red")
		if !strings.Contains(got, "10070") || strings.Contains(got, "swordfish") != learns {
			t.Errorf("the refusal is %s; it should have the id of the last message: %v", got, learns)
		}
	}
}
