package broker

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// greeted is a client of the role after WELCOME.
func (m *matrix) greeted(r role) *peer {
	m.t.Helper()
	p, code := m.greet(r)
	if code != 0 {
		m.t.Fatal(r, code)
	}
	return p
}

func removeRules(t testing.TB, n *Node, rules []auth.Rule) {
	t.Helper()
	for _, r := range rules {
		if _, err := n.catalog.RemoveRules(t.Context(), []uint64{r.ID}); err != nil {
			t.Fatal(err)
		}
	}
}

// A client that loses a right in mid-stream loses its subscription and its waiting fetch, keeps what it still may do, and cannot publish
// its next batch.
func TestWithdrawnRight(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	given := addRules(t, m.node, allow(nobodyKnown, auth.RightRead, "orders.>"), allow(nobodyKnown, auth.RightPublish, "orders.>"))
	addRules(t, m.node, allow(nobodyKnown, auth.RightRead, "made.>"))
	p := m.greeted(nobodyKnown)
	st := p.streamOf("orders.new")
	corr, _ := p.open(st, wire.Open{})
	lost, kept := p.subscribe(wire.Subscribe{Filter: "orders.>"}), p.subscribe(wire.Subscribe{Filter: "made.>"})
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"orders.new", "", "before"})))
	for range 2 { // ACK and RECORDS, in any order
		if f, err := p.read(); err != nil || f.Op != wire.OpAck && f.Op != wire.OpRecords {
			t.Fatal(f.Op, err)
		}
	}
	waiting := p.next()
	p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, waiting))
	p.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.recv(wire.OpPong) // the fetch waits

	removeRules(t, m.node, given)
	p.send(wire.AppendPublish(nil, corr, batch(t, 1, message{"orders.new", "", "after"}))) // the same subject, which was allowed
	if e := p.recvError(wire.CodeDenied); e.Bits&wire.ErrorOneBatch == 0 {
		t.Errorf("the batch: %+v", e)
	}
	ended := map[uint32]bool{}
	for len(ended) < 2 {
		f := p.recv(wire.OpError)
		var e wire.Error
		if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeDenied || e.Bits&wire.ErrorEndsCorr == 0 {
			t.Fatalf("on %d: %v", f.Corr, &e)
		}
		ended[f.Corr] = true
	}
	if !ended[lost] || !ended[waiting] || ended[kept] {
		t.Errorf("ended %v, want %d and %d", ended, lost, waiting)
	}
	m.create("made", "made.x")
	admin := m.greeted(administrator)
	corr, _ = admin.open(admin.streamOf("made.x"), wire.Open{})
	admin.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"made.x", "", "v"})))
	if got := p.receive(kept, 1); got[0].value != "v" {
		t.Errorf("%+v", got)
	}
}

// A revoked token ends the connection, calls that go on, and new connections.
func TestRevokedToken(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	p := m.greeted(reader)
	conn := m.grpc(reader)
	watch, err := healthpb.NewHealthClient(conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.node.catalog.RevokeToken(t.Context(), m.token.ID); err != nil {
		t.Fatal(err)
	}
	if e := p.recvError(wire.CodeAuth); e.Bits&wire.ErrorEndsConnection == 0 || !strings.Contains(e.Message, "revoked") {
		t.Errorf("%+v", e)
	}
	p.recvEnd()
	if _, err := watch.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("the call that went on: %v", err)
	}
	if _, err := adminv1.NewNodeServiceClient(conn).GetNode(t.Context(), &adminv1.GetNodeRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a new call: %v", err)
	}
	if _, code := m.greet(reader); code != wire.CodeAuth {
		t.Errorf("a new connection: %v", code)
	}
}

// An expired token is like a revoked one.
func TestExpiredToken(t *testing.T) {
	now := time.Now()
	a := &access{Access: &cluster.Access{Tokens: []cluster.Token{{ID: "a", Expires: now.UnixMilli()}}}}
	for id, valid := range map[string]bool{"": true, "a": false, "b": false} {
		if err := a.valid(&auth.Identity{Token: id}, now); (err == nil) != valid {
			t.Errorf("%q: %v", id, err)
		}
	}
	if err := a.valid(&auth.Identity{Token: "a"}, now.Add(-time.Millisecond)); err != nil {
		t.Error(err)
	}
}

// Each subject of a mixed batch needs the right. One that is refused refuses the batch.
func TestMixedBatchNeedsEachRight(t *testing.T) {
	m := newMatrix(t)
	addRules(t, m.node, auth.Rule{Effect: auth.Deny, Who: string(publisher), Rights: []auth.Right{auth.RightPublish}, Subject: "orders.*.paid"})
	p := m.greeted(publisher)
	corr, _ := p.open(p.streamOf("orders.1"), wire.Open{})
	good := []message{{"orders.1", "", "v"}, {"orders.2.sent", "", "v"}, {"orders.3", "", "v"}}
	for _, zstd := range []bool{false, true} {
		bad := append(slices.Clone(good), message{"orders.2.paid", "", "v"}, message{"orders.1", "", "v"})
		p.send(wire.AppendPublish(nil, corr, encode(t, 0, zstd, bad...)))
		if e := p.recvError(wire.CodeDenied); !strings.Contains(e.Message, "orders.2.paid") || e.Bits&wire.ErrorOneBatch == 0 {
			t.Errorf("%+v", e)
		}
	}
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, good...)))
	p.acks(corr, 0, 3)
}

// A client sees only streams in which it has a right, and errors do not name others.
func TestHiddenStreams(t *testing.T) {
	m := newMatrix(t)
	names := func(p *peer) (names []string) {
		p.send((&wire.Metadata{Select: wire.SelectAll}).AppendTo(nil, p.next()))
		for _, st := range p.topology().Streams {
			names = append(names, st.Name)
		}
		slices.Sort(names)
		return names
	}
	secret := m.node.catalog.State().Stream("secret").ID
	m.greeted(administrator).fill(m.node.describe(m.node.catalog.State().Streams[secret], nil), 0, values("secret.a", 100, "%0100d")) // so it is the largest stream
	for r, want := range map[role][]string{administrator: {"orders", "secret"}, publisher: {"orders"}, reader: {"orders"}, nobodyKnown: nil} {
		p := m.greeted(r)
		if got := names(p); !slices.Equal(got, want) {
			t.Errorf("METADATA of %s: %v", r, got)
		}
		list, err := adminv1.NewStreamServiceClient(m.grpc(r)).ListStreams(t.Context(), &adminv1.ListStreamsRequest{})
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
		activity, err := adminv1.NewClusterServiceClient(m.grpc(r)).GetActivity(t.Context(), &adminv1.GetActivityRequest{})
		if err != nil || len(activity.Streams) != len(want) || r != administrator && strings.Contains(activity.String(), "secret") {
			t.Errorf("GetActivity of %s: %v, %v", r, activity, err)
		}
		if r == administrator {
			continue
		}
		for _, partition := range []uint32{0, 99} {
			for _, ask := range []interface{ AppendTo([]byte, uint32) []byte }{
				&wire.Open{Stream: secret, Partition: partition},
				&wire.Fetch{Stream: secret, Partition: partition, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1},
			} {
				p.send(ask.AppendTo(nil, p.next()))
				if e := p.recvError(wire.CodeDenied); strings.Contains(e.Message, "secret") {
					t.Errorf("%T by %s: %s", ask, r, e.Message)
				}
			}
		}
	}
}

// A fetch that waits ends before the stream captures subjects that the client may not read.
func TestFetchOfGrowingStream(t *testing.T) {
	m := newMatrix(t)
	p := m.greeted(reader)
	st := m.node.catalog.State().Stream("orders")
	p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, p.next()))
	p.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.recv(wire.OpPong)
	if _, err := m.node.updateStream(t.Context(), "orders", cluster.StreamUpdate{Subjects: []string{"orders.>", "bills.>"}}); err != nil {
		t.Fatal(err)
	}
	p.recvError(wire.CodeDenied)
}

// A refusal names the rule that denies, because no rule that allows would help.
func TestRefusalNamesTheRule(t *testing.T) {
	policy, err := auth.NewPolicy(1, []auth.Rule{
		{ID: 1, Effect: auth.Allow, Who: "ann", Rights: []auth.Right{auth.RightRead}, Subject: "orders.>"},
		{ID: 7, Effect: auth.Deny, Who: "*", Rights: []auth.Right{auth.RightRead}, Subject: "orders.secret"}})
	if err != nil {
		t.Fatal(err)
	}
	known := new(answers)
	known.renew(&access{policy: policy}, "ann")
	for subject, advice := range map[string]string{"orders.secret": "`tidewire acl rm 7`", "orders.*": "`tidewire acl rm 7`", "users": "`tidewire acl allow`"} {
		if err := known.decide(&auth.Identity{Name: "ann"}, auth.Read, "", []string{subject}); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: %v, want %s", subject, err, advice)
		}
	}
}

// The remembered answers are those of the policy, whatever the rules are.
func TestAnswersAreThoseOfThePolicy(t *testing.T) {
	random := rand.New(rand.NewPCG(27, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	subjects := []string{">", "x.>", "x.*", "*.a", "x.a", "x.b", "y", "y.>", "y.a.b", "*.*.b", "x.a.b"}
	for range 50 {
		var rules []auth.Rule
		for i := range 1 + random.IntN(8) {
			rules = append(rules, auth.Rule{ID: uint64(i + 1), Effect: auth.Effect(pick("allow", "allow", "deny")), Who: pick("*", "ann", "bob"),
				Rights: []auth.Right{auth.Rights[random.IntN(len(auth.Rights))]}, Subject: pick(subjects...)})
		}
		policy, err := auth.NewPolicy(1, rules)
		if err != nil {
			t.Fatal(err)
		}
		known := new(answers)
		known.renew(&access{policy: policy}, "ann")
		for _, subject := range subjects {
			for _, right := range auth.Rights {
				if got, want := known.ask(right, subject), policy.Decide("ann", right, subject).Allowed; got != want {
					t.Fatalf("%s %s: %t, the policy says %t: %v", right, subject, got, want, rules)
				}
			}
			if got, want := known.ask(anyRight, subject), policy.Sees("ann", subject); got != want {
				t.Fatalf("any right to %s: %t, the policy says %t: %v", subject, got, want, rules)
			}
		}
	}
}

// A node without certificates decides about a publish without allocating memory.
func TestOpenNodeDecidesWithoutAllocating(t *testing.T) {
	n := startNode(t, t.TempDir())
	id, known := &auth.Identity{Method: "none"}, new(answers)
	if allocs := testing.AllocsPerRun(100, func() {
		if err := n.authorize(known, id, auth.Publish, "", "orders.new"); err != nil {
			t.Error(err)
		}
	}); allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

// The audit log has acts and refusals, with who, from where, what and the outcome, and no secrets.
func TestAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	ca := newCA(t)
	n := startSecure(t, ca, func(c *Config) { c.AuditLog = path })
	admin, guest := connectTLS(t, n, ca.client("admin")), connectTLS(t, n, ca.client("guest"))
	admin.create(wire.CreateStream{Name: "orders", Partitions: 1})
	if code := guest.ask(&wire.DeleteStream{Name: "orders"}); code != wire.CodeDenied {
		t.Fatal(code)
	}
	stopNode(t, n)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(b)) {
		var e auditEntry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		if time.Since(e.Time) > time.Hour || !strings.HasPrefix(e.From, "127.0.0.1:") || e.Method != "certificate" || (e.Error == "") != (e.Outcome == auditOK) {
			t.Errorf("%s", line)
		}
		got = append(got, fmt.Sprintf("%s %s %s %s", e.Who, e.Action, e.Resource, e.Outcome))
	}
	if want := []string{"admin create-stream orders ok", "guest delete-stream orders refused"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// The audit log never blocks. It counts what it drops, and a flood of refusals leaves room for administrative acts.
func TestAuditNeverBlocks(t *testing.T) {
	n := startNode(t, t.TempDir())
	a := &audit{entries: make(chan auditEntry, auditQueue), refusals: n.audit.refusals} // nobody writes its entries
	id := &auth.Identity{Name: "ann"}
	for range 2 * auditQueue {
		a.refused(id, auth.Publish, "orders", errNobody)
	}
	flood := a.dropped.Load()
	if flood < auditQueue {
		t.Errorf("%d refusals dropped", flood)
	}
	a.acted(id, "DeleteStream", "orders", "", nil)
	if a.dropped.Load() != flood {
		t.Error("the act was dropped")
	}
	for range auditQueue {
		a.acted(id, "DeleteStream", "orders", "", nil)
	}
	if a.dropped.Load() == flood {
		t.Error("a full queue takes entries")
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
	ca := newCA(t)
	n := startSecure(t, ca, func(c *Config) { c.Authorizer = onlyOrders{t} })
	p := connectTLS(t, n, ca.client("guest"))
	p.create(wire.CreateStream{Name: "orders", Partitions: 1})
	corr, _ := p.open(p.streamOf("orders.new"), wire.Open{})
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"orders.new", "", "v"})))
	p.acks(corr, 0, 1)
	if code := p.ask(&wire.CreateStream{Name: "other", Partitions: 1}); code != wire.CodeDenied {
		t.Errorf("another stream: %v", code)
	}
	as, err := dialTLS(t, n, creds.Node, ca.node("n2"), creds.ProtocolClient)
	if err != nil {
		t.Fatal(err)
	}
	as.send(hello().AppendTo([]byte(wire.Magic), 0))
	as.recvError(wire.CodeAuth)
}

// A change of rules reaches all of a connection's subscriptions, however many there are.
func TestManySubscriptionsWithdrawn(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	given := addRules(t, m.node, allow(nobodyKnown, auth.RightRead, "many.>"))
	p := m.greeted(nobodyKnown)
	const count = 5000
	var asks []byte
	answered := 0
	for i := range count {
		asks = (&wire.Subscribe{Filter: fmt.Sprint("many.", i), Credit: 1}).AppendTo(asks, p.next())
		if len(asks) > 10<<10 || i == count-1 { // fewer at once than a client may ask for
			p.send(asks)
			asks = asks[:0]
			for ; answered <= i; answered++ {
				p.recv(wire.OpOK)
			}
		}
	}
	removeRules(t, m.node, given)
	for range count {
		p.recvError(wire.CodeDenied)
	}
}
