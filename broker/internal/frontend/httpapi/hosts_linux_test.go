package httpapi_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// from returns the user on another host.
func (u *user) from(host int) *user {
	other := *u
	other.transport = u.transport.Clone()
	other.transport.DialContext = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(host/250), byte(1+host%250))}}).DialContext
	u.t.Cleanup(other.transport.CloseIdleConnections)
	return &other
}

func TestHostsShareAClient(t *testing.T) {
	audit := filepath.Join(t.TempDir(), "audit")
	n, u := visitSecure(t, func(c *env.Config) { c.AuditLog = audit })
	shop := team(t, n, catalog.StreamSpec{Name: "shop"})
	for host := range 40 {
		u.from(host).do(200, "POST /v1/publish/shop", "", shop...)
	}
	u.do(200, "GET /metrics", "", shop...).has("\ntidewire_producers 9\n")
	u.from(76).do(403, "POST /v1/publish/other", "", shop...)
	StopNode(t, n)
	if lines, _ := os.ReadFile(audit); !strings.Contains(string(lines), "127.1.0.77:") {
		t.Errorf("the audit log lacks the address of the refused client:\n%s", lines)
	}
}
