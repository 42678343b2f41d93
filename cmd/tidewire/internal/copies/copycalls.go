package copies

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/network/localname"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

const (
	// deadNodeTime is an upper bound for how long the keepalive of copyOptions needs to detect a node that has stopped
	// answering.
	deadNodeTime = 40 * time.Second
	// copiesAtOnce is how many partitions are assumed to share the network link, when a timeout is computed.
	copiesAtOnce = 4
)

// copyOptions returns the gRPC options for a connection on which a restore or a mirror sends records. Each call
// carries the id of the cluster, if that is known.
//
// On a slow link, a large request takes minutes to arrive. Such a call therefore sends no deadline to the node. The
// node limits only the time after the request has arrived, and the keepalive detects a node that has stopped
// answering.
func copyOptions(address, cluster string, timeout time.Duration) []grpc.DialOption {
	withTimeout := func(
		ctx context.Context, method string, request, answer any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		size := proto.Size(request.(proto.Message))
		call, cancel := copyContext(ctx, size, timeout)
		defer cancel()
		if cluster != "" {
			call = metadata.AppendToOutgoingContext(call, logv1.ClusterHeader, cluster)
		}
		err := invoke(call, method, request, answer, conn, options...)
		switch {
		case status.Code(err) != codes.Canceled || ctx.Err() != nil:
			return err
		case call.Err() != nil: // the timeout of copyContext has cancelled the call
			return status.FromContextError(context.DeadlineExceeded).Err()
		}
		return status.Error(codes.Unavailable, "the connection was closed, because another call had failed")
	}
	options := []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(withTimeout),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 15 * time.Second}),
	}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}})
	noProxy := proxy == nil && err == nil
	if noProxy || localname.Is(address) { // only the dialer of gRPC can use HTTPS_PROXY
		options = append(options, grpc.WithContextDialer(dialHidden))
	}
	return options
}

// dialHidden dials, and wraps the connection so that gRPC cannot reach the socket. gRPC's keepalive would set
// TCP_USER_TIMEOUT on it. That would end a connection through a tunnel that accepts no bytes while it drains its
// buffer.
func dialHidden(ctx context.Context, address string) (net.Conn, error) {
	c, err := localname.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{c}, nil
}

// copyContext returns the context for a call of that many bytes. A large call gets more time than timeout.
func copyContext(ctx context.Context, bytes int, timeout time.Duration) (context.Context, context.CancelFunc) {
	if allowed := link.Allow(copiesAtOnce*bytes, timeout); allowed > timeout {
		return link.WithStallTimeout(ctx, allowed, context.DeadlineExceeded)
	}
	return context.WithTimeout(ctx, timeout)
}

// addCopies records in the cluster that a backup or mirror at place has records of the streams, so that an erasure
// can name that copy. A failure is only a note: a cluster that cannot store this, for example on full disks, needs
// its backup all the more.
func addCopies(ctx context.Context, cn *cli.Connection, kind, place string, note func(string), streams ...uint64) {
	const callsAtOnce = 16
	for some := range slices.Chunk(streams, callsAtOnce) {
		addAll := func(ctx context.Context, s adminv1.BackupServiceClient) error {
			var adding errgroup.Group
			for _, id := range some {
				adding.Go(func() error {
					_, err := s.AddCopy(ctx, &adminv1.AddCopyRequest{Id: id, Copy: &adminv1.Copy{Kind: kind, Place: place}})
					if status.Code(err) == codes.NotFound {
						return nil
					}
					return err
				})
			}
			return adding.Wait()
		}
		if err := cn.Backups(ctx, "an erasure may not name this "+kind, addAll); err != nil && ctx.Err() == nil {
			note(err.Error())
		}
	}
}
