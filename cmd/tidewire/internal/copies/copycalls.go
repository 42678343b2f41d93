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
	// silentNode is longer than the keepalive of copyOptions takes to find a silent node.
	silentNode = 40 * time.Second
	// copiesAtOnce is how many partitions share the link.
	copiesAtOnce = 4
)

// copyOptions returns the options for a connection on which a restore or a mirror sends records. Each call
// names the cluster, if that is known.
//
// On a narrow link, a large request takes minutes. So it has no deadline that the node knows of: the node then limits
// the time after the request has arrived, and the keepalive finds a silent node.
func copyOptions(address, cluster string, timeout time.Duration) []grpc.DialOption {
	limit := func(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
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
		case call.Err() != nil:
			return status.FromContextError(context.DeadlineExceeded).Err()
		}
		return status.Error(codes.Unavailable, "the connection was closed, because another call had failed")
	}
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(limit),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 15 * time.Second})}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}})
	if proxy == nil && err == nil || localname.Is(address) { // only the dialer of gRPC can use HTTPS_PROXY
		options = append(options, grpc.WithContextDialer(dialHidden))
	}
	return options
}

// dialHidden hides the socket from gRPC, whose keepalive would set TCP_USER_TIMEOUT. That ends a connection to a tunnel
// that takes nothing while it passes its buffer on.
func dialHidden(ctx context.Context, address string) (net.Conn, error) {
	c, err := localname.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{c}, nil
}

func copyContext(ctx context.Context, bytes int, timeout time.Duration) (context.Context, context.CancelFunc) {
	if allowed := link.Allow(copiesAtOnce*bytes, timeout); allowed > timeout {
		return link.WithStallTimeout(ctx, allowed, context.DeadlineExceeded)
	}
	return context.WithTimeout(ctx, timeout)
}

// addCopies tells the cluster that a place has records of the streams. A failure is only a note: a cluster that cannot
// store this, for example on full disks, needs its backup all the more.
func addCopies(ctx context.Context, cn *cli.Connection, kind, place string, note func(string), streams ...uint64) {
	for some := range slices.Chunk(streams, 16) {
		if err := cn.Backups(ctx, "an erasure may not name this "+kind, func(ctx context.Context, s adminv1.BackupServiceClient) error {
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
		}); err != nil && ctx.Err() == nil {
			note(err.Error())
		}
	}
}
