package nats

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth"
)

func TestGroupsTravelOnce(t *testing.T) {
	var sender, receiver identityTable
	for i := range 5 * maxRouteNames {
		name := fmt.Sprint("corp:", i%(2*maxRouteNames))
		for _, groups := range []string{name + ",corp:group:" + strings.Repeat("x", 1000+i%3), ""} {
			for again := range 2 {
				id := auth.Identity{Name: name, Method: auth.MethodOIDC, WithGroups: groups}
				sent := sender.encode(id)
				if got, ok := receiver.decode(sent); !ok || got != id || again > 0 && len(sent) > 200 {
					t.Fatalf("identity %d arrives as %+v, in %d bytes", i, got, len(sent))
				}
			}
		}
	}
}
