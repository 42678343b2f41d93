package copies

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// restoreTarget is the cluster that gets the records, as a backup.Target. It keeps one connection to the admin API,
// and moves to another node if that fails.
type restoreTarget struct {
	cn      *cli.Connection
	client  *client.Client
	resumed map[string]bool // the streams that an interrupted restore has created; set by checkNamesAvailable

	mu         sync.Mutex
	addresses  []string // of the admin API, tried in turn
	advertised []string // the addresses that the nodes advertise; used once all of addresses have failed
	conn       *grpc.ClientConn
	current    int      // conn leads to addresses[current%len(addresses)]
	replaced   sync.Map // earlier connections that are not closed yet
}

const (
	// restoreRetryTime is how long the cluster may refuse records before the command gives up.
	restoreRetryTime = time.Minute
	restoreTimeout   = 30 * time.Second
)

// Restore implements backup.Target.
func (t *restoreTarget) Restore(
	ctx context.Context, stream uint64, partition int, runs []byte, end, start uint64,
) (uint64, error) {
	got, err := t.RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{
		Id:          stream,
		Partition:   uint32(partition),
		Runs:        runs,
		EndOffset:   end,
		StartOffset: start,
	})
	return got.GetEndOffset(), err
}

// RestoreRecords sends one request, with retries. Package backup uses it to keep several calls for a partition in
// flight.
func (t *restoreTarget) RestoreRecords(
	ctx context.Context, request *adminv1.RestoreRecordsRequest,
) (*adminv1.RestoreRecordsResponse, error) {
	var got *adminv1.RestoreRecordsResponse
	err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
		return err
	})
	if err != nil && ctx.Err() == nil {
		err = cli.AdminProblem(explain.StreamRequest,
			fmt.Sprintf("partition %d was not restored completely", request.Partition), err)
	}
	return got, err
}

// withRetry calls ask, and repeats it after transient errors for up to restoreRetryTime. It moves to another node
// if one is unavailable or times out.
func (t *restoreTarget) withRetry(ctx context.Context, ask func(context.Context, *grpc.ClientConn) error) error {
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
func (t *restoreTarget) connection(ctx context.Context) (_ *grpc.ClientConn, err error) {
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
func (t *restoreTarget) switchNode(conn *grpc.ClientConn) {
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

func (t *restoreTarget) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn != nil {
		_ = t.conn.Close()
	}
	for conn := range t.replaced.Range {
		_ = conn.(*grpc.ClientConn).Close()
	}
}

// Last implements backup.Target. It returns the run with the record before the offset end, or nil if there is none.
func (t *restoreTarget) Last(ctx context.Context, stream string, partition int, end uint64) (*wire.Run, error) {
	ctx, cancel := link.WithStallTimeout(ctx, max(t.cn.Timeout, restoreTimeout), context.DeadlineExceeded)
	defer cancel()
	got, err := t.client.FetchRuns(ctx, stream, uint32(partition), end-1)
	if errors.Is(err, client.ErrDataLoss) { // the partition ends with a gap
		return nil, nil
	}
	if err != nil || len(got.Runs) == 0 {
		return nil, err
	}
	return &got.Runs[0], nil
}
