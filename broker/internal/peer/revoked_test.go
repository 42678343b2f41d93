package peer_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/creds"
)

// remove removes a node, and waits until it has left.
func remove(t *testing.T, at, gone *node.Node) {
	t.Helper()
	_, err := at.Catalog.RemoveNode(t.Context(), gone.Identity.Node, 0)
	must(t, err)
	Eventually(t, "the node has left", func() bool { return at.Catalog.State().Nodes[gone.Identity.Node] == nil })
}

func outlivesRemoval(c *base.Config) { c.Fatal = func(error) {} }

// The removal of a node revokes its key, so neither its certificate nor a renewed one lets a node join. The audit log has each step.
func TestRemovalRevokesCertificate(t *testing.T) {
	t.Parallel()
	authority, audit := newAuthority(t), filepath.Join(t.TempDir(), "audit")
	first := StartNode(t, t.TempDir(), func(c *base.Config) { c.Certs, c.AuditLog = authority.Dir(), audit })
	second := StartNode(t, t.TempDir(), outlivesRemoval, func(c *base.Config) { c.Join, c.Token = first.Addr().String(), tokenOf(t, first, "") })
	if first.Catalog.State().Uses(cluster.FormatTeams) {
		t.Error("the keys of the nodes alone keep older versions out")
	}
	remove(t, first, second)
	StopNode(t, second)
	kept := second.Certs.Path()
	for range 2 {
		n, err := node.Start(Short(t), base.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Join: first.Addr().String(), Certs: kept}, base.Version)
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

// A node leaves without a revocation if other nodes share its certificate, or if a node is too old for one.
func TestRemovalWithoutRevocation(t *testing.T) {
	for _, older := range []bool{false, true} {
		t.Run(fmt.Sprint("older=", older), func(t *testing.T) {
			t.Parallel()
			ca := NewCA(t)
			certs := ca.Node("a")
			nodes := []*node.Node{StartNode(t, t.TempDir(), func(c *base.Config) { c.Certs = certs })}
			if older {
				certs = ca.Node("b")
			}
			nodes = append(nodes, StartNode(t, t.TempDir(), outlivesRemoval, func(c *base.Config) { c.Certs, c.Join = certs, nodes[0].Addr().String() }))
			if older {
				Announce(t, nodes, cluster.FormatTeams-1)
				_, err := nodes[0].Catalog.Revoke(t.Context(), cluster.Revocation{Key: strings.Repeat("0", 64)}, "", false)
				if !errors.Is(err, cluster.ErrUnsupported) || !strings.Contains(err.Error(), "upgrade that node") {
					t.Errorf("a revocation with an older node: %v", err)
				}
			}
			remove(t, nodes[0], nodes[1])
			if s := nodes[0].Catalog.State(); len(s.CurrentAccess().Revoked) > 0 || s.Uses(cluster.FormatTeams) {
				t.Errorf("format %d, and revoked are %+v", s.Format, s.CurrentAccess().Revoked)
			}
		})
	}
}

// The other nodes cut off a node whose certificate is revoked, in both directions. With a new key it comes back.
func TestRevokedNodeIsCutOff(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	first, third := nodes[0], nodes[2]
	linked := func(want bool) func() bool {
		return func() bool { return first.Peers.IsUp(third.Self) == want && third.Peers.IsUp(first.Self) == want }
	}
	Eventually(t, "the nodes are connected", linked(true))
	_, err := first.Catalog.Revoke(t.Context(), cluster.Revocation{Node: third.Identity.Node}, "", true)
	must(t, err)
	Eventually(t, "the open connections end", linked(false))
	for _, pair := range [][2]*node.Node{{first, third}, {third, first}} {
		if _, _, err := pair[0].Peers.Reach(t.Context(), pair[1].Addr().String(), "meet"); err == nil || !strings.Contains(err.Error(), "was revoked") {
			t.Errorf("node %d connects to node %d: %v", pair[0].Identity.Node, pair[1].Identity.Node, err)
		}
	}

	ca.Issue(third.Certs.Path(), third.Certs.Holder())
	third.Guard.RefreshCerts()
	Eventually(t, "the nodes are connected again", linked(true))
	Eventually(t, "the cluster knows the new key", func() bool {
		third.Peers.AnnounceKey()
		return first.Catalog.State().Nodes[third.Identity.Node].Key == creds.KeyID(third.Certs.Leaf())
	})
}
