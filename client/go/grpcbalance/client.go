package grpcbalance

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Scheme begins the targets of this package: tidewire:///host1,host2.
const Scheme = "tidewire"

// NewClient returns a connection to a cluster. target is tidewire:/// and the addresses of one or more nodes, with
// commas between them. Without a port, the port is 7420. The options are those of grpc.NewClient. All connections use
// them, also those that watch the nodes.
func NewClient(target string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	// Finds a node that has vanished without closing its connections. Nodes allow a ping every 10 seconds.
	alive := grpc.WithKeepaliveParams(keepalive.ClientParameters{
		Time:                10 * time.Second,
		Timeout:             5 * time.Second,
		PermitWithoutStream: true,
	})
	options = append([]grpc.DialOption{alive}, options...)
	p := &publisher{prefix: rand.Text()}
	options = options[:len(options):len(options)] // so that append copies, and the builder's slice stays as it is
	all := append(options, grpc.WithResolvers(&builder{options: options}), grpc.WithChainUnaryInterceptor(p.call))
	return grpc.NewClient(target, all...)
}

func init() { resolver.Register(new(builder)) } // for applications that call grpc.NewClient

// callTarget says which records a call concerns, so that the picker can choose a node for it.
type callTarget struct {
	subject   string // or a filter
	key       []byte
	stream    string // if not empty, stream and partition apply instead of subject
	partition uint32
}

type callTargetKey struct{}

// For returns a context that routes a streaming call. subject is the subject that the call publishes to, or the filter
// that it reads. key chooses the partition, or the subject does if key is empty. A call that publishes goes to the leader
// of that partition, and a call that reads goes to a follower.
func For(ctx context.Context, subject string, key []byte) context.Context {
	return context.WithValue(ctx, callTargetKey{}, callTarget{subject: subject, key: key})
}

// publisher is the interceptor of NewClient. It gives each message an id for deduplication, and retries calls.
type publisher struct {
	prefix string // of all ids
	last   atomic.Uint64
}

// The wait before a retry is random. Its limit starts at firstPause and doubles each time, up to longestPause.
const (
	firstPause   = 10 * time.Millisecond
	longestPause = time.Second
)

// call is a grpc.UnaryClientInterceptor. It routes and retries Produce, Consume and GetValue.
func (p *publisher) call(
	ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	switch r := request.(type) {
	case *logv1.ConsumeRequest:
		ctx = context.WithValue(ctx, callTargetKey{}, callTarget{stream: r.Stream, partition: r.Partition})
		return repeat(ctx, isNotLeader, func() error { return invoke(ctx, method, r, answer, conn, options...) })
	case *logv1.GetValueRequest:
		return repeat(ctx, isNotLeader, func() error { return invoke(ctx, method, r, answer, conn, options...) })
	case *logv1.ProduceRequest:
		if r.Message == nil {
			break // the node says what is wrong
		}
		ctx = For(ctx, r.Message.Subject, r.Message.Key)
		hasSource := len(r.Message.Input) > 0 || r.Message.Result > 0 || r.Message.Origin != nil // it takes the place of an id
		if r.Message.Id == "" && !hasSource {
			r = proto.CloneOf(r) // the request is the caller's
			r.Message.Id = fmt.Sprintf("%s-%d", p.prefix, p.last.Add(1))
		}
		return repeat(ctx, transient, func() error { return invoke(ctx, method, r, answer, conn, options...) })
	}
	return invoke(ctx, method, request, answer, conn, options...)
}

// transient reports whether a call may succeed later.
func transient(err error) bool {
	_, retriable := detail[*errdetails.RetryInfo](err)
	return retriable || status.Code(err) == codes.Unavailable // also without details, from gRPC itself
}

// isNotLeader reports whether the node has ended a call because it reaches no leader.
func isNotLeader(err error) bool {
	info, _ := detail[*errdetails.ErrorInfo](err)
	return info.GetReason() == wire.CodeNotLeader.String()
}

// detail returns the first detail of an error that has the type T.
func detail[T any](err error) (found T, ok bool) {
	for _, d := range status.Convert(err).Details() {
		if found, ok := d.(T); ok {
			return found, true
		}
	}
	return found, false
}

// repeat calls do until it succeeds, fails with an error for which again returns false, or ctx ends.
func repeat(ctx context.Context, again func(error) bool, do func() error) error {
	pauses := backoff.Pauses{First: firstPause, Limit: longestPause}
	for {
		err := do()
		if !again(err) {
			return err
		}
		retry, _ := detail[*errdetails.RetryInfo](err)
		if !backoff.Sleep(ctx, mathrand.N(pauses.Next())+retry.GetRetryDelay().AsDuration()) {
			return err
		}
	}
}
