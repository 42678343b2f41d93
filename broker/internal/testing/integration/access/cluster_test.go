package access_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Rules and tokens hold on every node, whichever has changed them: also for a reader at a follower, and for a token that is a moment old.
func TestRulesHoldOnAllNodes(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false)
	if err != nil {
		t.Fatal(err)
	}
	var follower *node.Node
	for _, n := range nodes {
		if n != LeaderOf(t, nodes, st) {
			follower = n
		}
	}
	given := AddRules(t, nodes[1], Allow("report", auth.RightRead, "orders"), Allow("report", auth.RightRead, "orders.>"))
	m := &Matrix{T: t, Node: follower, Certs: make(map[Role]*creds.Dir)}
	dir := t.TempDir()
	ca.Write(dir, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	if m.Certs[Reader], err = creds.Open(dir, creds.Client); err != nil {
		t.Fatal(err)
	}
	for i := range 10 { // the follower may not have heard of the last one
		m.Node, m.Token = nodes[i%3], AddToken(t, nodes[(i+1)%3], string(Reader))
		p, code := m.Greet(Reader)
		if code != 0 {
			t.Fatalf("token %d: %v", i, code)
		}
		p.Conn.Close()
	}
	m.Node = follower
	p := m.Greeted(Reader)
	Eventually(t, "the follower has the rules", func() bool { return len(follower.Guard.Rules().Rules) == 3 })
	sub := p.Subscribe(wire.Subscribe{Filter: "orders.>"})
	fetch := p.Next()
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, fetch))
	p.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.Recv(wire.OpPong)
	began := time.Now()
	RemoveRules(t, nodes[1], given)
	for range 2 {
		f := p.Recv(wire.OpError)
		var e wire.Error
		if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeDenied || f.Corr != sub && f.Corr != fetch {
			t.Errorf("on %d: %v", f.Corr, &e)
		}
	}
	t.Logf("after %s", time.Since(began))
	if _, err := nodes[0].Catalog.RevokeToken(t.Context(), m.Token.ID); err != nil {
		t.Fatal(err)
	}
	p.RecvError(wire.CodeAuth)
	p.RecvEnd()
}

// A node that has just started may have old rules. It decides nothing until its catalog is up to date.
func TestNoOldRules(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	AddRules(t, nodes[0], Allow("ops", auth.RightAdmin, ">"))
	RemoveRules(t, nodes[0], auth.DefaultRules()) // the client admin may do nothing from now on
	certs := ca.Node("n4")
	joined := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs, c.Join = certs, nodes[0].Addr().String() })
	for name, want := range map[string]wire.Code{"admin": wire.CodeDenied, "ops": 0} {
		if code := ConnectTLS(t, joined, ca.Client(name)).Ask(&wire.CreateStream{Name: "by-" + name, Partitions: 1}); code != want {
			t.Errorf("%s at the node that has joined: %v", name, code)
		}
	}
	nodeEnv := env.New(t.Context(), joined.Host, *joined.Config(), env.Version)
	nodeEnv.Certs, nodeEnv.Clustered, nodeEnv.Catalog, nodeEnv.CatalogOpen = joined.Certs, true, joined.Catalog, joined.CatalogOpen
	starting := access.New(nodeEnv)
	starting.AccessChanged() // as open calls it
	ops := &auth.Identity{Name: "ops", Method: "certificate"}
	if err := starting.Authorize(new(access.Answers), ops, auth.ReloadConfig, ""); err != access.ErrNoRules {
		t.Errorf("before the catalog is up to date: %v", err)
	}
	if text := access.ErrNoRules.Message; !strings.Contains(text, "node log") || strings.Contains(text, "just started") {
		t.Errorf("the wait can last until an operator acts, but the node says %q", text)
	}
	starting.RulesKnown()
	if err := starting.Authorize(new(access.Answers), ops, auth.ReloadConfig, ""); err != nil {
		t.Errorf("after that: %v", err)
	}
}

// An open node would otherwise answer from a catalog that lacks streams.
func TestJoiningNodeWaitsForItsCatalog(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, 2)[1]
	for id, waits := range map[env.Identity]bool{n.Identity: false, {Node: 3, Incarnation: 1}: true, {Node: 2, Incarnation: 2}: true} {
		starting := env.New(t.Context(), n.Host, *n.Config(), env.Version)
		starting.Identity, starting.Clustered, starting.Catalog = id, true, n.Catalog
		err := access.New(starting).Decide(new(access.Answers), new(auth.Identity), auth.Describe, "", nil)
		if (env.AboutOf(err).Detail == wire.DetailStarting) != waits {
			t.Errorf("node %d.%d: %v", id.Node, id.Incarnation, err)
		}
	}
}
