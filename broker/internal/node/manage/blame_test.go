//go:build sim

package manage_test

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// One node refuses the clients, and another one answers why.
func TestWhyBlamesOnlyWhatIsRefused(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS, func(c *env.Config) { c.KafkaEnabled, c.Dev = true, false })
	n := nodes[0]
	for name := range strings.FieldsSeq("pay stream Publish subject key keyed") {
		CreateOn(t, n, catalog.StreamSpec{Name: name, KeepLatest: 1})
	}
	nats, rpc := ConnectNATS(t, n, "", nil), LogClient(t, n)
	nats.Expect("PONG")
	nats.Ask("$JS.API.STREAM.CREATE.payments", `{"name":"payments","subjects":["ledger.>"],"max_msgs":1,"discard":"new"}`, new(any))
	kafka, err := kgo.NewClient(kgo.SeedBrokers(n.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	for range 5 {
		elapse(diagnose.FailureStep)
		nats.Ask("ledger.new", "x", new(any))
		nats.Say("PUB $JS.API.CONSUMER.MSG.NEXT.payments.gone _INBOX.unread 0\r\n\r\n")
		_, err := rpc.Produce(t.Context(), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "payroll.new"}})
		if _, _, told := Refusal(err); told["subject"] != "payroll.new" || told["transient"] != "false" {
			t.Fatal(told, err)
		}
		kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "keyed"}) // without a key
		_, _ = (&kmsg.JoinGroupRequest{Group: "billing", SessionTimeoutMillis: 1, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: new(kmsg.ConsumerMemberMetadata).AppendTo(nil)}}}).RequestWith(t.Context(), kafka)
	}
	s := Examined(t, nodes[1])
	for target, want := range map[string]string{
		"stream pay": "", "stream stream": "", "stream Publish": "", "stream subject": "", "stream key": "",
		"consumer bill": "", "consumer consumer": "", "consumer session": "", "consumer gone": "",
		"stream payments": "client-refused stream-full", "stream keyed": "client-refused", "subject payroll.*": "client-refused",
		"consumer billing": "client-refused", "consumer payments.gone": "client-refused",
	} {
		kind, name, _ := strings.Cut(target, " ")
		var got []string
		for _, f := range s.Why(diagnose.Target{Kind: kind, Name: name}).Findings.Serious() {
			if f.Kind == "client-refused" || f.Kind == "stream-full" {
				got = append(got, f.Kind)
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != want {
			t.Errorf("why %s: got %q, want %q", target, got, want)
		}
	}
}

// Clients of version 0.2 decide by these parts of messages, and later ones by the fields.
func TestTextsThatReleasesRead(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.Dev = false })
	st := CreateOn(t, n, catalog.StreamSpec{Name: "pay"})
	p, old := ReplicaOn(t, n, st), Connect(t, n)
	_, neverDue := wire.CheckDelay([]wire.Header{{Name: []byte(wire.DelayHeader), Value: []byte("5000")}}, time.Second)
	for _, tc := range []struct {
		err   error
		text  string
		about wire.About
	}{
		{n.Replicas.GoneError(p), `"pay": was deleted`, wire.About{Stream: "pay"}},
		{p.BeyondError(9, 5), `"pay" partition 0: offset 9 is above the high watermark`,
			wire.About{Stream: "pay", HasPartition: true, Detail: wire.DetailBeyondEnd}},
		{neverDue, ` before it is due: its delay is `, wire.About{Detail: wire.DetailNeverDue}},
		{consume.ErrNoLeader(st, 0), `no leader of`, wire.About{Stream: "pay", HasPartition: true, Detail: wire.DetailNoLeader}},
		{syscall.EMFILE, `limit of open files`, wire.About{Detail: wire.DetailOutOfFiles}},
	} {
		if told := env.ToWire(tc.err); !strings.Contains(told.Message, tc.text) || told.About != tc.about {
			t.Errorf("%#v lacks %q, or has other fields than %+v", told, tc.text, tc.about)
		}
	}
	if got := admin.ErrNoCertificates.Error(); got != "this node has no certificates, so it has none to revoke" {
		t.Error(got)
	}

	nats := ConnectNATS(t, n, "", nil)
	nats.Expect("PONG")
	nats.Ask("$JS.API.STREAM.CREATE.S", `{"name":"S","max_msgs":1,"discard":"new"}`, new(any))
	nats.Say("PUB $JS.API.CONSUMER.MSG.NEXT.S.c _INBOX.unread 0\r\n\r\nPUB a.b _INBOX.unread 0\r\n\r\n")
	nats.Ask("S", "x", new(any))
	nats.Ask("S", "x", new(any))
	elapse(time.Second)
	for _, text := range []string{"Publish to stream S: maximum messages exceeded", "Pull from consumer c of stream S: consumer not found",
		"no stream captures a.b, and nobody subscribes to it"} {
		if !slices.ContainsFunc(n.Failures.Recent(), func(f diagnose.Failure) bool { return f.Words == text }) {
			t.Errorf("no %q in %+v", text, n.Failures.Recent())
		}
	}

	old.Subscribe(wire.Subscribe{Filter: "pay.>", Start: wire.Start{From: wire.FromFirst}, Credit: 1 << 20})
	Administer(t, n).Delete("pay")
	if e := old.RecvError(wire.CodeUnknownStream); e.Bits&wire.ErrorHasAbout != 0 || !strings.Contains(e.Message, `"pay"`) {
		t.Errorf("a subscriber without the feature gets %#v", e)
	}
}
