package access_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client that loses a right in mid-stream loses its subscription and its waiting fetch, keeps what it still may do, and cannot publish
// its next batch.
func TestWithdrawnRight(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	given := AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "orders.>"), Allow(NobodyKnown, auth.RightPublish, "orders.>"))
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "made.>"))
	p := m.Greeted(NobodyKnown)
	st := p.StreamOf("orders.new")
	corr, _ := p.Open(st, wire.Open{})
	lost, kept := p.Subscribe(wire.Subscribe{Filter: "orders.>"}), p.Subscribe(wire.Subscribe{Filter: "made.>"})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "orders.new", Key: "", Value: "before"})))
	for range 2 { // ACK and RECORDS, in any order
		if f, err := p.Read(); err != nil || f.Op != wire.OpAck && f.Op != wire.OpRecords {
			t.Fatal(f.Op, err)
		}
	}
	waiting := p.Next()
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, waiting))
	p.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.Recv(wire.OpPong) // the fetch waits

	RemoveRules(t, m.Node, given)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 1, Message{Subject: "orders.new", Key: "", Value: "after"}))) // the same subject, which was allowed
	if e := p.RecvError(wire.CodeDenied); e.Bits&wire.ErrorOneBatch == 0 {
		t.Errorf("the batch: %+v", e)
	}
	ended := map[uint32]bool{}
	for len(ended) < 2 {
		f := p.Recv(wire.OpError)
		var e wire.Error
		if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeDenied || e.Bits&wire.ErrorEndsCorr == 0 {
			t.Fatalf("on %d: %v", f.Corr, &e)
		}
		ended[f.Corr] = true
	}
	if !ended[lost] || !ended[waiting] || ended[kept] {
		t.Errorf("ended %v, want %d and %d", ended, lost, waiting)
	}
	m.Create("made", "made.x")
	admin := m.Greeted(Administrator)
	corr, _ = admin.Open(admin.StreamOf("made.x"), wire.Open{})
	admin.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "made.x", Key: "", Value: "v"})))
	if got := p.Receive(kept, 1); got[0].Value != "v" {
		t.Errorf("%+v", got)
	}
}

// A revoked token ends the connection, calls that go on, and new connections.
func TestRevokedToken(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	p := m.Greeted(Reader)
	conn := m.Grpc(Reader)
	watch, err := healthpb.NewHealthClient(conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Node.Catalog.RevokeToken(t.Context(), m.Token.ID); err != nil {
		t.Fatal(err)
	}
	if e := p.RecvError(wire.CodeAuth); e.Bits&wire.ErrorEndsConnection == 0 || !strings.Contains(e.Message, "revoked") {
		t.Errorf("%+v", e)
	}
	p.RecvEnd()
	if _, err := watch.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("the call that went on: %v", err)
	}
	if _, err := adminv1.NewNodeServiceClient(conn).GetNode(t.Context(), &adminv1.GetNodeRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a new call: %v", err)
	}
	if _, code := m.Greet(Reader); code != wire.CodeAuth {
		t.Errorf("a new connection: %v", code)
	}
}

// Each subject of a mixed batch needs the right. One that is refused refuses the batch.
func TestMixedBatchNeedsEachRight(t *testing.T) {
	m := NewMatrix(t)
	AddRules(t, m.Node, auth.Rule{Effect: auth.Deny, Who: string(Publisher), Rights: []auth.Right{auth.RightPublish}, Subject: "orders.*.paid"})
	p := m.Greeted(Publisher)
	corr, _ := p.Open(p.StreamOf("orders.1"), wire.Open{})
	good := []Message{{Subject: "orders.1", Key: "", Value: "v"}, {Subject: "orders.2.sent", Key: "", Value: "v"}, {Subject: "orders.3", Key: "", Value: "v"}}
	for _, zstd := range []bool{false, true} {
		bad := append(slices.Clone(good), Message{Subject: "orders.2.paid", Key: "", Value: "v"}, Message{Subject: "orders.1", Key: "", Value: "v"})
		p.Send(wire.AppendPublish(nil, corr, Encode(t, 0, zstd, bad...)))
		if e := p.RecvError(wire.CodeDenied); !strings.Contains(e.Message, "orders.2.paid") || e.Bits&wire.ErrorOneBatch == 0 {
			t.Errorf("%+v", e)
		}
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, good...)))
	p.Acks(corr, 0, 3)
}

// A client sees only streams in which it has a right, and errors do not name others.
func TestHiddenStreams(t *testing.T) {
	m := NewMatrix(t)
	names := func(p *WireClient) (names []string) {
		p.Send((&wire.Metadata{Select: wire.SelectAll}).AppendTo(nil, p.Next()))
		for _, st := range p.Topology().Streams {
			names = append(names, st.Name)
		}
		slices.Sort(names)
		return names
	}
	secret := m.Node.Catalog.State().Stream("secret").ID
	m.Greeted(Administrator).Fill(m.Node.Replicas.Describe(m.Node.Catalog.State().Streams[secret], nil), 0, Values("secret.a", 100, "%0100d")) // so it is the largest stream
	for r, want := range map[Role][]string{Administrator: {"orders", "secret"}, Publisher: {"orders"}, Reader: {"orders"}, NobodyKnown: nil} {
		p := m.Greeted(r)
		if got := names(p); !slices.Equal(got, want) {
			t.Errorf("METADATA of %s: %v", r, got)
		}
		list, err := adminv1.NewStreamServiceClient(m.Grpc(r)).ListStreams(t.Context(), &adminv1.ListStreamsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, st := range list.Streams {
			got = append(got, st.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("ListStreams of %s: %v", r, got)
		}
		activity, err := adminv1.NewClusterServiceClient(m.Grpc(r)).GetActivity(t.Context(), &adminv1.GetActivityRequest{})
		if err != nil || len(activity.Streams) != len(want) || r != Administrator && strings.Contains(activity.String(), "secret") {
			t.Errorf("GetActivity of %s: %v, %v", r, activity, err)
		}
		if r == Administrator {
			continue
		}
		for _, partition := range []uint32{0, 99} {
			for _, ask := range []interface{ AppendTo([]byte, uint32) []byte }{
				&wire.Open{Stream: secret, Partition: partition},
				&wire.Fetch{Stream: secret, Partition: partition, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1},
			} {
				p.Send(ask.AppendTo(nil, p.Next()))
				if e := p.RecvError(wire.CodeDenied); strings.Contains(e.Message, "secret") {
					t.Errorf("%T by %s: %s", ask, r, e.Message)
				}
			}
		}
	}
}

// A fetch that waits ends before the stream captures subjects that the client may not read.
func TestFetchOfGrowingStream(t *testing.T) {
	m := NewMatrix(t)
	p := m.Greeted(Reader)
	st := m.Node.Catalog.State().Stream("orders")
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, p.Next()))
	p.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.Recv(wire.OpPong)
	if _, err := Operator(m.Node).UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Subjects: []string{"orders.>", "bills.>"}}, false); err != nil {
		t.Fatal(err)
	}
	p.RecvError(wire.CodeDenied)
}

// A node without certificates decides about a publish without allocating memory.
func TestOpenNodeDecidesWithoutAllocating(t *testing.T) {
	n := StartNode(t, t.TempDir())
	id, known := &auth.Identity{Method: "none"}, new(access.Answers)
	if allocs := testing.AllocsPerRun(100, func() {
		if err := n.Guard.Authorize(known, id, auth.Publish, "", "orders.new"); err != nil {
			t.Error(err)
		}
	}); allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

// The audit log has acts and refusals, with who, from where, what and the outcome, and no secrets.
func TestAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	ca := NewCA(t)
	n := StartSecure(t, ca, func(c *env.Config) { c.AuditLog = path })
	admin, guest := ConnectTLS(t, n, ca.Client("admin")), ConnectTLS(t, n, ca.Client("guest"))
	admin.Create(wire.CreateStream{Name: "orders", Partitions: 1})
	if code := guest.Ask(&wire.DeleteStream{Name: "orders"}); code != wire.CodeDenied {
		t.Fatal(code)
	}
	StopNode(t, n)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(b)) {
		var e access.AuditEntry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		if time.Since(e.Time) > time.Hour || !strings.HasPrefix(e.From, "127.0.0.1:") || e.Method != "certificate" || (e.Error == "") != (e.Outcome == access.AuditOK) {
			t.Errorf("%s", line)
		}
		got = append(got, fmt.Sprintf("%s %s %s %s", e.Who, e.Action, e.Resource, e.Outcome))
	}
	if want := []string{"admin create-stream orders ok", "guest delete-stream orders refused"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// Without a file, the lines go to the log, whatever its level and its sampling are. In a flood, each refusal has a line or is counted in one.
func TestAuditLeavesNothingOut(t *testing.T) {
	core, logged := observer.New(zap.ErrorLevel)
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Logger = zap.New(zapcore.NewSamplerWithOptions(core, time.Hour, 1, 0)) })
	const acts, refusals = 2 * access.AuditQueue, 20_000
	anonymous := access.Identified(new(auth.Identity))
	for i := range refusals {
		id := &auth.Identity{Name: fmt.Sprint("client", i%300)}
		n.Guard.Audit.Refused(id, auth.Publish, "orders", anonymous)
		if i < acts {
			n.Guard.Audit.Acted(id, "AddRule", "", "", nil)
		}
	}
	StopNode(t, n)
	counted, lines := int64(0), logged.FilterMessage("refused").All()
	for _, line := range lines {
		count, _ := line.ContextMap()["count"].(int64)
		counted += max(count, 1)
	}
	if got := logged.FilterMessage("ok").Len(); got != acts || counted != refusals || len(lines) > refusals/2 {
		t.Errorf("%d of %d acts, and %d of %d refusals in %d lines", got, acts, counted, refusals, len(lines))
	}
}

// onlyOrders allows everything in the stream orders, and knows who asks.
type onlyOrders struct{ t *testing.T }

func (o onlyOrders) Authorize(id *auth.Identity, action auth.Action, resource []byte) error {
	if id.Name != "guest" || id.Method != "certificate" {
		o.t.Errorf("asked about %+v", id)
	}
	if strings.HasPrefix(string(resource), "orders") {
		return nil
	}
	return &auth.DeniedError{Identity: id.String(), Action: action, Resource: string(resource)}
}

// The Authorizer of a program goes before the rules. It does not have to know that nodes are no clients.
func TestAuthorizerWithCertificates(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca, func(c *env.Config) { c.Authorizer = onlyOrders{t} })
	p := ConnectTLS(t, n, ca.Client("guest"))
	p.Create(wire.CreateStream{Name: "orders", Partitions: 1})
	corr, _ := p.Open(p.StreamOf("orders.new"), wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "orders.new", Key: "", Value: "v"})))
	p.Acks(corr, 0, 1)
	if code := p.Ask(&wire.CreateStream{Name: "other", Partitions: 1}); code != wire.CodeDenied {
		t.Errorf("another stream: %v", code)
	}
	as, err := DialTLS(t, n, creds.Node, ca.Node("n2"), creds.ProtocolClient)
	if err != nil {
		t.Fatal(err)
	}
	as.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	as.RecvError(wire.CodeAuth)
}

// A change of rules reaches all of a connection's subscriptions, however many there are.
func TestManySubscriptionsWithdrawn(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	given := AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "many.>"))
	p := m.Greeted(NobodyKnown)
	const count = 5000
	var asks []byte
	answered := 0
	for i := range count {
		asks = (&wire.Subscribe{Filter: fmt.Sprint("many.", i), Credit: 1}).AppendTo(asks, p.Next())
		if len(asks) > 10<<10 || i == count-1 { // fewer at once than a client may ask for
			p.Send(asks)
			asks = asks[:0]
			for ; answered <= i; answered++ {
				p.Recv(wire.OpOK)
			}
		}
	}
	RemoveRules(t, m.Node, given)
	for range count {
		p.RecvError(wire.CodeDenied)
	}
}
