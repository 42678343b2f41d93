//go:build sim

package manage_test

import (
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// elapse lets virtual time pass.
func elapse(d time.Duration) { <-time.After(d) }

// wantCounts compares all failures of a node, by their labels.
func wantCounts(t *testing.T, n *node.Node, want map[string]uint64) {
	t.Helper()
	elapse(time.Second)
	got := make(map[string]uint64)
	for l, count := range n.Failures.Totals() {
		got[strings.Join(strings.Fields(l.Kind+" "+l.Reason+" "+l.Consumer), " ")] += count
	}
	if !maps.Equal(got, want) {
		t.Errorf("counted %v, want %v", got, want)
	}
}

// wantFinding checks that the findings of a kind have the words. Without words, there must be none.
func wantFinding(t *testing.T, n *node.Node, kind string, words ...string) {
	t.Helper()
	all, text := Examined(t, n).Why(diagnose.Target{}).Findings, ""
	if n.Certs == nil { // the node's own snapshot lacks the errors of workers
		a := Administer(t, n)
		got, err := adminv1.NewFindingServiceClient(a.Conn).Examine(a.Ctx, new(adminv1.ExamineRequest))
		if err != nil {
			t.Fatal(err)
		}
		all = diagnose.FindingsOf(got.Report.Findings)
	}
	for _, f := range all {
		if f.Kind == kind {
			text += f.Text()
		}
	}
	if len(words) == 0 && text != "" {
		t.Errorf("found: %s", text)
	}
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("no %s with %q in %+v", kind, w, all)
		}
	}
}

func infoOf(st *catalog.Stream) wire.StreamInfo {
	return wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}
}

// dropsJobs holds the data format back, so that a queue without a dead-letter subject drops the jobs that fail.
func dropsJobs(c *env.Config) { c.MaxFormat = catalog.FloorFormat }

// failJobs publishes jobs. A worker of the queue mail fails on all three deliveries of each.
func failJobs(connect func() *WireClient, st *catalog.Stream, jobs uint64, dead string) {
	p := &ConsumerPeer{WireClient: connect()}
	corr := p.Consume(infoOf(st), 0, "mail", "w", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{st.Name + ".>"},
		MaxDeliveries: 3, Backoff: []time.Duration{time.Millisecond}, DeadLetter: dead})
	for offset := range jobs {
		connect().Fill(infoOf(st), 0, []Message{{Subject: st.Name + ".new", Key: "alice"}})
		for range 3 {
			p.Delivered(corr, 1)
			p.Send((&wire.Consumed{Stream: st.ID, Offset: offset, Count: 1, Outcome: wire.OutcomeRetry,
				Reason: "no address in " + st.Name}).AppendTo(nil, corr))
		}
		elapse(time.Second)
	}
}

func TestQueueFailuresAreCounted(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		dead, kind, finding string
		format              int
	}{
		{"", diagnose.Dropped, "consumer-dropping", catalog.FloorFormat},
		{"", diagnose.Dropped, "consumer-dropping", catalog.NewestFormat},
		{"dead", diagnose.DeadLettered, "consumer-dead-letters", catalog.NewestFormat},
	} {
		n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.MaxFormat = x.format })
		st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
		if x.dead != "" {
			CreateOn(t, n, catalog.StreamSpec{Name: "dead", Subjects: []string{"dead", "$JS.EVENT.ADVISORY.CONSUMER.>"}})
		}
		failJobs(func() *WireClient { return ConnectConsumer(t, n).WireClient }, st, 4, x.dead)

		c := ConnectNATS(t, n, "", nil)
		c.Expect("PONG")
		c.Ask("$JS.API.CONSUMER.CREATE.orders.js", `{"config":{"durable_name":"js","ack_policy":"explicit","max_deliver":3}}`, new(any))
		for verb := range strings.FieldsSeq("-NAK -NAK -NAK  +TERM  -NAK +ACK  +ACK") {
			c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.js %s 0\r\n\r\n", c.Inbox))
			reply, _ := c.Message()
			c.Say(fmt.Sprintf("PUB %s %d\r\n%s\r\n", reply, len(verb), verb))
			elapse(time.Second)
		}
		counts := map[string]uint64{"redelivered mail": 8, "redelivered orders.js": 3, x.kind + " orders.js": 2}
		verb := strings.ReplaceAll(x.kind, "_", "-")
		wantFinding(t, n, x.finding, "orders.js has "+verb+" 2 records")
		if x.dead == "" && x.format == catalog.NewestFormat { // only the NATS consumer drops jobs, as in JetStream
			wantFailedJobs(t, n, 4)
		} else {
			wantFailedJobs(t, n, 0)
			counts[x.kind+" mail"] = 4
			wantFinding(t, n, x.finding, "mail has "+verb+" 4 records", "no address in orders")
		}
		wantCounts(t, n, counts)
	}
}

// wantFailedJobs checks the sum of the metric tidewire_consumer_failed_jobs.
func wantFailedJobs(t *testing.T, n *node.Node, want float64) {
	t.Helper()
	families, err := n.Metrics.Gatherer().Gather()
	got := 0.0
	for _, family := range families {
		if family.GetName() != "tidewire_consumer_failed_jobs" {
			continue
		}
		for _, series := range family.Metric {
			got += series.Gauge.GetValue()
		}
	}
	if err != nil || got != want {
		t.Errorf("the metric counts %v failed jobs, want %v: %v", got, want, err)
	}
}

func TestErasureRemovesQuotedErrors(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), dropsJobs)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	failJobs(func() *WireClient { return ConnectConsumer(t, n).WireClient }, st, 1, "")
	wantFinding(t, n, "consumer-dropping", "no address")
	if _, err := n.Jobs.Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Key: []byte("alice")}); err != nil {
		t.Fatal(err)
	}
	Erased(t, st.ID, n)
	wantFinding(t, n, "consumer-dropping", "keeps no dead letters. Fix the worker.")
	if left := fmt.Sprint(n.Failures.Recent()); strings.Contains(left, "no address") {
		t.Error(left)
	}
}

// A member counts once for each partition that it has owned, so the sum does not depend on which nodes lead.
func TestNativeRebalancesAreCounted(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Partitions: 4})
	for range 3 {
		wantFinding(t, n, "consumer-rebalancing")
		p := ConnectConsumer(t, n)
		for partition := range uint32(4) {
			p.Consume(infoOf(st), partition, "billing", "pod-1", Positions("orders.>"))
		}
		elapse(5 * time.Second)
		_ = p.Conn.Close()
		elapse(diagnose.FailureStep)
	}
	wantCounts(t, n, map[string]uint64{"rebalanced member_lost billing": 3 * 4})
	wantFinding(t, n, "consumer-rebalancing", "Member pod-1 lost its connection")
	elapse(time.Minute)
	wantFinding(t, n, "consumer-rebalancing")
}

func TestKafkaRebalancesAreCounted(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.KafkaEnabled = true })
	CreateOn(t, n, catalog.StreamSpec{Name: "orders", Partitions: 4})
	connect := func(options ...kgo.Opt) *kgo.Client {
		c, err := kgo.NewClient(append(options, kgo.SeedBrokers(n.Addr().String()), kgo.ClientID("pod"))...)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	group := []kgo.Opt{kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders")}
	for _, member := range []*kgo.Client{connect(group...), connect(group...)} {
		elapse(20 * time.Second)
		member.Close()
	}
	c := connect()
	defer c.Close()
	for range 3 { // these members send no heartbeat
		wantFinding(t, n, "consumer-rebalancing")
		join := kmsg.JoinGroupRequest{Group: "billing", InstanceID: new("a"), SessionTimeoutMillis: 6000, RebalanceTimeoutMillis: 6000,
			ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range",
				Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}}
		if got, err := join.RequestWith(t.Context(), c); err != nil || got.ErrorCode != 0 {
			t.Fatal(got, err)
		}
		elapse(diagnose.FailureStep)
	}
	wantCounts(t, n, map[string]uint64{"rebalanced member_left billing": 1, "rebalanced last_member_left billing": 1, "rebalanced member_lost billing": 3})
	wantFinding(t, n, "consumer-rebalancing", "Member a at 127.0.0.1 lost", "session timeout of 6s", "never committed")
}

func TestRestartsAreCounted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	start := func(crashes, shutdowns uint64) {
		t.Helper()
		n = StartNode(t, dir)
		if r := n.Disk.Restarts; r.Crashes != crashes || r.Shutdowns != shutdowns {
			t.Errorf("%+v, want %d crashes and %d shutdowns", r, crashes, shutdowns)
		}
	}
	for i := range uint64(3) {
		wantFinding(t, n, "node-restarting")
		n.Abort()
		start(i+1, 0)
	}
	wantFinding(t, n, "node-restarting", "3 restarts", "3 after a crash")
	elapse(5 * time.Minute)
	wantFinding(t, n, "node-restarting")
	wantFinding(t, n, "node-crashed", "3 after a crash")
	for _, corrupt := range []string{"", `{"running":true,"cra`, "\x00\xff"} {
		StopNode(t, n)
		if err := os.WriteFile(filepath.Join(dir, "restarts"), []byte(corrupt), 0o600); err != nil {
			t.Fatal(err)
		}
		start(0, 0)
	}
	for i := range uint64(3) {
		StopNode(t, n)
		start(0, i+1)
	}
	wantFinding(t, n, "node-restarting")
	wantFinding(t, n, "node-crashed")
}

func TestExhaustedMemoryIsCounted(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	n.Memory.State.Add(n.Memory.State.Limit())
	for i := range 3 {
		elapse(diagnose.FailureStep)
		p := ConnectConsumer(t, n)
		q := wire.Consume{Stream: st.ID, Consumer: "mail", Member: fmt.Sprint(i), Credit: 1 << 20, MaxInFlight: 1,
			Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"orders.>"}}}
		for p.Ask(&q) == 0 { // each connection has a few free bytes
			q.Member += "x"
		}
	}
	wantCounts(t, n, map[string]uint64{"exhausted state": 3, "refused OVERLOADED": 3})
	n.Memory.State.Add(-n.Memory.State.Limit())
	wantFinding(t, n, "memory-exhausted", "state of node 1 had no room 3 times")
	wantFinding(t, n, "client-refused")
	elapse(time.Minute)
	wantFinding(t, n, "memory-exhausted")
}

// A node without its object storage cannot purge a tiered stream.
func TestFailingTaskIsFound(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, Tiers(t.TempDir()))
	st := TieredStream(t, n)
	Administer(t, n).Delete("orders")
	StopNode(t, n)
	n = StartNode(t, dir)
	if _, err := n.Catalog.PurgeStream(t.Context(), st.ID); err != nil {
		t.Fatal(err)
	}
	elapse(3 * time.Minute)
	wantFinding(t, n, "task-stuck", `"purge"`, "stream orders: deleting from object storage")
}

func TestWaitingErasureIsFound(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	Publish(t, LeaderOf(t, nodes, st), st, Message{Subject: "orders.new", Key: "alice"})
	StopNode(t, nodes[2])
	if begun, err := LeaderOf(t, nodes[:2], st).Jobs.Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Key: []byte("alice")}); len(begun) != 1 {
		t.Fatal(err)
	}
	elapse(50 * time.Second)
	wantFinding(t, nodes[0], "task-stuck")
	elapse(time.Minute)
	wantFinding(t, nodes[0], "task-stuck", `"erasure"`, "node 3 does not answer")
	nodes[2] = StartNode(t, nodes[2].Disk.Data.Dir, InCluster(nodes[0]))
	Erased(t, st.ID, nodes...)
	elapse(time.Minute)
	wantFinding(t, nodes[0], "task-stuck")
}

// Each client authenticates once, long before the warning is due.
func TestCredentialsOfOpenConnections(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca))
	_ = m.Greeted(NobodyKnown).Conn.Close()
	open := []*WireClient{m.Greeted(Reader), m.Greeted(Publisher)}
	for i := range 50 * 6 {
		if elapse(10 * time.Second); i == 40*6 {
			wantFinding(t, m.Node, "credential-expires")
		}
		for _, p := range open {
			Alive(t, p)
		}
	}
	wantFinding(t, m.Node, "credential-expires", "The token "+m.Token.ID+" of report expires in", "The certificate of shop expires in")
	if used := Examined(t, m.Node).Nodes[0].Credentials; len(used) != 2 {
		t.Errorf("in use: %+v", used)
	}
}

// Two teams have a queue with the same name.
func TestFailuresOfOtherTeamsAreHidden(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, dropsJobs))
	const bank Role = "bank"
	var err error
	m.Certs[bank], err = creds.Open(ca.Client("bank", func(c *x509.Certificate) { c.NotBefore = c.NotBefore.AddDate(0, 0, -1) }), creds.Client)
	if err == nil {
		err = m.Node.Catalog.SetQuota(t.Context(), auth.Quota{Who: "bank", Limits: auth.Amounts{auth.Consumers: 1}})
	}
	if err != nil {
		t.Fatal(err)
	}
	AddRules(t, m.Node, Allow(bank, auth.RightRead, "secret.>"), Allow(bank, auth.RightPublish, "secret.>"))
	secret := m.Node.Catalog.State().Stream("secret")
	failJobs(func() *WireClient { return m.Greeted(Administrator) }, m.Node.Catalog.State().Stream("orders"), 2, "")
	failJobs(func() *WireClient { return m.Greeted(bank) }, secret, 3, "")
	for range 3 {
		elapse(diagnose.FailureStep)
		m.Greeted(bank).Ask(&wire.Consume{Stream: secret.ID, Consumer: "more", Member: "m", Config: Positions("secret.>"), Credit: 1 << 20})
	}
	const ofBank = "secret|bank|client-refused|credential-expires|quota-reached|"
	for role, want := range map[Role]string{Administrator: ofBank + "dropped 5|", bank: ofBank + "dropped 3|",
		Reader: "dropped 2|address in orders|", Publisher: "", NobodyKnown: ""} {
		answer, got := m.Browse(role).Call("Examine", `{"withState": true}`, http.StatusOK), ""
		for word := range strings.SplitSeq(ofBank+"dropped 2|dropped 3|dropped 5|address in orders", "|") {
			if strings.Contains(answer, word) {
				got += word + "|"
			}
		}
		if got != want {
			t.Errorf("%s sees %s, want %s: %s", role, got, want, answer)
		}
	}
}

func TestLagCountsTieredBytes(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), Tiers(t.TempDir()))
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Tiering: &catalog.Tiering{After: 1000}})
	PublishMany(t, n, 0, 1000)
	PutConsumer(t, n, st.ID, "billing", Positions("orders.>"))
	Eventually(t, "all records are tiered", func() bool { return TierOf(t, n, st).Raft.Log().Bounds().Start == 1000 })
	if lag := Examined(t, n).Consumers[0].Lag; lag.Records != 1000 || lag.Bytes < 200_000 || lag.Bytes > 250_000 {
		t.Errorf("1000 records of 204 bytes are a lag of %v", lag)
	}
}
