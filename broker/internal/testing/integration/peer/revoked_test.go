//go:build sim || faults

package peer_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// remove removes a node, and waits until it has left.
func remove(t *testing.T, at, gone *node.Node) {
	t.Helper()
	_, err := at.Catalog.RemoveNode(t.Context(), gone.Identity.Node, 0)
	must(t, err)
	Eventually(t, "the node has left", func() bool { return at.Catalog.State().Nodes[gone.Identity.Node] == nil })
}

func outlivesRemoval(c *env.Config) { c.Fatal = func(error) {} }

// The removal of a node revokes its key, so neither its certificate nor a renewed one lets a node join. The audit log has each step.
func TestRemovalRevokesCertificate(t *testing.T) {
	t.Parallel()
	authority, audit := newAuthority(t), filepath.Join(t.TempDir(), "audit")
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs, c.AuditLog = authority.Dir(), audit })
	second := StartNode(t, t.TempDir(), outlivesRemoval, func(c *env.Config) { c.Join, c.Token = first.Addr().String(), tokenOf(t, first, "") })
	remove(t, first, second)
	StopNode(t, second)
	kept := second.Certs.Path()
	for range 2 {
		n, err := TryStart(Short(t), env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Join: first.Addr().String(), Certs: kept})
		if n != nil {
			StopNode(t, n)
		}
		if err == nil || !strings.Contains(err.Error(), "was revoked") {
			t.Errorf("with the files of the removed node: %v", err)
		}
		must(t, authority.Renew(filepath.Join(kept, creds.Node.CertFile())))
	}
	StopNode(t, first)
	lines, err := os.ReadFile(audit)
	must(t, err)
	var got []string
	for line := range strings.Lines(string(lines)) {
		var e access.AuditEntry
		must(t, json.Unmarshal([]byte(line), &e))
		got = append(got, fmt.Sprint(e.Action, " ", e.Method, " ", e.Outcome))
	}
	slices.Sort(got) // a refusal is audited after the other node has its answer
	want := []string{"IssueCertificate token ok", "JoinNode certificate ok", "JoinNode certificate refused", "JoinNode certificate refused"}
	if !slices.Equal(got, want) {
		t.Errorf("the audit log has %q", got)
	}
}

// A node leaves without a revocation if other nodes share its certificate.
func TestRemovalWithoutRevocation(t *testing.T) {
	t.Parallel()
	certs := NewCA(t).Node("a")
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = certs })
	second := StartNode(t, t.TempDir(), outlivesRemoval, func(c *env.Config) { c.Certs, c.Join = certs, first.Addr().String() })
	remove(t, first, second)
	if revoked := first.Catalog.State().CurrentAccess().Revoked; len(revoked) > 0 {
		t.Errorf("revoked are %+v", revoked)
	}
}

// The other nodes cut off a node whose certificate is revoked, in both directions, and the node ends. With a new key it comes back. A node that is
// removed while it is cut off learns that too.
func TestRevokedNodeIsCutOff(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	var ended atomic.Pointer[error]
	noteEnd := func(c *env.Config) { c.Fatal = func(err error) { ended.Store(&err) } }
	endsWith := func(id explain.ID, words string) func() bool {
		return func() bool {
			err := ended.Load()
			return err != nil && env.ErrorID(*err) == id && strings.Contains((*err).Error(), words)
		}
	}
	nodes := StartSecureCluster(t, ca, 3, noteEnd)
	first, second, third := nodes[0], nodes[1], nodes[2]
	linked := func(want bool) func() bool {
		return func() bool { return first.Peers.IsUp(third.Self) == want && third.Peers.IsUp(first.Self) == want }
	}
	revoke := func() {
		Eventually(t, "the nodes are connected", linked(true))
		_, err := first.Catalog.Revoke(t.Context(), catalog.Revocation{Node: third.Identity.Node}, "", true)
		must(t, err)
		Eventually(t, "the open connections end", linked(false))
	}

	key, removed := creds.KeyID(third.Certs.Leaf()), &wire.Error{Code: wire.CodeDenied, Value: env.DeniedRemoved}
	for _, harmless := range []struct {
		what string
		by   *node.Node
		key  string
		err  error
	}{
		{"one node", first, key, removed},
		{"the same node again", first, key, removed},
		{"a node that does not know the CA", second, key, env.CertsError(errors.New("unknown authority"))},
		{"a refusal of an earlier key", second, "earlier", &wire.Error{Code: wire.CodeDenied, Value: env.DeniedRevoked}},
	} {
		if third.Peers.NoteExpulsion(new(harmless.by.Peers.Claim("")), harmless.key, harmless.err) {
			t.Errorf("%s ends a healthy node", harmless.what)
		}
	}

	revoke()
	for _, pair := range [][2]*node.Node{{first, third}, {third, first}} {
		if _, _, err := pair[0].Peers.Reach(t.Context(), pair[1].Addr().String(), "meet"); err == nil || !strings.Contains(err.Error(), "was revoked") {
			t.Errorf("node %d connects to node %d: %v", pair[0].Identity.Node, pair[1].Identity.Node, err)
		}
	}
	Eventually(t, "the revoked node ends", endsWith(explain.ClusterRefused, "was revoked"))
	_ = third.Stop(t.Context()) // it may return the reason for the end

	certs := third.Certs.Path()
	ca.Issue(certs, third.Certs.Holder())
	third = StartNode(t, third.Config().DataDir, noteEnd, func(c *env.Config) { c.Certs = certs })
	Eventually(t, "the cluster knows the new key", func() bool {
		return first.Catalog.State().Nodes[third.Identity.Node].Key == creds.KeyID(third.Certs.Leaf())
	})

	revoke()
	Eventually(t, "the others remove the node", func() bool { // they may have to elect a leader first
		_, _ = first.Catalog.RemoveNode(t.Context(), third.Identity.Node, 0)
		return first.Catalog.State().Nodes[third.Identity.Node] == nil
	})
	Eventually(t, "the node learns that it was removed", endsWith(explain.NodeRemoved, "has left the cluster"))
}
