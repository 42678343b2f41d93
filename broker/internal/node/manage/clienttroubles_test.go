//go:build sim

package manage_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

func TestDropsOutliveRestarts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, dropsJobs)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	elapse(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	seek := "consumer seek mail " + time.Now().UTC().Format(time.RFC3339)
	failJobs(func() *WireClient { return ConnectConsumer(t, n).WireClient }, st, 3, "")
	elapse(time.Second)
	file := filepath.Join(dir, "dropped")
	if text, err := os.ReadFile(file); !strings.Contains(string(text), `"total":3`) || strings.Contains(string(text), "no address") {
		t.Errorf("a running node must have stored the count, and no error of a worker: %s, %v", text, err)
	}
	for range 2 {
		StopNode(t, n)
		n = StartNode(t, dir, dropsJobs)
		wantFinding(t, n, "consumer-dropping", "dropped 3 records", seek)
	}
	n.Failures.Forget(func(*diagnose.Cause) bool { return true })
	for _, corrupt := range []string{`[{"kind":"dropped","consumer":"mail","tot`, "\x00\xff", ""} {
		StopNode(t, n)
		n = StartNode(t, dir, dropsJobs)
		wantFinding(t, n, "consumer-dropping")
		elapse(2 * time.Second)
		if err := os.WriteFile(file, []byte(corrupt), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// A new token removes the expired ones from the catalog.
func TestPrunedTokenIsStillExpired(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	token := AddToken(t, n, "shop")
	elapse(time.Hour - time.Minute)
	if err := n.Guard.Identify(new(auth.Identity), token.Credentials()); err != nil {
		t.Fatal(err)
	}
	elapse(2 * time.Minute)
	AddToken(t, n, "bank")
	elapse(time.Minute)
	var id auth.Identity
	if err := n.Guard.Identify(&id, token.Credentials()); id.Name != "" || !strings.Contains(fmt.Sprint(err), token.ID+" expired on") {
		t.Errorf("%+v, %v", id, err)
	}
	wantFinding(t, n, "credential-expires", token.ID+" of shop expired")
	token.Secret = strings.Repeat("A", len(token.Secret))
	if err := n.Guard.Identify(&id, token.Credentials()); !errors.Is(err, access.ErrToken) {
		t.Errorf("a wrong secret gets %v", err)
	}
	elapse(diagnose.FailureWindow + time.Minute)
	wantFinding(t, n, "credential-expires")
}

func TestCarelessNATSClient(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Connect(t, n).Fill(infoOf(st), 0, Values("orders.new", 5, "%d"))
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Ask("$JS.API.CONSUMER.CREATE.orders.js",
		`{"config":{"durable_name":"js","ack_policy":"explicit","max_ack_pending":2,"max_batch":10}}`, new(any))
	for range 45 {
		for _, header := range []string{"Nats-Msg-Id: same", "Nats-Expected-Last-Sequence: 1"} {
			head := "NATS/1.0\r\n" + header + "\r\n\r\n"
			c.Say(fmt.Sprintf("HPUB orders.new %s %d %[2]d\r\n%s\r\n", c.Inbox, len(head), head))
		}
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.js %s 0\r\n\r\n", c.Inbox))
		elapse(time.Second)
	}
	wantFinding(t, n, "stream-duplicates", "discarded 44 records", "Its publishers: nats client")
	wantFinding(t, n, "stream-conflicts", "refused 45 conditional publishes")
	wantFinding(t, n, "consumer-stuck", "max_ack_pending of 2 ")
	if p := Examined(t, n).Consumers[0].MostIdle; p.InFlight+p.Waiting != 2 {
		t.Errorf("two records are unacked: %v", p)
	}
	for range 3 {
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.js %s 2\r\n11\r\n", c.Inbox))
		elapse(diagnose.FailureStep)
	}
	wantFinding(t, n, "consumer-stuck", "Exceeded MaxRequestBatch")
	wantFinding(t, n, "stream-duplicates")
}

func TestShortConnectionsAreFound(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	for range 300 {
		_ = Connect(t, n).Conn.Close()
		elapse(100 * time.Millisecond)
	}
	wantFinding(t, n, "client-reconnects", "native client", "at 127.0.0.1 has opened and closed")
	wantCounts(t, n, map[string]uint64{})
	elapse(time.Minute)
	wantFinding(t, n, "client-reconnects")
}

func TestKafkaGroupWithoutOffsets(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.KafkaEnabled = true })
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	publish := func(seconds int) {
		for range seconds {
			Publish(t, n, st, Message{Subject: "orders.new"})
			elapse(time.Second)
		}
	}
	connect := func(options ...kgo.Opt) *kgo.Client {
		c, err := kgo.NewClient(append(options, kgo.SeedBrokers(n.Addr().String()))...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	// This member leads the group, and never sends the assignments.
	join := kmsg.JoinGroupRequest{Group: "audit", InstanceID: new("hung"), SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range",
			Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}}
	if got, err := join.RequestWith(t.Context(), connect()); err != nil || got.ErrorCode != 0 {
		t.Fatal(got, err)
	}
	member := connect(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	publish(40)
	wantFinding(t, n, "consumer-stuck", "audit is stuck: its rebalance has waited 40s for member hung at 127.0.0.1")
	if g := n.Engine.Groups.Facts(); g[0].Silent != "hung at 127.0.0.1" || g[1].Silent != "" {
		t.Errorf("only one member sends no heartbeats: %+v", g)
	}
	wantFinding(t, n, "consumer-uncommitted")
	publish(45)
	wantFinding(t, n, "consumer-stuck")
	wantFinding(t, n, "consumer-uncommitted", "group billing has members")
	if err := member.CommitRecords(t.Context(), member.PollFetches(t.Context()).Records()...); err != nil {
		t.Fatal(err)
	}
	wantFinding(t, n, "consumer-uncommitted")

	publish(20)
	for _, offset := range []int64{104, 0, 104, 0, 104, 0} {
		wantFinding(t, n, "consumer-rewinding")
		elapse(diagnose.FailureStep)
		if err := member.CommitRecords(t.Context(), &kgo.Record{Topic: "orders", Offset: offset}); err != nil {
			t.Fatal(err)
		}
	}
	wantFinding(t, n, "consumer-rewinding", "billing have moved back")
}

func TestRenamedSubjectIsFound(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	PutConsumer(t, n, st.ID, "billing", Positions("orders.new"))
	for _, x := range [][]string{{"orders.new"}, {"orders.v2.new", "billing reads orders.new", "the subject orders.v2.new"}, {"orders.new"}} {
		for range 60 {
			Publish(t, n, st, Message{Subject: x[0]})
			elapse(time.Second)
		}
		wantFinding(t, n, "stream-unmatched", x[1:]...)
	}
}

func TestFullStreamAndSlowSubscriber(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	c, slow := ConnectNATS(t, n, "", nil), ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders"],"discard":"new","max_msgs":2}`, new(any))
	slow.Say("SUB news 7\r\n")
	for range 50 {
		c.Say(fmt.Sprintf("PUB orders %s 0\r\n\r\nPUB news 100000\r\n%0100000d\r\n", c.Inbox, 0))
		elapse(time.Second)
	}
	wantFinding(t, n, "stream-full", "keeps 2 records in each partition", "refused 48 times")
	wantFinding(t, n, "client-reads-slowly", "at 127.0.0.1")
	wantFinding(t, n, "client-refused")
	elapse(time.Minute)
	wantFinding(t, n, "client-refused", "SLOW_READER")
	wantFinding(t, n, "stream-full")
}

func TestIdleSubscriberKeepsBeingClosed(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	for range 4 {
		wantFinding(t, n, "client-reconnects")
		c := ConnectNATS(t, n, "", nil)
		c.Expect("PONG")
		c.Say("SUB news 7\r\n")
		elapse(diagnose.FailureStep)
		_ = c.Conn.Close()
		elapse(time.Second)
	}
	wantFinding(t, n, "client-reconnects", "was idle when its connection closed")
}

func TestClientWithAnotherCA(t *testing.T) {
	t.Parallel()
	n := StartSecure(t, NewCA(t))
	for range 3 {
		if c, err := tls.Dial("tcp", n.Addr().String(), &tls.Config{RootCAs: x509.NewCertPool()}); err == nil {
			t.Fatal("the client trusts the node", c.Close())
		}
		elapse(diagnose.FailureStep)
	}
	wantFinding(t, n, "client-refused", "the client seems to reject the certificate of the node", "ca.crt")
}
