package port

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
)

// barePort returns a port that belongs to no node. It does not listen yet.
func barePort(t *testing.T, cfg env.Config) *Port {
	nodeEnv := env.New(t.Context(), sys.OS{}, cfg.WithDefaults(), env.Version)
	nodeEnv.Metrics = telemetry.New(telemetry.Config{State: func() telemetry.State { return telemetry.State{} }})
	return New(nodeEnv, nil, nil)
}

// When the port closes, it lets go of a refused client that stays.
func TestUnlistenClosesRefusedConnections(t *testing.T) {
	pt := barePort(t, env.Config{Address: "127.0.0.1:0"})
	if err := pt.Listen(); err != nil {
		t.Fatal(err)
	}
	client, err := net.Dial("tcp", pt.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	a := pt.accepting
	c, err := a.listener.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	a.refuse(c, 1, "", "too many connections")
	if a.refused[0] != c {
		t.Error("the refused connection is not held")
	}
	pt.Accept()
	pt.Unlisten()
	for _, c := range a.refused {
		if c != nil {
			t.Error("a refused connection is still held")
		}
	}
}

// However many connections come at once, accepting them takes only its share of the machine. A few do not wait, and the end of the node
// does not wait either.
func TestAcceptingIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		a := newAcceptor(&Port{Env: &env.Env{Ctx: ctx}}, nil)
		began := time.Now()
		for range acceptBurst / acceptCost {
			a.throttle()
		}
		if waited := time.Since(began); waited != 0 {
			t.Errorf("the first wait %s", waited)
		}
		const busy = 100 * time.Millisecond
		for range busy / acceptCost {
			a.throttle()
		}
		want := time.Duration(float64(busy) / acceptShare / float64(Cores))
		if waited := time.Since(began); waited < want-time.Millisecond || waited > want+time.Millisecond {
			t.Errorf("%s of work took %s, want %s", busy, waited, want)
		}
		end()
		began = time.Now()
		for range 100 {
			a.throttle()
		}
		if waited := time.Since(began); waited != 0 {
			t.Errorf("a node that ends waits %s", waited)
		}
	})
}
