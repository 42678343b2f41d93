package nodetest

import (
	"errors"
	"flag"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/testenv"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

const testSecret = "a secret of the tests"

// StartCluster runs several nodes of one cluster. It returns when all know each other.
func StartCluster(t *testing.T, count int, change ...func(*env.Config)) []*node.Node {
	t.Helper()
	nodes := []*node.Node{StartNode(t, t.TempDir(), append(change, InCluster(nil))...)}
	for len(nodes) < count {
		nodes = append(nodes, StartNode(t, t.TempDir(), append(change, InCluster(nodes[0]))...))
	}
	for _, n := range nodes {
		Eventually(t, "all nodes know each other, and the catalog has its voters", func() bool { return n.KnowsAllNodes(count) })
	}
	return nodes
}

// InCluster makes a node join other. If other is nil, the node begins a cluster.
func InCluster(other *node.Node) func(*env.Config) {
	return func(c *env.Config) {
		c.Secret = testSecret
		if other != nil {
			c.Join = other.Addr().String()
		}
	}
}

// Eventually waits for something that the nodes do by themselves. If it does not happen, the test fails and prints what:
// a string, or a fmt.Stringer that tells what done saw last.
func Eventually(t testing.TB, what any, done func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	late := time.After(Patience)
	for !done() {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("not within %v: %s", Patience, what)
		}
	}
}

// changeCatalog makes a change that a test builds on. It tries again after an election: on a busy machine, the nodes
// may hold one at any time.
func changeCatalog(t testing.TB, change func() error) {
	t.Helper()
	var err error
	Eventually(t, "the catalog has a leader", func() bool {
		err = change()
		return !errors.Is(err, raft.ErrNotLeader)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// FetchAll reads a partition from one node, and sees everything that was acknowledged.
func FetchAll(t *testing.T, n *node.Node, st *catalog.Stream) (values []string) {
	t.Helper()
	p := Connect(t, n)
	start := wire.Start{From: wire.FromFirst}
	for {
		p.Send((&wire.Fetch{
			Stream:   st.ID,
			Start:    start,
			MaxBytes: 1 << 20,
			Read:     wire.ReadLinearizable,
		}).AppendTo(nil, p.Next()))
		h, got := Records(t, p.Recv(wire.OpRecords))
		if len(got) == 0 {
			return values
		}
		for _, r := range got {
			values = append(values, r.Value)
		}
		start = wire.Start{From: wire.FromOffset, Value: h.Next}
	}
}

var logLevel = zapcore.WarnLevel

// The simulator replaces these.
var (
	host     sys.Host = sys.OS{}
	runTests          = func(tests func() int) { os.Exit(tests()) }
)

// Main runs the tests of a package that starts nodes. It fails if a goroutine outlives them.
func Main(m *testing.M) {
	verbose := flag.Bool("node.debug", false, "log all a node says")
	// several packages run at once, on any number of cores; the command line may say otherwise
	_ = flag.Set("test.parallel", "2")
	flag.Parse()
	if *verbose {
		logLevel = zapcore.DebugLevel
	}
	testenv.Clear()
	runTests(func() int { return runWithoutLeaks(m) })
}

func runWithoutLeaks(m *testing.M) (code int) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(c int) { code = c }),
		goleak.IgnoreCurrent(), // the simulator's
		// gnet's worker pool lives as long as the process.
		goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).purgeStaleWorkers"),
		goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).ticktock"),
		// it ends by itself, see cluster.Gossip.Close
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		// the same, for another node
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).handleIndirectPing.func2"),
		// so does OpenCensus's
		goleak.IgnoreAnyFunction("go.opencensus.io/stats/view.(*worker).start"))
	return code
}
