// Package records publishes and reads for the gRPC and HTTP front ends. Its requests and answers are the messages of
// proto/log/v1, and the context of each method comes from calls.Gate.Serve.
//
// A client of package inside does the work, with the identity of the caller. So guarantees, permissions and errors are
// those of the native protocol, and a request reaches its partition whichever node was asked.
package records

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/clienterror"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ClientName is the name of the clients inside the node. Consumer groups show it for their members.
const ClientName = "LogService"

// Service serves the requests of one node. Its methods are safe for concurrent use.
type Service struct {
	env        *env.Env
	guard      *access.Guard
	engine     *engine.Engine
	state      func() *catalog.State
	pool       *inside.Pool
	waitQueues waitQueues
	shares     shares
	publishing atomic.Int64  // calls that store one record
	draining   chan struct{} // closed when the node stops
	drain      sync.Once
}

// New makes a Service, which owns the pool. The catalog must be open.
func New(nodeEnv *env.Env, guard *access.Guard, eng *engine.Engine, pool *inside.Pool) *Service {
	return &Service{
		env:        nodeEnv,
		guard:      guard,
		engine:     eng,
		state:      nodeEnv.Catalog.State,
		pool:       pool,
		waitQueues: waitQueues{byName: make(map[string]*waitQueue)},
		draining:   make(chan struct{}),
		shares:     shares{memory: nodeEnv.Memory, held: make(map[shareKey]*share)},
	}
}

// Drain makes streams end as soon as what they have taken is answered, and refuses new calls.
func (s *Service) Drain() { s.drain.Do(func() { close(s.draining) }) }

// Close disconnects the clients. No call may be running.
func (s *Service) Close() {
	s.Drain()
	s.pool.Close()
}

// WithClient calls f with a Go client inside the node, which has the identity of the caller. action is for the audit log.
func (s *Service) WithClient(ctx context.Context, use inside.Use, action auth.Action, f func(*client.Client) error) error {
	select {
	case <-s.draining:
		return inside.ErrStopping
	default:
	}
	if use == inside.Requests && action == auth.Read {
		if err := calls.Of(ctx).AwaitReadQuota(ctx); err != nil { // before it needs memory
			return err
		}
	}
	id := calls.Caller(ctx)
	c, err := s.pool.Acquire(ctx, *id, use)
	if err != nil {
		return wireError(err)
	}
	defer c.Release()
	err = wireError(f(c.Client))
	// The node that has refused does not know the caller's address, so this node writes the audit entry.
	if hasCode(err, wire.CodeDenied) && !c.Host.IsValid() {
		s.guard.Audit.Refused(id, action, "", err)
	}
	return err
}

// inputs returns the codec for the field input of records and messages.
func (s *Service) inputs() inputCodec { return inputCodecOf(s.env.Identity.Cluster) }

// account returns an empty account of the caller.
func account(ctx context.Context, b *memory.Budget) *memory.Account {
	return b.Open().For(calls.Caller(ctx).Name)
}

// send charges a response of a streaming call to the client's quota, and sends it.
func send[Answer any](ctx context.Context, to func(Answer) error, answer Answer) error {
	if err := calls.Of(ctx).ChargeAnswer(ctx, answer); err != nil {
		return err
	}
	return to(answer)
}

// hasCode reports whether err is a wire error with this code.
func hasCode(err error, code wire.Code) bool {
	return err != nil && errors.Is(err, &wire.Error{Code: code})
}

// wireError turns an error of the client into the one that a node gives to its clients.
func wireError(err error) error {
	if we := clienterror.ToWire(err); we != nil {
		return we
	}
	if errors.Is(err, client.ErrClosed) || errors.Is(err, client.ErrDisconnected) {
		return inside.ErrStopping
	}
	return err
}
