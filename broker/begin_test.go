package broker

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/cluster"
)

// alike are nodes that have the same configuration, like pods or machines that are made together.
type alike struct {
	t         *testing.T
	dir       string
	addresses []string
	change    func(*Config)
}

func newAlike(t *testing.T, count int, change func(*Config)) *alike {
	t.Helper()
	a := &alike{t: t, dir: t.TempDir(), change: change}
	for i := range count {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.%d:0", i+2)) // connections begin at 127.0.0.1, so none takes the port meanwhile
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close() // when all have an address
		a.addresses = append(a.addresses, l.Addr().String())
	}
	return a
}

// starting is a node that may wait for others.
type starting struct {
	t     *testing.T
	logs  *observer.ObservedLogs
	stop  context.CancelFunc
	node  *Node
	err   error
	ended chan struct{}
}

func (a *alike) start(i int) *starting {
	core, logs := observer.New(zap.InfoLevel)
	cfg := Config{Address: a.addresses[i], DataDir: a.data(i), Nodes: strings.Join(a.addresses, ","), Secret: testSecret,
		MinFree: -1, MemoryLimit: 256 << 20, Logger: zap.New(core)}
	a.change(&cfg)
	ctx, stop := context.WithCancel(a.t.Context())
	s := &starting{t: a.t, logs: logs, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.node, s.err = Start(ctx, cfg)
	}()
	a.t.Cleanup(func() {
		stop()
		if <-s.ended; s.node != nil {
			stopNode(a.t, s.node)
		}
	})
	return s
}

func (a *alike) data(i int) string { return filepath.Join(a.dir, strconv.Itoa(i)) }

func (s *starting) ready() *Node {
	s.t.Helper()
	select {
	case <-s.ended:
	case <-time.After(patience):
		s.t.Fatalf("the node does not start: %v", s.logs.All())
	}
	if s.err != nil {
		s.t.Fatal(s.err)
	}
	return s.node
}

// waits returns when the node has asked all others, and waits.
func (s *starting) waits() {
	s.t.Helper()
	eventually(s.t, "the node says that it waits", func() bool { return s.logs.FilterMessageSnippet("waiting for a cluster").Len() > 0 })
}

// Nodes with the same configuration begin one cluster, and a lost disk never makes a second one.
func TestBegin(t *testing.T) {
	certs := newAuthority(t).Dir()
	for name, change := range map[string]func(*Config){
		"secret": func(*Config) {},
		"certs":  func(c *Config) { c.Secret, c.Certs = "", certs },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAlike(t, 3, change)
			first := a.start(0)
			first.waits()
			second := a.start(1)
			second.waits()
			if name == "secret" { // a probe must not kill a node that waits
				for path, want := range map[string]int{"/livez": 200, "/readyz": 503} {
					answer, err := http.Get("http://" + a.addresses[0] + path)
					if err != nil {
						t.Fatal(err)
					}
					b, _ := io.ReadAll(answer.Body)
					_ = answer.Body.Close()
					if answer.StatusCode != want {
						t.Errorf("%s: %d %q, want %d", path, answer.StatusCode, b, want)
					}
				}
			}
			third := a.start(2)
			nodes := []*Node{first.ready(), second.ready(), third.ready()}
			began := nodes[0].identity
			for i, n := range nodes {
				if n.identity.ClusterHex != began.ClusterHex {
					t.Errorf("node %d is in cluster %s, the first one in %s", i, n.identity.ClusterHex, began.ClusterHex)
				}
			}
			if _, err := nodes[1].createStream(t.Context(), cluster.StreamSpec{Name: "orders"}); err != nil {
				t.Fatal(err)
			}

			// The first node loses its disk while the others are down.
			for i, n := range nodes {
				stopNode(t, n)
				if i == 0 {
					if err := os.RemoveAll(a.data(0)); err != nil {
						t.Fatal(err)
					}
				}
			}
			first = a.start(0)
			first.waits()
			second = a.start(1)
			third = a.start(2)
			again := first.ready().identity
			if again.ClusterHex != began.ClusterHex || again.Node != began.Node || again.Incarnation != began.Incarnation+1 {
				t.Errorf("after the disk was lost, the first node is %+v; before it was %+v", again, began)
			}
			second.ready()
			third.ready()
			eventually(t, "the first node knows the stream", func() bool { return first.node.catalog.State().Stream("orders") != nil })
		})
	}
}

// A node without data among members that its list does not name must not begin another cluster.
func TestBeginKnowsMembers(t *testing.T) {
	w := &waiter{}
	if err := w.admit(&claim{}); err != nil || len(w.members()) != 0 {
		t.Errorf("a node without data: %v, members %q", err, w.members())
	}
	if err := w.admit(&claim{Cluster: "c", Address: "a:1"}); err != errWaits || len(w.members()) != 1 {
		t.Errorf("a member: %v, members %q", err, w.members())
	}
}

// The first node of a list is not ready, and makes no stream with fewer replicas, until the others have joined.
func TestFirstNodeWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	a := newAlike(t, 3, func(*Config) {})
	stopNode(t, startNode(t, a.data(0), inCluster(nil), func(c *Config) { c.Address = a.addresses[0] })) // it has begun the cluster
	first := a.start(0).ready()
	problems := func() string {
		info, err := (&clusterView{first}).Cluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(info.Problems, " ")
	}
	if err := first.checkCatalog(); err == nil || !strings.Contains(problems(), "Only 1 of the 3 nodes") {
		t.Errorf("the check of readiness returns %v, and the problems are %q", err, problems())
	}
	for _, replicas := range []uint8{0, 2, 3} {
		if _, err := first.createStream(t.Context(), cluster.StreamSpec{Name: "early", Replicas: replicas}); err == nil || !first.wireError(err).Retriable() {
			t.Errorf("a stream with %d replicas: %v", replicas, err)
		}
	}
	createOn(t, first, cluster.StreamSpec{Name: "single", Replicas: 1})

	a.start(1).ready()
	a.start(2).ready()
	eventually(t, "the node is ready", func() bool { return first.checkCatalog() == nil && problems() == "" })
	if st := createOn(t, first, cluster.StreamSpec{Name: "orders"}); st.Replicas != 3 {
		t.Errorf("the stream has %d replicas", st.Replicas)
	}
}
