//go:build sim || faults

package access_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// brief is the lifetime of a token that expires during a test. In real time, a busy machine may take seconds for a step.
const brief = 10 * time.Second

// federation is a cluster that trusts an issuer. The group web may do everything with the stream orders.
type federation struct {
	*issuertest.Issuer
	t     *testing.T
	ca    *TestCA
	nodes []*node.Node
	admin string // directory of certificates
}

func federate(t *testing.T, nodes int, change ...func(*env.Config)) *federation {
	t.Parallel()
	f := &federation{Issuer: issuertest.New(t), t: t, ca: NewCA(t)}
	f.nodes = StartSecureCluster(t, f.ca, nodes, append(change, Trusts(f.Issuer), ServeNATS, func(c *env.Config) { c.KafkaEnabled = true })...)
	f.admin = f.ca.Client("admin")
	AddRules(t, f.nodes[0], Allow("corp:group:web", auth.RightAdmin, "orders.**"))
	CreateOn(t, f.nodes[0], catalog.StreamSpec{Name: "orders"})
	return f
}

// greet sends HELLO with a JWT, and returns the code of the refusal, or 0.
func (f *federation) greet(n *node.Node, token string) (*WireClient, wire.Code) {
	p, err := DialTLS(f.t, n, creds.Client, f.admin, creds.ProtocolClient)
	if err != nil {
		f.t.Fatal(err)
	}
	h := Hello()
	h.Features, h.Mechanism, h.Credentials = wire.FeatureRenew|wire.FeatureAbout, wire.MechanismJWT, []byte(token)
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	return p, p.Outcome()
}

func (f *federation) identify(n *node.Node, token string) (id auth.Identity) {
	if err := n.Guard.Bearer(f.t.Context(), &id, "Bearer "+token); err != nil {
		f.t.Fatal(err)
	}
	return id
}

func (f *federation) publish(value string) {
	c, err := client.Connect(f.t.Context(), f.nodes[0].Addr().String(), client.WithCertificates(f.admin))
	if err == nil {
		defer c.Close()
		_, err = c.Publish(Short(f.t), client.Message{Subject: "orders", Value: []byte(value)})
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *federation) nats(token string) *NatsClient {
	c := ConnectNATS(f.t, f.nodes[len(f.nodes)-1], fmt.Sprintf(`,"auth_token":%q`, token), NatsTLS(f.t, f.admin))
	c.Expect("PONG")
	return c
}

func (f *federation) kafka(token func() string, options ...kgo.Opt) *kgo.Client {
	dir, err := creds.Open(f.admin, creds.Client)
	if err != nil {
		f.t.Fatal(err)
	}
	secure := dir.ClientConfig("127.0.0.1", "")
	secure.NextProtos, secure.GetClientCertificate = nil, nil
	k, err := kgo.NewClient(append(options, kgo.SeedBrokers(f.nodes[0].Addr().String()), kgo.Dialer((&tls.Dialer{Config: secure}).DialContext),
		kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) { return oauth.Auth{Token: token()}, nil })))...)
	if err != nil {
		f.t.Fatal(err)
	}
	return k
}

func TestNativeRenewal(t *testing.T) {
	f := federate(t, 1)
	renew := func(p *WireClient, token string) wire.Code {
		return p.Ask(&wire.Auth{Mechanism: wire.MechanismJWT, Data: []byte(token)})
	}
	p, _ := f.greet(f.nodes[0], f.Token("ann", brief, "web"))
	if code := renew(p, f.Sign(issuertest.Claims{"aud": "billing"})); code != wire.CodeAuth {
		t.Errorf("a token for another audience gets %v", code)
	}
	next := f.Token("ann", 2*brief, "web")
	if code := renew(p, next); code != 0 {
		t.Fatalf("the renewal gets %v", code)
	}
	said, _ := creds.ParseJWT(next)
	<-time.After(time.Until(said.Expires) - brief/2)
	Alive(t, p)
	if e := p.RecvError(wire.CodeAuth); e.Detail != wire.DetailTokenExpired || time.Now().Before(said.Expires) {
		t.Errorf("the connection ends with %+v", e)
	}

	for _, other := range []string{f.Token("bob", time.Hour, "web"), f.Token("ann", time.Hour)} {
		p, _ := f.greet(f.nodes[0], f.Token("ann", time.Hour, "web"))
		p.Send((&wire.Auth{Mechanism: wire.MechanismJWT, Data: []byte(other)}).AppendTo(nil, p.Next()))
		if e := p.RecvError(wire.CodeAuth); e.Detail != wire.DetailIdentityChanged || !e.Retriable() {
			t.Errorf("another identity gets %+v", e)
		}
		p.RecvEnd()
	}
}

// The job takes longer than the first token lasts.
func TestGRPCWorkerRenews(t *testing.T) {
	f := federate(t, 3)
	f.publish("job")
	dir, err := creds.Open(f.admin, creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(f.nodes[1].Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(dir.ClientConfig("127.0.0.1", "h2"))))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	call, err := logv1.NewLogServiceClient(conn).ConsumeStream(
		metadata.AppendToOutgoingContext(Short(t), "authorization", "Bearer "+f.Token("ann", brief, "web")))
	if err != nil {
		t.Fatal(err)
	}
	ask := func(r *logv1.ConsumeStreamRequest, want string) *logv1.Record {
		_ = call.Send(r) // Recv has the error
		got, err := call.Recv()
		if err != nil || len(got.Records) != 1 || string(got.Records[0].Value) != want {
			t.Fatalf("got %v, %v; want %q", got, err, want)
		}
		return got.Records[0]
	}
	job := ask(&logv1.ConsumeStreamRequest{Filter: "orders", Queue: "work"}, "job")
	_ = call.Send(&logv1.ConsumeStreamRequest{Token: f.Token("ann", 2*brief, "web")})
	<-time.After(brief + time.Second)
	f.publish("next")
	ask(&logv1.ConsumeStreamRequest{Answers: []*logv1.Answer{{Delivery: job.Delivery, Outcome: &logv1.Answer_Done{Done: true}}}}, "next")
	_, err = call.Recv()
	counted := slices.ContainsFunc(f.nodes[1].Failures.Recent(), func(one diagnose.Failure) bool { return one.Kind == diagnose.Refused })
	if errorinfo.Decode(err).About.Detail != wire.DetailTokenEnded || counted {
		t.Errorf("the call ends with %v, and the node counts %+v", err, f.nodes[1].Failures.Recent())
	}
}

// A Fetch waits for longer than a token lasts, so it meets the expiry.
func TestKafkaGroupOutlastsItsTokens(t *testing.T) {
	f := federate(t, 3)
	var tokens, assigned atomic.Int32
	k := f.kafka(func() string {
		tokens.Add(1)
		return f.Token("ann", brief, append(issuertest.Groups(199), "web")...)
	}, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.FetchMaxWait(2*brief),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned.Add(1) }))
	defer k.Close()
	for i := range 3 {
		<-time.After(time.Duration(min(i, 1)) * (brief + time.Second))
		if err := k.ProduceSync(Short(t), &kgo.Record{Topic: "orders", Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if got := k.PollFetches(Short(t)); got.Err() != nil || got.NumRecords() != 1 || string(got.Records()[0].Value) != fmt.Sprint(i) {
			t.Fatalf("poll %d gets %d records, %v", i, got.NumRecords(), got.Err())
		}
	}
	if assigned.Load() != 1 || tokens.Load() < 6 {
		t.Errorf("%d assignments, with %d tokens", assigned.Load(), tokens.Load())
	}
	for _, n := range f.nodes {
		for _, failure := range n.Failures.Recent() {
			t.Errorf("node %d has counted %+v", n.Identity.Node, failure)
		}
	}
}

// The catalog has no room for 200 groups beside a consumer.
func TestPushConsumerOutlastsItsToken(t *testing.T) {
	f := federate(t, 3)
	groups := append(issuertest.Groups(199), "web")
	AddRules(t, f.nodes[0], Allow("corp:group:web", auth.RightAdmin, "pushed"))
	Eventually(t, "the node has the ACL", func() bool { return f.nodes[2].Catalog.Confirm(t.Context()) == nil })
	maker, info := f.nats(f.Token("ann", brief, groups...)), new(struct{ Name string })
	maker.Ask("$JS.API.CONSUMER.CREATE.orders.push", `{"stream_name":"orders","config":{"durable_name":"push","deliver_subject":"pushed","ack_policy":"none"}}`, info)
	if info.Name != "push" {
		t.Fatal("there is no consumer")
	}
	maker.Expect("-ERR 'User Authentication Expired'")
	reader := f.nats(f.Token("bob", time.Hour, groups...))
	reader.Say("SUB pushed 2\r\n")
	f.publish("one")
	if _, got := reader.Message(); !strings.HasSuffix(got, "one") {
		t.Errorf("got %q", got)
	}
}

// No ACL names the group when the consumer is created.
func TestPushConsumerHaltsWithItsGroup(t *testing.T) {
	for _, others := range []int{0, 250} {
		t.Run(fmt.Sprint(others, " other groups"), func(t *testing.T) { haltsWithItsGroup(t, issuertest.Groups(others)) })
	}
}

func haltsWithItsGroup(t *testing.T, others []string) {
	f := federate(t, 1)
	AddRules(t, f.nodes[0], Allow("corp:group:web", auth.RightAdmin, "pushed"))
	f.nats(f.Token("ann", time.Hour, append(others, "web", "guests")...)).Ask("$JS.API.CONSUMER.CREATE.orders.push",
		`{"stream_name":"orders","config":{"durable_name":"push","deliver_subject":"pushed"}}`, new(struct{}))
	AddRules(t, f.nodes[0], auth.Rule{Effect: auth.Deny, Who: "corp:group:guests", Rights: []auth.Right{auth.RightRead}, Subject: "orders.secret"})
	other := f.nats(f.Token("bob", time.Hour, "web"))
	Eventually(t, "the consumer has halted", func() bool {
		var info struct {
			Halted string `json:"tidewire_halted"`
		}
		other.Ask("$JS.API.CONSUMER.INFO.orders.push", "", &info)
		return strings.Contains(info.Halted, "corp:ann may not read")
	})
}

func TestShutOutByRole(t *testing.T) {
	f := federate(t, 3)
	token := f.Token("ann", time.Hour, "web", "guests")
	p, _ := f.greet(f.nodes[2], token)
	added := AddRules(t, f.nodes[0], auth.Rule{Effect: auth.Member, Who: "corp:group:guests", Role: "blocked"},
		auth.Rule{Effect: auth.Deny, Who: "blocked", Rights: []auth.Right{auth.RightAdmin}, Subject: ">"})
	if e := p.RecvError(wire.CodeAuth); e.Detail != wire.DetailShutOut || !strings.Contains(e.Message, fmt.Sprint("acl rm ", added[1].ID)) {
		t.Errorf("the connection ends with %+v", e)
	}
	for token, want := range map[string]wire.Code{token: wire.CodeAuth, f.Token("bob", time.Hour, "web", "guests2"): 0} {
		if _, code := f.greet(f.nodes[2], token); code != want {
			t.Errorf("got %v, want %v", code, want)
		}
	}
	if _, err := f.nodes[0].Catalog.RemoveRules(t.Context(), []uint64{added[1].ID}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the user is back", func() bool { _, code := f.greet(f.nodes[2], token); return code == 0 })
}

func TestShutOutInOtherCase(t *testing.T) {
	f := federate(t, 3)
	for denied, token := range map[string]string{
		"corp:ann@example.org": f.Token("Ann@Example.org", time.Hour, "web"),
		"corp:group:LEAVERS":   f.Token("bob", time.Hour, "web", "Leavers"),
	} {
		p, _ := f.greet(f.nodes[2], token)
		AddRules(t, f.nodes[0], auth.Rule{Effect: auth.Deny, Who: denied, Rights: []auth.Right{auth.RightAdmin}, Subject: ">"})
		if e := p.RecvError(wire.CodeAuth); e.Detail != wire.DetailShutOut {
			t.Errorf("%s: the connection ends with %+v", denied, e)
		}
		if _, code := f.greet(f.nodes[2], token); code != wire.CodeAuth {
			t.Errorf("%s: a new connection gets %v", denied, code)
		}
	}
}

func TestIssuerNamesNobodyLocal(t *testing.T) {
	f := federate(t, 1)
	n := f.nodes[0]
	if n.Engine.As(f.identify(n, f.Token("admin", time.Hour, "admin", ",admin"))).Could(auth.Read, "", "orders") {
		t.Error("the user admin of the issuer has the permissions of admin")
	}
	foreign := f.ca.Client("x", func(c *x509.Certificate) { c.URIs = []*url.URL{{Scheme: "corp", Opaque: "group:web"}} })
	p, err := DialTLS(t, n, creds.Client, foreign, creds.ProtocolClient)
	if err != nil {
		t.Fatal(err)
	}
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	if e := p.RecvError(wire.CodeAuth); !strings.Contains(e.Message, "prefix of an issuer") {
		t.Error(e.Message)
	}
}

func TestLocalAdministratorStays(t *testing.T) {
	f := federate(t, 1)
	n := f.nodes[0]
	AddRules(t, n, Allow("corp:group:ops", auth.RightAdmin, ">"))
	by := catalog.ByIssuer("corp:ann,corp:group:ops")
	if _, err := n.Catalog.RemoveRules(t.Context(), []uint64{1}, by); !errors.Is(err, catalog.ErrLockout) {
		t.Errorf("removing the only local administrator: %v", err)
	}
	AddRules(t, n, Allow("emergency", auth.RightAdmin, ">"))
	if _, err := n.Catalog.RemoveRules(t.Context(), []uint64{1}, by); err != nil {
		t.Error(err)
	}
}

func TestQuotaOfAGroup(t *testing.T) {
	f := federate(t, 1)
	n := f.nodes[0]
	if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: "corp:group:web", Limits: auth.Amounts{auth.Connections: 2, auth.Streams: 1}}); err != nil {
		t.Fatal(err)
	}
	for i, want := range []wire.Code{0, 0, wire.CodeLimit} {
		if _, code := f.greet(n, f.Token(fmt.Sprint("user", i), time.Hour, "web")); code != want {
			t.Errorf("member %d gets %v, want %v", i, code, want)
		}
	}
	if _, code := f.greet(n, f.Token("other", time.Hour, "web2")); code != 0 {
		t.Errorf("a user of another group gets %v", code)
	}
	AddRules(t, n, Allow("corp:group:web", auth.RightCreate, "more.**"))
	_, err := n.Engine.As(f.identify(n, f.Token("ann", time.Hour, "web"))).CreateStream(t.Context(), catalog.StreamSpec{Name: "more"}, false)
	if !errors.Is(err, &wire.Error{Code: wire.CodeLimit}) {
		t.Errorf("a second stream gets %v", err)
	}
}

// No ACL names the user. Only one node has seen the user's groups, and another one may lead the stream.
func TestQuotaOfAUserCountsThroughGroups(t *testing.T) {
	f := federate(t, 3)
	f.publish(strings.Repeat("x", 5000))
	if err := f.nodes[0].Catalog.SetQuota(t.Context(), auth.Quota{Who: "corp:ann", Limits: auth.Amounts{auth.StoredBytes: 1000}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the node has the quota", func() bool { return len(f.nodes[2].Usage.Tabs()) == 1 })
	for _, groups := range [][]string{{"web"}, {"other"}} { // the second token lifts no limit
		f.nodes[2].Engine.As(f.identify(f.nodes[2], f.Token("ann", time.Hour, groups...))).Meter()
		<-time.After(time.Second)
		for _, n := range f.nodes {
			Eventually(t, groups, func() bool {
				tabs := n.Usage.Tabs()
				return len(tabs) == 1 && n.Usage.Report(tabs[0], time.Now()).Stored > 1000
			})
		}
	}
}

// All publishes have arrived before the expiry, and wait for the quota.
func TestThrottledNATSPublisherEndsWithItsToken(t *testing.T) {
	f := federate(t, 1)
	n := f.nodes[0]
	if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: "corp:ann", Limits: auth.Amounts{auth.PublishRecords: 2}}); err != nil {
		t.Fatal(err)
	}
	c := f.nats(f.Token("ann", brief, "web"))
	c.Say(strings.Repeat("PUB orders 1\r\nx\r\n", 100))
	c.Expect("-ERR 'User Authentication Expired'")
	if rest, _ := io.ReadAll(c.In); strings.Contains(string(rest), "Authentication Expired") {
		t.Error("the client gets the error twice, after which nats.go does not reconnect")
	}
	<-time.After(10 * time.Second)
	if got := ReplicaOn(t, n, n.Catalog.State().Stream("orders")).High(); got == 0 || got > 26 {
		t.Errorf("%d records are stored", got)
	}
}

// The owner of the offsets is away, and has its permissions only from a group.
func TestKafkaOffsetsOfAGroupMemberAreProtected(t *testing.T) {
	f := federate(t, 1)
	CreateOn(t, f.nodes[0], catalog.StreamSpec{Name: "pay"})
	AddRules(t, f.nodes[0], Allow("corp:group:pay", auth.RightRead, "pay.**"))
	f.publish("one")
	poll := func(token string, topics ...string) error {
		k := f.kafka(func() string { return token }, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(topics...))
		defer k.Close()
		return cmp.Or(k.PollFetches(Short(t)).Err(), k.CommitUncommittedOffsets(Short(t)))
	}
	if err := poll(f.Token("ann", time.Hour, "web"), "orders"); err != nil {
		t.Fatal(err)
	}
	f.publish("two")
	if err := poll(f.Token("bob", time.Hour, "web", "pay"), "orders", "pay"); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Errorf("a client that would lock the owner out gets %v", err)
	}
	if err := poll(f.Token("eve", time.Hour, "web"), "orders"); err != nil {
		t.Errorf("another member of the group gets %v", err)
	}
}
