package broker

import (
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// startSecureCluster runs several nodes with certificates.
func startSecureCluster(t *testing.T, ca *testCA, count int) (nodes []*Node) {
	t.Helper()
	for i := range count {
		certs := ca.node(fmt.Sprint("n", i+1))
		nodes = append(nodes, startNode(t, t.TempDir(), func(c *Config) {
			if c.Certs = certs; i > 0 {
				c.Join = nodes[0].Addr().String()
			}
		}))
	}
	for _, n := range nodes {
		eventually(t, "all nodes vote for the catalog", func() bool {
			_, voters := n.catalog.Group().Quorum()
			return int(voters) == count && len(n.catalog.State().Nodes) == count
		})
	}
	return nodes
}

// Rules and tokens hold on every node, whichever has changed them: also for a reader at a follower, and for a token that is a moment old.
func TestRulesHoldOnAllNodes(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	nodes := startSecureCluster(t, ca, 3)
	st, err := nodes[0].createStream(t.Context(), cluster.StreamSpec{Name: "orders"})
	if err != nil {
		t.Fatal(err)
	}
	var follower *Node
	for _, n := range nodes {
		if n != leaderOf(t, nodes, st) {
			follower = n
		}
	}
	given := addRules(t, nodes[1], allow("report", auth.RightRead, "orders"), allow("report", auth.RightRead, "orders.>"))
	m := &matrix{t: t, node: follower, certs: make(map[role]*creds.Dir)}
	dir := t.TempDir()
	ca.write(dir, creds.CAFile, "CERTIFICATE", ca.cert.Raw)
	if m.certs[reader], err = creds.Open(dir, creds.Client); err != nil {
		t.Fatal(err)
	}
	for i := range 10 { // the follower may not have heard of the last one
		m.node, m.token = nodes[i%3], addToken(t, nodes[(i+1)%3], string(reader))
		p, code := m.greet(reader)
		if code != 0 {
			t.Fatalf("token %d: %v", i, code)
		}
		p.conn.Close()
	}
	m.node = follower
	p := m.greeted(reader)
	eventually(t, "the follower has the rules", func() bool { return len(follower.rules().Rules) == 3 })
	sub := p.subscribe(wire.Subscribe{Filter: "orders.>"})
	fetch := p.next()
	p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromNext}, MaxBytes: 1, MaxWait: time.Minute}).AppendTo(nil, fetch))
	p.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
	p.recv(wire.OpPong)
	began := time.Now()
	removeRules(t, nodes[1], given)
	for range 2 {
		f := p.recv(wire.OpError)
		var e wire.Error
		if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeDenied || f.Corr != sub && f.Corr != fetch {
			t.Errorf("on %d: %v", f.Corr, &e)
		}
	}
	t.Logf("after %s", time.Since(began))
	if _, err := nodes[0].catalog.RevokeToken(t.Context(), m.token.ID); err != nil {
		t.Fatal(err)
	}
	p.recvError(wire.CodeAuth)
	p.recvEnd()
}

// A node that has just started may have old rules. It decides nothing until its catalog is up to date.
func TestNoOldRules(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	nodes := startSecureCluster(t, ca, 3)
	addRules(t, nodes[0], allow("ops", auth.RightAdmin, ">"))
	removeRules(t, nodes[0], auth.DefaultRules()) // the client admin may do nothing from now on
	certs := ca.node("n4")
	joined := startNode(t, t.TempDir(), func(c *Config) { c.Certs, c.Join = certs, nodes[0].Addr().String() })
	for name, want := range map[string]wire.Code{"admin": wire.CodeDenied, "ops": 0} {
		if code := connectTLS(t, joined, ca.client(name)).ask(&wire.CreateStream{Name: "by-" + name, Partitions: 1}); code != want {
			t.Errorf("%s at the node that has joined: %v", name, code)
		}
	}
	starting := &Node{log: zap.NewNop(), certs: joined.certs, clustered: true, catalog: joined.catalog, catalogOpen: joined.catalogOpen}
	starting.cfg.Store(joined.config())
	starting.accessChanged() // as open calls it
	ops := &auth.Identity{Name: "ops", Method: "certificate"}
	if err := starting.authorize(new(answers), ops, auth.ReloadConfig, ""); err != errNoRules {
		t.Errorf("before the catalog is up to date: %v", err)
	}
	starting.rulesKnown()
	if err := starting.authorize(new(answers), ops, auth.ReloadConfig, ""); err != nil {
		t.Errorf("after that: %v", err)
	}
}
