package broker

import (
	"errors"
	"net"
	"testing"

	"github.com/tidewire/tidewire/auth"
)

// Another node's gateway can ask for a connection when the event loops have ended. It must learn so at once, or the node never stops.
func TestInsideAStoppingNode(t *testing.T) {
	n := startNode(t, t.TempDir())
	if err := n.stopLoops(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.inside(auth.Identity{}); !errors.Is(err, net.ErrClosed) {
		t.Fatalf("a connection to a node without event loops: %v", err)
	}
}
