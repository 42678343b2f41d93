//go:build faults

package native_test

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// vanish has the kernel throw away everything that comes for the connection, including acknowledgements. For the other side that looks like
// a machine that has lost its power. Some kernels allow such a filter only to root.
func vanish(t *testing.T, c net.Conn) {
	t.Helper()
	_ = c.(*net.TCPConn).SetKeepAlive(false) // its probes would reach the node
	raw, err := c.(*net.TCPConn).SyscallConn()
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
	vanish(t, reader.Conn)
	vanish(t, idle.Conn)
	producer.Fill(st, 0, Values("gone", 3, "%d"))
	Eventually(t, "both known to be gone", func() bool { return n.Connections.Load() == 1 })
	if n.Closures[env.ClosedVanished].Load() != 1 {
		t.Error("the reader's end was not counted")
	}
	Alive(t, producer)
}

func TestVanishedKafkaAndNATSClients(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.KafkaEnabled = true })
	producer := Connect(t, n)
	st := producer.StreamOf("gone")
	encode := func(r kmsg.Request) string { return string(kmsg.NewRequestFormatter().AppendRequest(nil, r, 1)) }
	versions := encode(new(kmsg.ApiVersionsRequest))
	fetch := encode(&kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxWaitMillis: 5000, MinBytes: 1, MaxBytes: 1000,
		Topics: []kmsg.FetchRequestTopic{{Topic: "gone", Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1000}}}}})
	for _, requests := range []string{versions, versions + fetch} {
		c, err := net.Dial("tcp", n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = io.WriteString(c, requests)
		if _, err := c.Read(make([]byte, 1000)); err != nil {
			t.Fatal(err)
		}
		vanish(t, c)
	}
	reader := ConnectNATS(t, n, "", nil)
	reader.Expect("PONG")
	reader.Say("SUB gone 7\r\nPING\r\n")
	reader.Expect("PONG")
	vanish(t, reader.Conn)
	producer.Fill(st, 0, Values("gone", 3, "%d"))
	Eventually(t, "all are closed and counted", func() bool {
		return n.Connections.Load() == 1 && n.Failures.Totals()[failures.Labels{Kind: diagnose.ClientLost}] == 3
	})
}
