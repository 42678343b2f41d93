package console

import (
	"context"
	"math"
	"net"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// fullNode is all that the console needs of its node.
type fullNode interface {
	Node
	Historian
	calls.Sealed
	// Transit returns an empty account of the sender of a request.
	Transit(c net.Conn, authorization []string) *memory.Account
	// Readable returns filters for the parts of a stream that a client may read, within filter unless that is empty. It
	// returns nil if the client may read all of that, or no part.
	Readable(id *auth.Identity, stream, filter string) []string
	// Others returns where the other nodes serve the console to the caller in ctx, ordered by node.
	Others(ctx context.Context) []wire.NodeInfo
}

// New makes a console.
func New(node Node, api *admin.Server, log *logapi.Service) *Console {
	past, ok := node.(Historian)
	if !ok {
		past = noHistory{}
	}
	return NewInside(adapter{Node: node, Historian: past}, api, log)
}

// adapter has the fallbacks for what a Node lacks.
type adapter struct {
	Node
	Historian
	calls.Inside
}

func (adapter) Transit(net.Conn, []string) *memory.Account {
	return memory.New(math.MaxInt64).Transit.Open()
}

func (adapter) Readable(*auth.Identity, string, string) []string { return nil }
func (adapter) Others(context.Context) []wire.NodeInfo           { return nil }

type noHistory struct{}

func (noHistory) PastPulses(context.Context) [][]Pulse   { return nil }
func (noHistory) PastSums(context.Context, Series) []Sum { return nil }
