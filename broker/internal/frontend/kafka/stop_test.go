package kafka_test

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// franz-go fails its records if one of these connections ends with EOF.
func TestStopResetsConnectionsWithoutAResponse(t *testing.T) {
	check := func(t *testing.T, n *node.Node, dial func() *rawClient) {
		conns := map[string]*rawClient{"accepted": dialRaw(t, n), "silent": dial(), "after ApiVersions": dial()}
		askRaw[*kmsg.ApiVersionsResponse](conns["after ApiVersions"], &kmsg.ApiVersionsRequest{})
		nodetest.StopNode(t, n)
		for name, c := range conns {
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("%s: %v, want a reset", name, err)
			}
		}
	}
	t.Run("plain", func(t *testing.T) {
		n := loneNode(t)
		check(t, n, func() *rawClient { return dialRaw(t, n) })
	})
	t.Run("TLS", func(t *testing.T) {
		n := nodetest.StartSecure(t, nodetest.NewCA(t), withDoor)
		check(t, n, func() *rawClient {
			c := tls.Client(dialRaw(t, n).Conn, &tls.Config{InsecureSkipVerify: true})
			if err := c.Handshake(); err != nil {
				t.Fatal(err)
			}
			return &rawClient{t, c}
		})
	})
}

func TestDrainingNodeAnswersNewConnections(t *testing.T) {
	n := loneNode(t, func(c *env.Config) { c.DrainTimeout = nodetest.Patience })
	dialRaw(t, n).create("big", 1)
	native, slow := nodetest.Connect(t, n), nodetest.Connect(t, n)
	slow.Subscribe(wire.Subscribe{Filter: "big", Credit: 64 << 20}) // it reads nothing, which prolongs the drain
	for range 32 {
		nodetest.Publish(t, n, n.Catalog.State().StreamOf("big"), nodetest.Values("big", 1, "%d"+strings.Repeat("x", 500_000))...)
	}
	var stopping sync.WaitGroup
	defer stopping.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopping.Go(func() { _ = n.Stop(ctx) })
	native.Recv(wire.OpGoaway)
	wantCode(t, dialRaw(t, n).metadata("big").Topics[0].ErrorCode, nil, nil, "")
}
