package node_test

import (
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Every name stands for an existing field. Otherwise a renamed field would need a restart, and nothing would say so.
func TestReloadableFields(t *testing.T) {
	for name := range node.ReloadableFields {
		if _, ok := reflect.TypeFor[env.Config]().FieldByName(name); !ok {
			t.Errorf("Config has no field %s", name)
		}
	}
}

func TestReconfigure(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	before := n.Config()

	bad := *before
	bad.MaxRequests, bad.InFlightBytes, bad.MaxConnections = 7, 1, -1
	if changed, restart, err := n.Reconfigure(bad); err == nil || changed != nil || restart != nil ||
		!strings.Contains(err.Error(), "bytes in flight 1") || !strings.Contains(err.Error(), "connections -1") {
		t.Errorf("bad values: changed %v, restart %v, error %v", changed, restart, err)
	}
	if n.Config() != before {
		t.Error("a part of a refused configuration was taken over")
	}

	good := *before
	good.MaxConnections, good.IdleTimeout, good.KeepInterval, good.SegmentBytes, good.Logger = 1, time.Hour, time.Hour, 8<<20, nil
	changed, restart, err := n.Reconfigure(good)
	if want := []string{"MaxConnections", "IdleTimeout", "KeepInterval"}; err != nil || !slices.Equal(changed, want) {
		t.Errorf("changed %v, error %v; want %v", changed, err, want)
	}
	if !slices.Equal(restart, []string{"SegmentBytes"}) || n.Config().SegmentBytes != before.SegmentBytes || n.Config().Logger == nil {
		t.Errorf("restart %v, segment bytes %d", restart, n.Config().SegmentBytes)
	}
	// The next connection is one too many. The open one stays.
	Dial(t, n).RecvError(wire.CodeOverloaded)
	p.StreamOf("orders.new")
}

// The defaults that follow from a value that needs a restart wait for the restart too.
func TestReconfigureMemoryLimit(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 1 << 30 })
	before := *n.Config()
	for _, limit := range []int64{512 << 20, 2 << 30, 16 << 30} {
		cfg := before
		cfg.MemoryLimit = limit
		cfg.PublishMemory, cfg.HotMemory, cfg.OutboundMemory, cfg.InboundMemory, cfg.MaxConnections = 0, 0, 0, 0, 0
		changed, restart, err := n.Reconfigure(cfg)
		if err != nil || len(changed) > 0 || !slices.Equal(restart, []string{"MemoryLimit"}) {
			t.Errorf("%d: changed %v, restart %v, %v", limit, changed, restart, err)
		}
		if now := *n.Config(); now.PublishMemory != before.PublishMemory || now.MaxConnections != before.MaxConnections || now.MemoryLimit != before.MemoryLimit {
			t.Errorf("%d: the present configuration has changed", limit)
		}
	}
}

// A reload lowers a limit. A client goes on with the limit that WELCOME told it, and the next client is told the new one.
func TestReconfigureKeepsPromises(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	old := n.Config().Credit
	cfg := *n.Config()
	cfg.Credit = 2 << 20
	if _, _, err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	p.StreamOf("orders.new")
	sub := p.Subscribe(wire.Subscribe{Filter: "orders.>"})
	p.Send(wire.Credit{Bytes: uint64(old) - (1 << 20)}.AppendTo(nil, sub))
	pub := Connect(t, n)
	corr, _ := pub.Open(pub.StreamOf("orders.new"), Idempotent)
	pub.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("orders.new", 1, "v%d")...)))
	p.Receive(sub, 1)

	q := Connect(t, n)
	sub = q.Subscribe(wire.Subscribe{Filter: "nothing.>"})
	q.Send(wire.Credit{Bytes: uint64(old)}.AppendTo(nil, sub))
	q.RecvError(wire.CodeCredit)
}

// A thousand reloads run while clients publish. Each batch is acknowledged, in order.
func TestReconfigureUnderLoad(t *testing.T) {
	n := StartNode(t, t.TempDir())
	stop := make(chan struct{})
	var publishing sync.WaitGroup
	st := Connect(t, n).StreamOf("orders.new")
	for range 3 {
		p := Connect(t, n)
		corr, _ := p.Open(st, Idempotent)
		publishing.Go(func() {
			for sequence := uint64(0); ; sequence += 4 {
				select {
				case <-stop:
					return
				default:
				}
				p.Send(wire.AppendPublish(nil, corr, Batch(t, sequence, Values("orders.new", 4, "v%d")...)))
				p.Acks(corr, sequence, sequence+4)
			}
		})
	}
	base := *n.Config()
	for i := range 1000 {
		cfg := base
		cfg.KeepInterval = time.Duration(10+i%7) * time.Millisecond
		cfg.PublishMemory = int64(8+i%5) << 20
		cfg.HotMemory = int64(1 + i%3)
		cfg.InFlightBytes = int64(2+i%5) << 20
		cfg.MaxRequests = 8 + i%2
		if i%10 == 9 {
			cfg.InFlightBytes = 1
		}
		if _, _, err := n.Reconfigure(cfg); (err != nil) != (i%10 == 9) {
			t.Errorf("reload %d: %v", i, err)
		}
	}
	close(stop)
	publishing.Wait()
	if got := n.Config().InFlightBytes; got != int64(2+998%5)<<20 {
		t.Errorf("bytes in flight %d are not the last good ones", got)
	}
}
