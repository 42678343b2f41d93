//go:build sim

package manage_test

import (
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A full disk is a problem for cluster status, keeps the other nodes from stopping, and is in the metrics of another node.
func TestFullDiskIsFound(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	a := Administer(t, nodes[0])
	canStop := func(node uint64) bool {
		got, err := adminv1.NewFindingServiceClient(a.Conn).CanStop(a.Ctx, &adminv1.CanStopRequest{Node: node})
		if err != nil {
			t.Fatal(err)
		}
		return got.Ok
	}
	Eventually(t, "node 2 can stop", func() bool { return canStop(2) })
	const series = `tidewire_findings{about=node 3,kind=disk-full,level=problem}`
	nodes[0].Manager.JudgeNow()
	Expect(t, nodes[0], Figures{series: math.NaN()})

	FillDisk(t, nodes[2])
	got, err := adminv1.NewClusterServiceClient(a.Conn).GetCluster(a.Ctx, new(adminv1.GetClusterRequest))
	if err != nil || !slices.ContainsFunc(got.Cluster.ProblemDetails, func(p *adminv1.Problem) bool { return p.Kind == "disk-full" && p.Node == 3 }) {
		t.Errorf("the problems are %v, %v", got.GetCluster().GetProblemDetails(), err)
	}
	if canStop(2) {
		t.Error("node 2 can stop")
	}
	Eventually(t, "the full node can stop", func() bool { return canStop(3) })
	nodes[0].Manager.JudgeNow()
	Expect(t, nodes[0], Figures{series: 1})
}

// While a replica is missing or cannot store records, the leader says that one more failure would stop the partition.
func TestAtRiskMetric(t *testing.T) {
	t.Parallel()
	for name, plant := range map[string]func(*testing.T, *node.Node){"full": FillDisk, "down": func(t *testing.T, n *node.Node) { StopNode(t, n) }} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := StartCluster(t, 3)
			st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs", Replicas: 3})
			atRisk := func() (sum int) {
				for _, n := range nodes {
					n.Manager.JudgeNow()
					sum += n.Manager.Measure().AtRisk
				}
				return sum
			}
			Eventually(t, "nothing is at risk", func() bool { return len(Problems(t, nodes[0])) == 0 && atRisk() == 0 })
			leader := LeaderOf(t, nodes, st)
			i := slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })
			plant(t, nodes[i])
			nodes = slices.Delete(nodes, i, i+1)
			Eventually(t, "the partition is at risk", func() bool { return atRisk() == 1 })
		})
	}
}

// A stream with two replicas stops with one of its nodes. The other nodes stay ready, and become ready again after a restart.
func TestReadyBesideStoppedStream(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "scratch", Replicas: 2, Partitions: 6})
	for _, n := range nodes {
		AwaitHTTP(t, n, "/readyz?replicas", http.StatusOK, "ok")
	}
	StopNode(t, nodes[2])
	for _, n := range nodes[:2] {
		AwaitHTTP(t, n, "/readyz?replicas&verbose", http.StatusOK, "take no publishes")
	}
	cfg := *nodes[1].Config()
	cfg.Address = nodes[1].Addr().String()
	StopNode(t, nodes[1])
	again := StartNode(t, cfg.DataDir, func(c *env.Config) { *c = cfg })
	AwaitHTTP(t, again, "/readyz?replicas&verbose", http.StatusOK, "take no publishes")
}

// A partition with two replicas elects no leader after one is lost during a move. The finding says so, and the new node becomes ready.
func TestReadyBesideLostStream(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "pairs", Replicas: 2, Partitions: 3})
	Eventually(t, "all partitions have leaders", func() bool { return len(Problems(t, nodes[0])) == 0 })
	address := nodes[2].Addr().String()
	StopNode(t, nodes[2])
	for _, p := range nodes[0].Catalog.State().Stream("pairs").Partitions {
		Eventually(t, "the move begins", func() bool {
			return nodes[0].Catalog.MoveReplicas(t.Context(), []catalog.Move{{Group: p.Group, Target: []uint64{1, 2}}}) == nil
		})
	}
	again := StartNode(t, t.TempDir(), InCluster(nodes[0]), func(c *env.Config) { c.Address, c.Replace = address, 3 })
	Eventually(t, "the finding names the lost copy", func() bool {
		return strings.Contains(strings.Join(Problems(t, nodes[0]), " "), "but node 3 has lost its copy. With fewer than three replicas, "+
			"a partition stops if one fails: pairs has 2 replicas. Keep the data directories of all nodes, "+
			"because one may have the only good copy. If the missing replicas are lost for good")
	})
	AwaitHTTP(t, again, "/readyz?replicas", http.StatusOK, "ok")
}

// Findings leave out the streams that a client may not see, and the keys and errors of records that it may not read.
func TestFindingsFollowRights(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	for _, name := range []string{"orders", "secret"} {
		st := m.Node.Catalog.State().Stream(name)
		p := m.Greeted(Administrator)
		p.Fill(wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}, 0, []Message{{Subject: name + ".new", Key: "customer-7"}})
		part := consume.Of(ReplicaOn(t, m.Node, st))
		if err := part.Command(func(c *consumers.Commands) {
			c.Configure("of-"+name, 0, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{name + ".>"}})
		}); err != nil {
			t.Fatal(err)
		}
		stored, _ := part.Stored("of-" + name)
		if err := part.Command(func(c *consumers.Commands) {
			c.Failed(stored.ID, &consumers.Failure{Count: 1, Deliveries: 9, Due: time.Now().UnixMilli(), Reason: "no such template"})
		}); err != nil {
			t.Fatal(err)
		}
	}
	for role, want := range map[Role][]string{Administrator: {"orders", "secret", "no such template"}, Reader: {"orders", "no such template"}, Publisher: {"orders"}, NobodyKnown: nil} {
		answer := m.Browse(role).Call("Examine", `{"withState": true}`, http.StatusOK)
		got := slices.DeleteFunc([]string{"orders", "secret", "no such template"}, func(word string) bool { return !strings.Contains(answer, word) })
		if !slices.Equal(got, want) || strings.Contains(answer, "Y3VzdG9tZXItNw") != slices.Contains(want, "no such template") { // the key in base64
			t.Errorf("%s sees %q: %s", role, got, answer)
		}
	}
	m.Browse(Publisher).Call("Examine", `{"target": "secret"}`, http.StatusNotFound)
	if s := Examined(t, m.Node); s.CanStop(s.Node(1), false).OK || !s.CanStop(s.Node(1), true).OK {
		t.Error("a single node stops only with few replicas allowed")
	}
	Eventually(t, "the new consumers count as absent", func() bool {
		return slices.ContainsFunc(Examined(t, m.Node).Why(diagnose.Target{}).Findings.Serious(),
			func(f diagnose.Finding) bool { return f.Kind == "consumer-absent" })
	})
}

// Everybody may ask for the checks. With certificates, they say that something is wrong, but name no stream.
func TestChecksNameNoStreamWithCertificates(t *testing.T) {
	t.Parallel()
	open, m := StartNode(t, t.TempDir()), NewMatrix(t)
	for n, b := range map[*node.Node]*Browser{open: Browse(t, open), m.Node: m.Browse(NobodyKnown)} {
		Eventually(t, "the checks have a note", func() bool {
			n.Replicas.Tiering.Problem.Store(new("stream secret partition 0: no answer")) // until the node looks at its store again
			_, answer, _ := b.Do(http.MethodGet, "/readyz?verbose", "")
			noted := strings.Contains(answer, "old records stay on the disks")
			if noted && strings.Contains(answer, "secret") != (n == open) {
				t.Errorf("certificates: %v, and the answer is %s", n != open, answer)
			}
			return noted
		})
	}
}
