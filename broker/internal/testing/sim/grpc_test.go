//go:build sim

package sim

import (
	"context"
	"runtime"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/stats"
)

// grpcOptions returns the options for a gRPC client on a host.
func grpcOptions(h *Host) []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(h.DialContext), grpc.WithStatsHandler(yielder{}),
		grpc.WithTransportCredentials(insecure.NewCredentials())}
}

// yielder lets other goroutines run before each attempt of a call. On a connection that has just broken, gRPC retries
// without blocking until another goroutine has noticed the break.
type yielder struct{}

func (yielder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	runtime.Gosched()
	return ctx
}

func (yielder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (yielder) HandleRPC(context.Context, stats.RPCStats)                         {}
func (yielder) HandleConn(context.Context, stats.ConnStats)                       {}
