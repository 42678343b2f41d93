package logapi

import (
	"context"
	"math"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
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

// New makes a service. It has no memory limit.
func New(node Node, _ *zap.Logger) *Service {
	budgets := memory.New(math.MaxInt64)
	connect := func(ctx context.Context, id auth.Identity, _ inside.Use) (*client.Client, error) {
		return inside.Connect(ctx, node.Address(), records.ClientName, node.DialAs(id), budgets)
	}
	return NewInside(adapter{Node: node}, records.New(adapter{Node: node}, budgets, &inside.Pool{State: &budgets.State, PerHost: true, Connect: connect}))
}

// adapter has the fallbacks for what a Node lacks.
type adapter struct {
	Node
	calls.Inside
}

func (a adapter) State() *cluster.State                    { return a.Replicas().State }
func (adapter) Confirm(context.Context) error              { return nil }
func (adapter) Outside(net.Addr) bool                      { return false }
func (adapter) SlowConsumerTimeout() time.Duration         { return time.Minute }
func (adapter) Refused(*auth.Identity, auth.Action, error) {}

func (adapter) Rights(*auth.Identity) records.Rights {
	return func(auth.Action, string, ...string) error { return nil }
}
