//go:build faults

package native_test

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/broker/internal/env"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// vanish has the kernel throw away everything that comes for the connection, including acknowledgements. For the other side that looks like
// a machine that has lost its power. Some kernels allow such a filter only to root.
func vanish(t *testing.T, p *WireClient) {
	t.Helper()
	raw, err := p.Conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	filter := []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K}}
	if cerr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &filter[0]})
	}); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}
}

// Half-open connections end, whether something waits for the client (the kernel sends it again) or not (keepalive).
func TestVanishedClients(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	producer := Connect(t, n)
	st := producer.StreamOf("gone")
	reader, idle := Connect(t, n), Connect(t, n)
	reader.Subscribe(wire.Subscribe{Filter: "gone"})
	vanish(t, reader)
	vanish(t, idle)
	producer.Fill(st, 0, Values("gone", 3, "%d"))
	Eventually(t, "both known to be gone", func() bool { return n.Connections.Load() == 1 })
	if n.Closures[env.ClosedVanished].Load() != 1 {
		t.Error("the reader's end was not counted")
	}
	Alive(t, producer)
}
