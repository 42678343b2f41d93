package copies

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// clusterAdmin keeps one connection to the admin API for many calls, and moves to another node if it fails.
type clusterAdmin struct {
	cn *cli.Connection

	mu         sync.Mutex
	addresses  []string // of the admin API, tried in turn
	advertised []string // the addresses that the nodes advertise; used once all of addresses have failed
	conn       *grpc.ClientConn
	current    int      // conn leads to addresses[current%len(addresses)]
	replaced   sync.Map // earlier connections that are not closed yet
}

const (
	// restoreRetryTime is how long withRetry repeats a call that the cluster refuses.
	restoreRetryTime = time.Minute
	restoreTimeout   = 30 * time.Second
)

// withRetry calls ask, and repeats it after transient errors for up to restoreRetryTime. It moves to another node
// if one is unavailable or times out.
func (t *clusterAdmin) withRetry(ctx context.Context, ask func(context.Context, *grpc.ClientConn) error) error {
	began := time.Now()
	for attempt := 0; ; attempt++ {
		conn, err := t.connection(ctx)
		if err != nil {
			return err
		}
		asked := time.Now()
		err = ask(ctx, conn)
		// On a slow link, the request may have been in transit all that time, so the retry time starts again.
		if status.Code(err) == codes.Unavailable && time.Since(asked) > deadNodeTime {
			began = time.Now()
		}
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil || !mayRepeat(err) || time.Since(began) > restoreRetryTime {
			return err
		}
		if c := status.Code(err); c == codes.Unavailable || c == codes.DeadlineExceeded {
			t.switchNode(conn)
		}
		backoff.Sleep(ctx, min(time.Duration(attempt+1)*50*time.Millisecond, time.Second))
	}
}

// mayRepeat reports whether the same request may succeed later.
func mayRepeat(err error) bool {
	st, _ := status.FromError(err)
	return st.Code() == codes.Unavailable || st.Code() == codes.DeadlineExceeded || errorinfo.Decode(err).Transient()
}

// connection returns the connection to the admin API of one of the nodes.
func (t *clusterAdmin) connection(ctx context.Context) (_ *grpc.ClientConn, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.addresses) == 0 {
		for _, address := range t.cn.Candidates() {
			asking, cancel := context.WithTimeout(ctx, t.cn.Timeout/4) // the node may be silent
			if other := t.cn.Proof.AdminAddress(asking, address); other != "" {
				address = other
			}
			cancel()
			t.addresses = append(t.addresses, address)
		}
		// Learn the addresses of the other nodes. If that fails, the addresses that the user gave must suffice.
		_ = t.cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
			for _, n := range got.GetCluster().GetNodes() {
				t.advertised = cli.Union(t.advertised, cli.AddressesOf(n))
			}
			return err
		})
	}
	if t.conn == nil {
		// All addresses have failed: continue with those that the nodes advertise.
		if t.current > 0 && t.current%len(t.addresses) == 0 {
			t.current = len(t.addresses)
			t.addresses = cli.Union(t.addresses, t.cn.Answering(ctx, t.advertised))
		}
		address := t.addresses[t.current%len(t.addresses)]
		t.conn, err = t.cn.Proof.DialAdmin(address, copyOptions(address, t.cn.Cluster, max(t.cn.Timeout, restoreTimeout))...)
	}
	return t.conn, err
}

// switchNode makes the next request go to another node, unless conn was replaced already.
func (t *clusterAdmin) switchNode(conn *grpc.ClientConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == conn {
		t.conn = nil
		t.current++
		t.replaced.Store(conn, nil)
		time.AfterFunc(restoreTimeout, func() { // other partitions may be using it
			t.replaced.Delete(conn)
			_ = conn.Close()
		})
	}
}

func (t *clusterAdmin) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn != nil {
		_ = t.conn.Close()
	}
	for conn := range t.replaced.Range {
		_ = conn.(*grpc.ClientConn).Close()
	}
}
