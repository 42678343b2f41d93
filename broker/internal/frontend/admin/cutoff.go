package admin

import (
	"context"
	"sync"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// cutOffPatience is how long a call of LogService may take on a node that is cut off. A call that needs no other node takes less.
const cutOffPatience = time.Second

var errCutOff = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable,
	Message: "this node reaches no leader: call another node; records that have no answer yet may still be stored"}

// cutOff says whether the node is cut off from the other nodes.
type cutOff struct {
	mu   sync.Mutex
	is   bool
	when chan struct{} // closed while is is true; nil until a caller needs it
}

// signal returns a channel that is closed as soon as the node is cut off.
func (c *cutOff) signal() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.when == nil {
		if c.when = make(chan struct{}); c.is {
			close(c.when)
		}
	}
	return c.when
}

func (c *cutOff) set(is bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.when != nil && is && !c.is {
		close(c.when)
	}
	if c.is && !is {
		c.when = nil
	}
	c.is = is
}

// SetCutOff tells the server whether its node is cut off from the other nodes. While it is, the health service says NOT_SERVING, and calls
// of LogService fail with UNAVAILABLE after a second.
func (s *Server) SetCutOff(is bool) {
	s.cutOff.set(is)
	status := healthpb.HealthCheckResponse_SERVING
	if is {
		status = healthpb.HealthCheckResponse_NOT_SERVING
	}
	s.setHealth(status)
}

// setHealth sets the health of the node and of all its services. After Drain it has no effect.
func (s *Server) setHealth(status healthpb.HealthCheckResponse_ServingStatus) {
	s.health.SetServingStatus("", status)
	for name := range s.grpc.GetServiceInfo() {
		s.health.SetServingStatus(name, status)
	}
}

// untilCutOff returns the context for a call. If the call publishes or reads, the context ends when the node is cut off, but not before
// cutOffPatience. The caller calls stop when the call has ended.
func (s *Server) untilCutOff(ctx context.Context, method string) (_ context.Context, stop func()) {
	if !isLogService(method) || method == logv1.LogService_WatchNode_FullMethodName {
		return ctx, func() {}
	}
	ctx, end := context.WithCancelCause(ctx)
	timer := time.AfterFunc(cutOffPatience, func() {
		select {
		case <-s.cutOff.signal():
			end(errCutOff)
		case <-ctx.Done():
		}
	})
	return ctx, func() { timer.Stop(); end(nil) }
}
