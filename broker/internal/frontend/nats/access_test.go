package nats_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// In a secure cluster, clients prove who they are. The rules hold for messages and for streams, whichever node has the subscriber or the leader.
func TestNATSSecureCluster(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	var nodes []*node.Node
	for i := range 2 {
		certs := ca.Node(fmt.Sprint("n", i+1))
		nodes = append(nodes, StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) {
			if c.Certs = certs; i > 0 {
				c.Join = nodes[0].Addr().String()
			}
		}))
	}
	onlyCA := t.TempDir()
	ca.Write(onlyCA, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	AddRules(t, nodes[0], Allow("shop", auth.RightPublish, "orders.>"), Allow("shop", auth.RightPublish, "news"))
	reading := AddRules(t, nodes[0], Allow("report", auth.RightRead, "orders.>"), Allow("report", auth.RightRead, "news"))
	token := AddToken(t, nodes[0], "report")
	for _, n := range nodes {
		Eventually(t, "the nodes have a route, and the rules", func() bool { return n.NATS.Routes() == 1 && len(n.Guard.Rules().Rules) == 5 })
	}
	as := func(n *node.Node, certs, options string) *NatsClient {
		c := ConnectNATS(t, n, options, NatsTLS(t, certs))
		c.Expect("PONG")
		return c
	}
	for _, options := range []string{"", `,"auth_token":"wrong"`} {
		ConnectNATS(t, nodes[1], options, NatsTLS(t, onlyCA)).Expect("-ERR 'Authorization Violation'")
	}
	var info NatsInfo
	if as(nodes[0], ca.Client("admin"), "").Ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders.>"],"num_replicas":1}`, &info); info.Error.Number != 0 {
		t.Fatalf("an administrator cannot create a stream: %+v", info)
	}
	var reports []*NatsClient
	for i, n := range nodes { // one of them leads the stream
		shop, report := as(n, ca.Client("shop"), ""), as(nodes[1-i], onlyCA, fmt.Sprintf(`,"auth_token":%q`, token.String()))
		reports = append(reports, report)
		shop.Say("SUB news 2\r\n")
		shop.Violation("Subscription")
		report.Say("PUB news 0\r\n\r\n")
		report.Violation("Publish")
		report.Say("SUB news 2\r\nUNSUB 2 1\r\nPING\r\n")
		report.Expect("PONG")
		shop.Say("PUB news 2\r\nhi\r\n")
		if _, text := report.Message(); text != "hi" {
			t.Errorf("the subscriber got %q", text)
		}

		name := fmt.Sprint("c", i)
		create := func(c *NatsClient, to string) int {
			var info NatsInfo
			c.Ask("$JS.API.CONSUMER.CREATE.orders."+name, fmt.Sprintf(`{"config":{"durable_name":%q,"deliver_subject":%q,"ack_policy":"explicit"}}`, name, to), &info)
			return info.Error.Number
		}
		if create(shop, shop.Inbox+".x") == 0 || create(report, "news") == 0 {
			t.Error("a client makes a consumer that reads or publishes what the client may not")
		}
		inbox := fmt.Sprint(report.Inbox, ".pushed")
		if number := create(report, inbox); number != 0 {
			t.Fatalf("the reader cannot make a consumer: %d", number)
		}
		report.Say("SUB " + inbox + " 3\r\n")
		var refusal NatsError
		if shop.Ask("$JS.API.CONSUMER.INFO.orders."+name, "", &refusal); refusal.Error.Number == 0 {
			t.Error("a client that may not read learns where a consumer delivers")
		}
		shop.Say("PUB $JS.ACK.orders." + name + ".1.1.1.1.0 " + shop.Inbox + " 0\r\n\r\n")
		for line := shop.Line(); line != "NATS/1.0 503"; line = shop.Line() { // the leader's own clients get a violation too
			if strings.HasPrefix(line, "MSG") {
				t.Fatal("a client that may not read acknowledges a record")
			}
		}
	}

	shop := as(nodes[0], ca.Client("shop"), "")
	shop.Say("PUB orders.new 5\r\nfirst\r\n")
	for _, report := range reports {
		if _, text := report.Message(); text != "first" {
			t.Errorf("the consumer got %q", text)
		}
	}
	RemoveRules(t, nodes[0], reading)
	for _, n := range nodes {
		Eventually(t, "the nodes have the rules", func() bool { return len(n.Guard.Rules().Rules) == 3 })
	}
	shop.Say("PUB orders.new 6\r\nsecond\r\nPING\r\n") // the consumers have lost the right with their maker
	shop.Expect("PONG")
	if _, err := nodes[0].Catalog.RevokeToken(t.Context(), token.ID); err != nil {
		t.Fatal(err)
	}
	for _, report := range reports {
		if rest, err := io.ReadAll(report.In); err != nil || !strings.HasPrefix(string(rest), "-ERR 'User Authentication Expired'") {
			t.Errorf("after the token was revoked, the server says %q, %v", rest, err)
		}
	}
}
