package records_test

import (
	"errors"
	"net"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

// Another node's gateway can ask for a connection when the event loops have ended. It must learn so at once, or the node never stops.
func TestLoopbackOfStoppingNode(t *testing.T) {
	n := StartNode(t, t.TempDir())
	if err := n.Server.StopLoops(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Loopback.DialAs(auth.Identity{}, inside.Requests)(t.Context(), n.Address); !errors.Is(err, net.ErrClosed) {
		t.Fatalf("a connection to a node without event loops: %v", err)
	}
}
