package port_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// TestTLSPublish publishes large and small records over TLS, and reads them again.
func TestTLSPublish(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	p := ConnectTLS(t, n, ca.Client("admin"))
	st := p.StreamOf("a.b")
	corr, _ := p.Open(st, wire.Open{})
	large := strings.Repeat("x", 900<<10)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a.b", Key: "", Value: large})))
	p.Acks(corr, 0, 1)
	const small = 200
	var frames []byte
	for i := range small {
		frames = wire.AppendPublish(frames, corr, Batch(t, uint64(i+1), Message{Subject: "a.b", Key: "", Value: "small"}))
	}
	p.Send(frames)
	p.Acks(corr, 1, small+1)
	sub := p.Subscribe(wire.Subscribe{Filter: "a.b", Credit: 16 << 20})
	got := p.Receive(sub, small+1)
	if got[0].Value != large || got[small].Value != "small" || got[small].Offset != small {
		t.Errorf("%d records, the first of %d bytes", len(got), len(got[0].Value))
	}
}

// TestTLSCluster has three nodes form a cluster over TLS, and publishes on it.
func TestTLSCluster(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := []*node.Node{StartSecure(t, ca)}
	for i := range 2 {
		certs := ca.Node(fmt.Sprint("n", i+2))
		nodes = append(nodes, StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs, c.Join = certs, nodes[0].Addr().String() }))
	}
	for _, n := range nodes {
		Eventually(t, "all nodes vote for the catalog", func() bool {
			_, voters := n.Catalog.Group().Quorum()
			return int(voters) == len(nodes) && len(n.Catalog.State().Nodes) == len(nodes)
		})
	}
	s := Examined(t, nodes[0]) // the certificates are new, and valid for an hour
	if found := s.Why(diagnose.Target{}).Findings.Unsettling(); slices.ContainsFunc(found, expires) {
		t.Errorf("a new certificate is reported: %v", found)
	}
	s.Now = s.Now.Add(55 * time.Minute)
	if found := s.Why(diagnose.Target{Kind: diagnose.KindNode, Name: "3"}).Findings; !slices.ContainsFunc(found, expires) {
		t.Errorf("shortly before the end of the certificates, the findings are %v", found)
	}
	st, err := Operator(nodes[1]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false)
	if err != nil {
		t.Fatal(err)
	}
	leader := LeaderOf(t, nodes, st)
	p := ConnectTLS(t, leader, ca.Client("admin"))
	corr := p.Next()
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true}).AppendTo(nil, corr))
	p.Recv(wire.OpOpened)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "orders.new", Key: "", Value: strings.Repeat("x", 900<<10)})))
	var a wire.Ack
	if err := a.Decode(p.Recv(wire.OpAck).Body); err != nil || a.Quorum != 2 || a.Voters != 3 {
		t.Errorf("ack %+v, %v", a, err)
	}
}

func expires(f diagnose.Finding) bool { return f.Kind == "certificate-expires" }
