package peer_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tokenOf makes a token as the admin API of n does. Without a name, the token is for nodes.
func tokenOf(t *testing.T, n *node.Node, name string) string {
	t.Helper()
	token := n.Certs.NewToken()
	hash := token.Hash()
	_, err := n.Catalog.AddToken(t.Context(), catalog.Token{ID: token.ID, Name: name, Node: name == "", Hash: hash[:]}, time.Hour)
	must(t, err)
	return token.String()
}

// load is publishers that remember what the cluster has acknowledged.
type load struct {
	t       *testing.T
	running sync.WaitGroup
	stopped atomic.Bool
	mu      sync.Mutex
	acked   []string
}

// start starts a publisher with new connections, and waits for its first ack. The publisher goes on until stop is called.
func (l *load) start(n *node.Node, name string, proof client.Option) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), Patience)
	c, err := client.Connect(ctx, n.Addr().String(), proof)
	if err != nil {
		cancel()
		l.t.Fatalf("%s: %v", name, err)
	}
	publish := func(i int) bool {
		value := fmt.Sprint(name, " ", i)
		if _, err := c.Publish(ctx, client.Message{Subject: "orders", Value: []byte(value)}); err != nil {
			l.t.Errorf("%s: %v", value, err)
			return false
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.acked = append(l.acked, value)
		return true
	}
	ok := publish(0)
	l.running.Go(func() {
		defer cancel()
		defer c.Close()
		for i := 1; ok && !l.stopped.Load(); i++ {
			ok = publish(i)
		}
	})
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// TestReplaceCAUnderLoad follows "Replace the CA" in docs/guides/certificates.md. Open connections would hide a mistake, so after each step
// new publishers connect, and each node connects to each other one.
func TestReplaceCAUnderLoad(t *testing.T) {
	t.Parallel()
	old, next := newAuthority(t), newAuthority(t)
	var nodes []*node.Node
	for i := range 3 {
		dir := t.TempDir()
		must(t, old.WriteNode(dir, fmt.Sprint("n", i), nil))
		nodes = append(nodes, StartNode(t, t.TempDir(), func(c *env.Config) {
			if c.Certs = dir; i > 0 {
				c.Join = nodes[0].Addr().String()
			}
		}))
	}
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Subjects: []string{"orders"}, Replicas: 3})
	certs, token := t.TempDir(), tokenOf(t, nodes[0], ca.Admin)
	must(t, old.WriteClient(certs, ca.Admin))
	oldToken, l := token, &load{t: t}
	defer l.stop()
	check := func(step string, at *node.Node) {
		t.Helper()
		l.start(at, step+", certificate", client.WithCertificates(certs))
		l.start(at, step+", token", client.WithToken(token))
		for _, from := range nodes {
			from.Guard.RefreshCerts()
			for _, to := range nodes {
				if from != to {
					c, _, err := from.Peers.Reach(t.Context(), to.Addr().String(), "meet")
					must(t, err)
					must(t, c.Close())
				}
			}
		}
	}
	trust := func(cas []byte) {
		must(t, os.WriteFile(filepath.Join(certs, creds.CAFile), cas, 0o600))
		for _, n := range nodes {
			must(t, os.WriteFile(filepath.Join(n.Certs.Path(), creds.CAFile), cas, 0o600))
			n.Guard.RefreshCerts()
		}
	}
	reissue := func(dir string, h creds.Holder) {
		cert, key, err := next.Issue(h, nil, 0)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, h.Role.KeyFile()), key, 0o600))
		must(t, os.WriteFile(filepath.Join(dir, h.Role.CertFile()), cert, 0o600))
	}

	check("before", nodes[0])
	trust(slices.Concat(old.CA(), next.CA()))
	check("both CAs", nodes[1])
	reissue(certs, creds.Holder{Role: creds.Client, Name: ca.Admin})
	token = tokenOf(t, nodes[0], ca.Admin)
	check("new clients", nodes[2])
	for i, n := range nodes {
		reissue(n.Certs.Path(), n.Certs.Holder())
		if n.Guard.RefreshCerts(); !n.Certs.CA().Equal(next.Certificate()) {
			t.Fatalf("node %d has not taken its new certificate", i)
		}
		check(fmt.Sprint("new node ", i), n)
	}
	trust(next.CA())
	check("only the new CA", nodes[0])
	l.stop()

	for _, proof := range []client.Option{client.WithCertificates(old.Dir()), client.WithToken(oldToken)} {
		if c, err := client.Connect(Short(t), nodes[0].Addr().String(), proof); err == nil {
			c.Close()
			t.Error("a client of the old CA still connects")
		}
	}
	c, err := client.Connect(Short(t), nodes[0].Addr().String(), client.WithToken(token))
	must(t, err)
	defer c.Close()
	sub, err := c.Subscribe(Short(t), "orders", client.FromFirst())
	must(t, err)
	missing := make(map[string]bool)
	for _, value := range l.acked {
		missing[value] = true
	}
	for r, err := range sub.All(Short(t)) {
		if err != nil {
			t.Fatalf("%d of %d acknowledged records are missing: %v", len(missing), len(l.acked), err)
		}
		if delete(missing, string(r.Value)); len(missing) == 0 {
			break
		}
	}
}

// TestJoinWithIntermediateAndSecondCA has a node join with a token while an intermediate CA signs, and ca.crt begins with another CA.
func TestJoinWithIntermediateAndSecondCA(t *testing.T) {
	t.Parallel()
	root := NewCA(t)
	middle := root.Intermediate()
	dir := middle.Node("n1")
	middle.WriteKey(dir)
	cas := newAuthority(t).CA()
	for _, c := range []*TestCA{middle, root} {
		cas = append(cas, c.PEM()...)
	}
	must(t, os.WriteFile(filepath.Join(dir, creds.CAFile), cas, 0o600))
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = dir })
	second := StartNode(t, t.TempDir(), func(c *env.Config) { c.Join, c.Token = first.Addr().String(), tokenOf(t, first, "") })
	c, err := client.Connect(Short(t), second.Addr().String(), client.WithToken(tokenOf(t, first, ca.Admin)))
	must(t, err)
	c.Close()
}
