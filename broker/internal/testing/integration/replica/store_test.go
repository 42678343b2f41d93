//go:build sim || faults

package replica_test

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
)

// While the store fails, nothing leaves the nodes, publishing goes on, and readers of moved records learn why they have to wait.
func TestTieringStoreFails(t *testing.T) {
	t.Parallel()
	server := s3test.New(t)
	n := StartNode(t, t.TempDir(), Tiers(server.URL))
	st := TieredStream(t, n)
	count := PublishMany(t, n, 0, 1500)
	AwaitMoved(t, []*node.Node{n}, st)
	p := TierOf(t, n, st)

	server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool { return s3test.Answer(w, 403, "AccessDenied") })
	count = PublishMany(t, n, count, 1500)
	Eventually(t, "the node says what is wrong", func() bool { return strings.Contains(n.Replicas.Tiering.WhyUnmoved(), "denies access") })
	start, failures := p.Raft.LocalStart(), n.Replicas.Tiering.Failures.Load()
	count = PublishMany(t, n, count, 500)
	Eventually(t, "the node has tried again", func() bool { return n.Replicas.Tiering.Failures.Load() > failures+2 })
	if now := p.Raft.LocalStart(); now != start {
		t.Fatalf("the node has dropped records below %d, and the store does not have them", now)
	}
	c := Connect(t, n)
	c.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, c.Next()))
	if e := c.RecvError(wire.CodeOverloaded); e.Bits&wire.ErrorRetriable == 0 || !strings.Contains(e.Message, "denies access") {
		t.Fatalf("%+v", e)
	}
	if last := n.Replicas.Tiering.LastFailedRead(); last.IsZero() || !strings.Contains(n.Replicas.Tiering.WhyUnread(last), "denies access") ||
		n.Replicas.Tiering.WhyUnread(last.Add(replica.FailedReadLasts)) != "" {
		t.Fatalf("the node remembers a failed read at %v, because %q", last, n.Replicas.Tiering.WhyUnread(last))
	}
	c.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: uint64(start)}, MaxBytes: 1 << 20}).AppendTo(nil, c.Next()))
	if _, got := Records(t, c.Recv(wire.OpRecords)); len(got) == 0 {
		t.Fatal("records on the disk cannot be read")
	}

	var puts atomic.Int32
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool { // every second object arrives half
		if r.Method == http.MethodPut && puts.Add(1)%2 == 1 {
			_, _ = r.Body.Read(make([]byte, 1000))
			panic(http.ErrAbortHandler)
		}
		return false
	})
	AwaitMoved(t, []*node.Node{n}, st)
	CheckAll(t, n, st, count)
	Eventually(t, "the problem is over", func() bool { return n.Replicas.Tiering.WhyUnmoved() == "" })
}

// A store that does not answer is the cause for which readers wait, before their reads fail and afterwards.
func TestTieringStoreHangs(t *testing.T) {
	t.Parallel()
	server := s3test.New(t)
	n := StartNode(t, t.TempDir(), Tiers(server.URL))
	st := TieredStream(t, n)
	PublishMany(t, n, 0, 1500)
	AwaitMoved(t, []*node.Node{n}, st)
	asked, tiering := make(chan struct{}), &n.Replicas.Tiering
	tell := sync.OnceFunc(func() { close(asked) })
	server.SetFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet && r.Header.Get("Range") != "" {
			tell()
			<-r.Context().Done()
			panic(http.ErrAbortHandler)
		}
		return false
	})
	c := Connect(t, n)
	before := time.Now()
	c.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, c.Next()))
	<-asked
	if early, late := tiering.WhyUnread(before), tiering.WhyUnread(time.Now().Add(replica.SlowRead)); early != "" || !strings.Contains(late, "no answer") {
		t.Errorf("at first the node says %q, and later %q", early, late)
	}
	if e := c.RecvError(wire.CodeOverloaded); e.Bits&wire.ErrorRetriable == 0 || tiering.LastFailedRead().IsZero() {
		t.Errorf("the reader gets %+v, and the node remembers a failed read at %v", e, tiering.LastFailedRead())
	}
}
