package kafka_test

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client that may speak Kafka gets no native frame, which it would read as a huge length. Native clients still do.
func TestNoNativeFrameForKafkaClients(t *testing.T) {
	t.Parallel()
	impatient := func(c *env.Config) { c.HandshakeTimeout = time.Second }
	t.Run("silent", func(t *testing.T) {
		t.Parallel()
		n := loneNode(t, impatient)
		native := nodetest.Dial(t, n)
		native.Send([]byte(wire.Magic))
		dialRaw(t, n).ended()
		native.RecvError(wire.CodeIdle)
	})
	t.Run("silent after TLS", func(t *testing.T) {
		t.Parallel()
		ca := nodetest.NewCA(t)
		certs, err := creds.Open(ca.Client("shop"), creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		config := certs.ClientConfig("127.0.0.1", "")
		config.NextProtos = nil
		c := dialRaw(t, nodetest.StartSecure(t, ca, withDoor, impatient))
		c.Conn = tls.Client(c.Conn, config)
		c.ended()
	})
	t.Run("connection limit", func(t *testing.T) {
		t.Parallel()
		n := loneNode(t, func(c *env.Config) { c.MaxConnections = 1 })
		nodetest.Connect(t, n)
		silent, asking, native := dialRaw(t, n), dialRaw(t, n), nodetest.Dial(t, n)
		native.Send(nodetest.Hello().AppendTo([]byte(wire.Magic), 0))
		asking.send(&kmsg.ApiVersionsRequest{})
		native.RecvError(wire.CodeOverloaded)
		asking.ended()
		silent.ended()
	})
	t.Run("shutdown", func(t *testing.T) {
		t.Parallel()
		n := loneNode(t)
		c := dialRaw(t, n)
		nodetest.Eventually(t, "the node has the connection", func() bool { return n.Connections.Load() == 1 })
		nodetest.StopNode(t, n)
		c.ended()
	})
}
