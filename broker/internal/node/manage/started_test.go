//go:build !sim

package manage_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// probingHost asks /readyz just before the node opens its NATS port.
type probingHost struct {
	sys.OS
	nats, client, answer string
}

func (h *probingHost) Listen(address string) (sys.Listener, error) {
	if address == h.nats {
		probe := http.Client{Timeout: Patience, Transport: &http.Transport{DisableKeepAlives: true}}
		got, err := probe.Get("http://" + h.client + "/readyz")
		if err != nil {
			return nil, err
		}
		defer got.Body.Close()
		body, _ := io.ReadAll(got.Body) // the test checks it
		h.answer = string(body)
	}
	l, err := h.OS.Listen(address)
	if err == nil {
		h.client = l.Addr().String()
	}
	return l, err
}

func TestNotReadyBeforeAllPortsListen(t *testing.T) {
	t.Parallel()
	host := &probingHost{nats: "localhost:0"}
	cfg := env.Config{Address: "127.0.0.1:0", NATSAddress: host.nats, DataDir: t.TempDir(), Dev: true}
	n, err := node.Start(t.Context(), host, cfg, env.Version)
	if err != nil {
		t.Fatal(err)
	}
	if StopNode(t, n); !strings.Contains(host.answer, "[-] started") {
		t.Errorf("/readyz answers %q", host.answer)
	}
}
