package port

import (
	"io"
	"net"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
)

// A connection that is accepted while the port closes is closed, and the port does not wait for it.
func TestAdminAddressCloses(t *testing.T) {
	pt := barePort(t, env.Config{Address: "127.0.0.1:0", AdminAddress: "127.0.0.1:0"})
	if err := pt.Listen(); err != nil {
		t.Fatal(err)
	}
	pt.Accept()
	defer pt.Unlisten()
	pt.CloseAdminPort()
	ours, theirs := net.Pipe()
	pt.Connections.Add(1)
	pt.AdminPort.take(ours)
	pt.AdminPort.done.Wait()
	if _, err := theirs.Read(make([]byte, 1)); err != io.EOF {
		t.Error(err)
	}
	if got := pt.Connections.Load(); got != 0 {
		t.Errorf("%d connections are counted", got)
	}
}
