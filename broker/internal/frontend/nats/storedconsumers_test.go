//go:build sim || faults

package nats_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// worker uses the consumers of the stream orders.
type worker struct{ *NatsClient }

type consumerInfo struct {
	NatsInfo
	Delivered struct {
		Consumer int `json:"consumer_seq"`
	}
	Paused bool
	Halted string `json:"tidewire_halted"`
}

func workerAt(t *testing.T, n *node.Node) worker {
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	return worker{c}
}

func (w worker) try(name, fields string) (info consumerInfo) {
	w.T.Helper()
	w.Ask("$JS.API.CONSUMER.CREATE.orders."+name, `{"config":{"ack_policy":"explicit","ack_wait":3600000000000,`+fields+`}}`, &info)
	return info
}

func (w worker) make(name, fields string) {
	w.T.Helper()
	if info := w.try(name, fields); info.Error.Number != 0 {
		w.T.Fatalf("%s: %+v", name, info.Error)
	}
}

// info repeats its request while the consumer moves.
func (w worker) info(name string) (info consumerInfo) {
	w.T.Helper()
	Eventually(w.T, "the consumer has a leader", func() bool {
		info = consumerInfo{}
		w.Ask("$JS.API.CONSUMER.INFO.orders."+name, "", &info)
		return info.Error.Number != 10008
	})
	return info
}

func (w worker) names() string {
	var list struct{ Consumers []string }
	w.Ask("$JS.API.CONSUMER.NAMES.orders", "", &list)
	return strings.Join(list.Consumers, " ")
}

// take fails unless the next message has these deliveries, sequence and number.
func (w worker) take(name, want string) (ack string) {
	w.T.Helper()
	w.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.%s %s 0\r\n\r\n", name, w.Inbox))
	if ack, _ = w.Message(); !strings.HasPrefix(ack, "$JS.ACK.orders."+name+"."+want+".") {
		w.T.Fatalf("got %s, want %s", ack, want)
	}
	return ack
}

// answer waits until the node has stored what it says.
func (w worker) answer(ack, word string) {
	w.T.Helper()
	w.Say(fmt.Sprintf("PUB %s %s %d\r\n%s\r\n", ack, w.Inbox, len(word), word))
	if _, text := w.Message(); text != "" {
		w.T.Fatalf("the answer to %s is %q", word, text)
	}
}

const forDay = `"inactive_threshold":86400000000000`

// Consumers without a durable name, delays, counts and pauses outlast their leader.
func TestNATSConsumersOutlastLeader(t *testing.T) {
	for _, count := range []int{1, 3} {
		t.Run(fmt.Sprint("nodes=", count), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			var nodes []*node.Node
			if count == 1 {
				nodes = append(nodes, StartNode(t, dir, ServeNATS))
			} else {
				nodes = StartCluster(t, count, ServeNATS)
			}
			st, leader := orders(t, nodes...)
			w := workerAt(t, leader)
			w.make("reader", forDay+`,"max_deliver":2`)
			w.make("ordered", forDay+`,"mem_storage":true`)
			w.make("brief", `"inactive_threshold":1000000,"pause_until":"2200-01-01T00:00:00Z"`) // does not expire while paused
			w.make("paused", forDay+`,"pause_until":"2200-01-01T00:00:00Z"`)
			w.answer(w.take("reader", "1.1.1"), `-NAK {"delay":3600000000000}`)
			w.answer(w.take("reader", "1.2.2"), "-NAK")
			last := w.take("reader", "2.2.3")
			w.answer(w.take("reader", "1.3.4"), "+ACK")
			w.make("brief", `"inactive_threshold":500000000`)

			StopNode(t, leader)
			if nodes = slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader }); count == 1 {
				nodes = append(nodes, StartNode(t, dir, ServeNATS))
			}
			leader = LeaderOf(t, nodes, st)
			w = workerAt(t, nodes[(slices.Index(nodes, leader)+1)%len(nodes)])
			if info := w.info("reader"); info.AckPending != 2 || info.Delivered.Consumer != 4 || info.Pending != 2 {
				t.Errorf("the consumer is %+v", info)
			}
			w.answer(last, "-NAK") // it has used up its deliveries
			w.take("reader", "1.4.5")
			if !w.info("paused").Paused {
				t.Error("the pause has ended")
			}
			Eventually(t, "only those are left that last", func() bool { return w.names() == "brief paused reader" })
			var account struct{ Consumers int }
			if w.Ask("$JS.API.INFO", "", &account); account.Consumers != 3 {
				t.Errorf("the account has %d consumers", account.Consumers)
			}
			states := consume.Of(ReplicaOn(t, leader, st)).States("orders.paused")
			if until := time.UnixMilli(states[0].PausedUntil); until.UTC().Year() != 2200 {
				t.Errorf("for operators, the pause lasts until %v", until)
			}
			a := Administer(t, leader)
			api := adminv1.NewConsumerAdminServiceClient(a.Conn)
			if _, err := api.ResumeConsumer(a.Ctx, &adminv1.ResumeConsumerRequest{Consumer: "orders.paused"}); err != nil || w.info("paused").Paused {
				t.Errorf("an operator has not resumed it: %v", err)
			}
			if _, err := api.PauseConsumer(a.Ctx, &adminv1.PauseConsumerRequest{Consumer: "orders.paused"}); err != nil || !w.info("paused").Paused {
				t.Errorf("an operator has not paused it: %v", err)
			}
		})
	}
}

// An operator moves and removes a consumer without a durable name. The catalog has nothing of it.
func TestNATSConsumerForOperator(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st, _ := orders(t, n)
	w, operator := workerAt(t, n), Administer(t, n)
	w.make("reader", forDay)
	if notes := n.Catalog.State().Stream("orders").Notes; len(notes) > 0 {
		t.Errorf("the stream has the notes %v", notes)
	}
	w.answer(w.take("reader", "1.1.1"), "+WPI")
	operator.SeekTo("orders.reader", 3)
	w.answer(w.take("reader", "1.4.2"), "+ACK")
	operator.SeekTo("orders.reader", 1)
	w.take("reader", "1.2.1")
	if _, err := n.Consumers.ChangeConsumer(t.Context(), api.ConsumerChange{Name: "orders.reader", Remove: true, Streams: []uint64{st.ID}}); err != nil {
		t.Fatal(err)
	}
	if info, names := w.info("reader"), w.names(); info.Error.Number != 10014 || names != "" {
		t.Errorf("the consumer is %+v, and the list has %q", info, names)
	}
}

// Stored data may have the settings of a consumer in the catalog. They move to the partition with the next update.
func TestNATSConsumerWithSettingsInCatalog(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st, _ := orders(t, n)
	w := workerAt(t, n)
	part := consume.Of(ReplicaOn(t, n, st))
	w.make("billing", `"durable_name":"billing",`+forDay)
	_, settings, _ := strings.Cut(part.Notes()["orders.billing"], " ")
	config := jsapi.DecodeStoredConsumer(settings).Config.QueueConfig()
	config.Expire = 0
	w.Ask("$JS.API.CONSUMER.DELETE.orders.billing", "", new(NatsInfo))
	if err := part.Command(func(c *consumers.Commands) { c.Configure("orders.billing", 1, &config) }); err != nil {
		t.Fatal(err)
	}
	note := streamnotes.NATSConsumers.Of("billing")
	if _, err := n.Engine.Note(t.Context(), "orders", note.Set(nil, settings)); err != nil {
		t.Fatal(err)
	}

	w.take("billing", "1.2.2")
	w.make("billing", `"durable_name":"billing","description":"moved"`)
	n.NATS.ConsumerChanged(st.ID, "orders.billing")
	if left := note.In(n.Catalog.State().Stream("orders").Notes); left != "" {
		t.Errorf("the catalog still has the note %s", left)
	}
	if info := w.info("billing"); info.Config.Description != "moved" || info.Pending != 3 || w.names() != "billing" {
		t.Errorf("after an update, the consumer is %+v", info)
	}
}

// A message stays pending until the stream that captures its advisory has stored that.
func TestNATSDeadLetterComesFirst(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, ServeNATS)
	orders(t, n)
	w := workerAt(t, n)
	w.Ask("$JS.API.STREAM.CREATE.dead", `{"name":"dead","subjects":["$JS.EVENT.ADVISORY.>"]}`, new(NatsInfo))
	w.make("billing", `"durable_name":"billing","max_deliver":1`)
	ack := w.take("billing", "1.1.1")
	FillDisk(t, n)
	w.answer(ack, "-NAK 1ms")
	w.answer(w.take("billing", "1.2.2"), "+ACK")
	if info := w.info("billing"); info.AckPending != 1 {
		t.Errorf("the consumer is %+v", info)
	}
	StopNode(t, n)
	w = workerAt(t, StartNode(t, dir, ServeNATS))
	Eventually(t, "the message is given up", func() bool { return w.info("billing").AckPending == 0 })
	var dead NatsInfo
	if w.Ask("$JS.API.STREAM.INFO.dead", "", &dead); dead.State.Messages != 1 {
		t.Errorf("the stream has %d advisories", dead.State.Messages)
	}
}

func TestNATSStoppingNodeEndsPulls(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	orders(t, n)
	w := workerAt(t, n)
	w.make("reader", `"deliver_policy":"new"`)
	w.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.reader %s 0\r\n\r\n", w.Inbox))
	w.info("reader")
	StopNode(t, n)
	if _, text := w.Message(); !strings.HasPrefix(text, "NATS/1.0 409 Server Shutdown\r\nNats-Pending-Messages: 1") {
		t.Errorf("got %q", text)
	}
}

// A push consumer delivers only while its maker has the rights, also after a restart. Another client can take it over.
func TestNATSPushHasMakersRights(t *testing.T) {
	t.Parallel()
	ca, dir, onlyCA := NewCA(t), t.TempDir(), t.TempDir()
	ca.Write(onlyCA, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	certs := ca.Node("n1")
	secure := func(c *env.Config) { c.Certs = certs }
	n := StartNode(t, dir, ServeNATS, secure)
	connect := func(certs, options string) worker {
		c := ConnectNATS(t, n, options, NatsTLS(t, certs))
		c.Expect("PONG")
		return worker{c}
	}
	root := connect(ca.Client("admin"), "")
	root.Ask("$JS.API.STREAM.CREATE.orders", `{"name":"orders","subjects":["orders.>"]}`, new(NatsInfo))
	AddRules(t, n, Allow("team", auth.RightRead, "orders.>"))
	publishing, token := AddRules(t, n, Allow("team", auth.RightPublish, "out")), AddToken(t, n, "team")
	const config = `"durable_name":"push","deliver_subject":"out"`
	connect(onlyCA, fmt.Sprintf(`,"auth_token":%q`, token.String())).make("push", config)

	listen := func() worker {
		w := connect(ca.Client("admin"), "")
		w.Say("SUB out 2\r\nPING\r\n")
		w.Expect("PONG")
		return w
	}
	halts := func(why, data string, delivered int) {
		t.Helper()
		Eventually(t, "the consumer says: "+why, func() bool { return strings.Contains(root.info("push").Halted, why) })
		root.Ask("orders.new", data, new(NatsInfo))
		root.info("push") // it looks for messages between the two requests
		if info := root.info("push"); info.Delivered.Consumer != delivered {
			t.Errorf("the consumer is %+v", info)
		}
		Eventually(t, "why tells of it", func() bool {
			return strings.Contains(Examined(t, n).Why(diagnose.Target{}).Proto().String(), "has lost a permission")
		})
	}
	gets := func(w worker, want string) {
		t.Helper()
		if _, text := w.Message(); text != want {
			t.Errorf("got %q, want %q", text, want)
		}
	}
	listener := listen()
	RemoveRules(t, n, publishing)
	halts(`may not publish "out"`, "first", 0)
	AddRules(t, n, Allow("team", auth.RightPublish, "out"))
	gets(listener, "first")

	kept, _ := consume.Of(ReplicaOn(t, n, n.Catalog.State().Stream("orders"))).Kept("orders.push")
	if secret := token.String(); strings.Contains(kept.Note, secret[len(secret)-12:]) {
		t.Errorf("the note has the token: %s", kept.Note)
	}
	if _, err := n.Catalog.RevokeToken(t.Context(), token.ID); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, dir, ServeNATS, secure)
	root, listener = connect(ca.Client("admin"), ""), listen()
	halts("was revoked", "second", 1)
	team := ca.Client("team")
	connect(team, "").make("push", config)
	gets(listener, "second")

	revoked, err := creds.Open(team, creds.Client)
	if err == nil {
		_, err = n.Catalog.Revoke(t.Context(), catalog.Revocation{Key: creds.KeyID(revoked.Leaf())}, "", false)
	}
	if err != nil {
		t.Fatal(err)
	}
	halts("certificate of team was revoked", "third", 2)
	connect(ca.Client("team"), "").make("push", config)
	gets(listener, "third")
}

// Rights on the subjects of a stream suffice for its NATS consumers, whichever subjects it has at present.
func TestNATSTeamManagesItsConsumer(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca, ServeNATS)
	m := NewMatrixOf(t, ca, n)
	var err error
	if m.Certs["team"], err = creds.Open(ca.Client("team"), creds.Client); err != nil {
		t.Fatal(err)
	}
	AddRules(t, n, Allow("team", auth.RightAdmin, "orders.>"), Allow("team", auth.RightAdmin, "more"))
	w := worker{ConnectNATS(t, n, "", NatsTLS(t, ca.Client("team")))}
	w.Expect("PONG")
	w.make("billing", `"durable_name":"billing"`)
	var info NatsInfo
	if w.Ask("$JS.API.STREAM.UPDATE.orders", `{"name":"orders","subjects":["orders.>","more"]}`, &info); info.Error.Number != 0 {
		t.Fatal(info.Error)
	}
	service := adminv1.NewConsumerServiceClient(m.Grpc("team"))
	got, err := service.GetConsumer(t.Context(), &adminv1.GetConsumerRequest{Consumer: "orders.billing"})
	if err != nil || !slices.Equal(got.Consumer.Filters, []string{"orders.>", "more"}) {
		t.Fatalf("%v, %v", got, err)
	}
	if _, err := service.DeleteConsumer(t.Context(), &adminv1.DeleteConsumerRequest{Consumer: "orders.billing"}); err != nil {
		t.Error(err)
	}
}

// The maker of a push consumer gets its answer before the first message.
func TestNATSPushBeginsAfterAnswer(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	orders(t, n)
	w := workerAt(t, n)
	if info := w.try("push", fmt.Sprintf(`"deliver_subject":%q`, w.Inbox)); info.Pending != 5 {
		t.Errorf("the consumer is %+v", info)
	}
	if _, text := w.Message(); text != "order 0" {
		t.Errorf("got %q", text)
	}
}

func TestNATSRepeatedAckAndCreateAppendNothing(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	orders(t, n)
	w := workerAt(t, n)
	w.make("billing", `"durable_name":"billing"`)
	ack := w.take("billing", "1.1.1")
	w.answer(ack, "+ACK")
	group := ReplicaOn(t, n, n.Catalog.State().Living()[0]).Raft.Group()
	before := group.Applied()
	w.make("billing", `"durable_name":"billing"`)
	if w.answer(ack, "+ACK"); group.Applied() != before {
		t.Errorf("the log has grown from entry %d to %d", before, group.Applied())
	}
}
