// Package logapi implements LogService (proto/log/v1): publishing and reading over gRPC, for every language.
//
// Each call is served by a Go client inside the node. That client has the identity of the caller, and its connections end in the event loops
// like those of any other client. So guarantees, access decisions, limits and errors are the same as with the native protocol, and a call
// reaches the leader of its partition whichever node was asked.
package logapi

import (
	"context"
	"errors"
	"sync"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Node is what the service needs of its node. Its methods are safe for concurrent use.
type Node interface {
	// Address returns the address under which clients know the node.
	Address() string
	// DialAs returns a function that connects a client with this identity to any node of the cluster.
	DialAs(id auth.Identity) client.DialFunc
	// Replicas returns what the node has of the streams at present.
	Replicas() Replicas
	// Sees returns a function that reports whether the caller may know of a stream. Only one goroutine at a time may call it.
	Sees(id *auth.Identity) func(*cluster.Stream) bool
}

// Service implements logv1.LogServiceServer. New makes one, Close ends it.
type Service struct {
	// With this, a service that lacks a method does not compile.
	logv1.UnsafeLogServiceServer

	node     Node
	log      *zap.Logger
	memory   *memory.Memory
	readers  *memory.Account // one for all ConsumeStreams, so that together they leave room for other clients
	clients  clients
	watch    watch
	searches chan struct{} // holds one item for each search that runs
	draining chan struct{} // closed when the node stops
	drain    sync.Once
}

// New makes a service.
func New(node Node, log *zap.Logger) *Service {
	s := &Service{node: node, log: log, searches: make(chan struct{}, mostSearches), draining: make(chan struct{})}
	s.memory = memory.Of(node)
	s.readers = s.memory.State.Open()
	s.clients.state = &s.memory.State
	s.clients.open = make(map[key]*shared)
	s.clients.connect = s.connect
	s.watch.node = node
	return s
}

// Drain makes streams end as soon as what they have taken is answered, and refuses new calls.
func (s *Service) Drain() { s.drain.Do(func() { close(s.draining) }) }

// Close disconnects the clients. It is called when no call is running any more.
func (s *Service) Close() {
	s.Drain()
	s.clients.close()
}

// errDraining is how calls end when the node stops.
var errDraining = &wire.Error{Code: wire.CodeShutdown, Bits: wire.ErrorRetriable, Message: "the node is stopping: call another node, or again later"}

func (s *Service) stopping() bool {
	select {
	case <-s.draining:
		return true
	default:
		return false
	}
}

// connect makes a client with an identity.
func (s *Service) connect(ctx context.Context, id *auth.Identity) (*client.Client, error) {
	c, err := client.Connect(ctx, s.node.Address(), client.WithDialer(s.node.DialAs(*id)), client.WithName("LogService"), client.WithCloseTimeout(closeTimeout),
		client.WithLocalReads(), client.WithMaxInFlight(int(min(s.memory.Transit.Limit()/2, 64<<20)))) // it also keeps the records of calls that were cancelled
	return c, wireError(err)
}

// wireError turns an error of the client into the one that a node gives to its clients.
func wireError(err error) error {
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case ok:
		we := &wire.Error{Code: e.Code, RetryAfter: e.RetryAfter, Value: e.Value, Message: e.Message}
		if e.Retriable {
			we.Bits = wire.ErrorRetriable
		}
		if we.Message == "" && e.Err != nil {
			we.Message = e.Err.Error()
		}
		return we
	case errors.Is(err, client.ErrClosed), errors.Is(err, client.ErrDisconnected):
		return errDraining
	}
	return err
}

// requestError is an error that is about a part of the request. The admin package puts these details into the status.
type requestError struct {
	error
	field    string // of the request; empty: not known
	metadata map[string]string
}

func (e *requestError) Unwrap() error               { return e.error }
func (e *requestError) Field() string               { return e.field }
func (e *requestError) Metadata() map[string]string { return e.metadata }

// badField refuses a request because of the value of a field.
func badField(field, why string) error {
	return &requestError{error: &wire.Error{Code: wire.CodeMalformed, Message: field + ": " + why}, field: field}
}
