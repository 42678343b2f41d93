package access

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestShowClients(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 0, 0, 0, time.UTC)
	all := []clientJSON{
		{ID: "1-k7m3xq4abd", Node: 1, Door: "native", Address: "10.0.0.7:51234", User: "shop", Method: "token", TokenID: "GRZ5W2QK", Name: "checkout tidewire-go",
			Connected: now.Add(-90 * time.Minute), Published: clientTrafficJSON{1234567, 3 << 30, 12500, 12 << 20}},
		{ID: "2-p2wz6hn5ce", Node: 2, Door: "nats", Address: "10.0.0.9:40112", Method: "none", Connected: now.Add(-50 * time.Hour), IdleSeconds: 200,
			Read: clientTrafficJSON{Records: 1, Bytes: 20}},
	}
	clitest.Golden(t, "clients.txt", printed(func(a *cli.App) {
		a.Headed(clientRows(all, false, false, now))
		a.Headed(clientRows(all, true, true, now))
		showClient(a, &shownClientJSON{all[0], []clientUseJSON{{"publish", "orders", "", ""}, {"subscribe", "", "prices.>", ""}, {"consume", "returns", "", "refunds"}}, true})
	}))
}

// A node that several pages name is named once, and a disconnect does not claim to be complete.
func TestUnlistedNodes(t *testing.T) {
	out := disconnectedJSON{0, newClientsJSON()}
	out.add(nil, []*adminv1.UnlistedNode{{Node: 2}})
	out.add(nil, []*adminv1.UnlistedNode{{Node: 2}, {Node: 3}})
	if err := out.missedError(nil); err == nil || !strings.HasSuffix(err.Error(), ": node 2 does not answer, node 3 does not answer") {
		t.Error(err)
	}
}
