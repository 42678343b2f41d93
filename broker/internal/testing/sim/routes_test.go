//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// detour is the network of a client that reaches the nodes only by its routes. All other addresses are silent.
type detour struct {
	w      *world
	host   *Host
	routes map[string]func() *machine
	dials  int // along the routes
}

// newDetour returns a cluster in which each node leads one of the streams a, b and c.
func newDetour(t *testing.T) *detour {
	w := newCluster(t, 3)
	for _, name := range []string{"a", "b", "c"} {
		w.create(&adminv1.Stream{Name: name})
	}
	turn := 0
	d := &detour{w: w, host: w.newHost(), routes: map[string]func() *machine{
		"round-robin:1": func() *machine { turn++; return w.machines[turn%3] },
		"random:1":      func() *machine { return w.machines[rand.N(3)] },
	}}
	for i, m := range w.machines {
		d.forward(fmt.Sprint("forward:", i+1), m)
	}
	return d
}

const allForwards = "forward:1,forward:2,forward:3"

func (d *detour) forward(address string, to *machine) {
	d.routes[address] = func() *machine { return to }
}

func (d *detour) dial(ctx context.Context, address string) (net.Conn, error) {
	if route := d.routes[address]; route != nil {
		d.dials++
		return d.host.DialContext(ctx, route().address())
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (d *detour) connect(addresses string) *client.Client {
	c := must(client.Connect(d.w.ctx, addresses, client.WithDialer(d.dial)))
	d.w.t.Cleanup(func() { go c.Close() })
	return c
}

// use publishes to streams and reads the records, all within a limit.
func (d *detour) use(c *client.Client, limit time.Duration, streams ...string) {
	d.w.t.Helper()
	ctx, cancel := context.WithTimeout(d.w.ctx, limit)
	defer cancel()
	for _, name := range streams {
		ack, err := c.Publish(ctx, client.Message{Subject: name})
		if err != nil {
			d.w.t.Fatalf("publish to %s: %v", name, err)
		}
		if got, err := c.Fetch(ctx, name, 0, client.FromOffset(ack.Offset)); err != nil || len(got.Records) != 1 {
			d.w.t.Fatalf("fetch from %s: %+v, %v", name, got, err)
		}
	}
}

func TestRoutesReachAllLeaders(t *testing.T) {
	d := newDetour(t)
	for _, addresses := range []string{allForwards, "round-robin:1", "random:1"} {
		for range 10 {
			d.use(d.connect(addresses), time.Second, "a", "b", "c")
		}
	}
}

func TestRoutesThatLeadToOtherNodes(t *testing.T) {
	d := newDetour(t)
	for i, m := range d.w.machines {
		d.forward(m.address(), d.w.machines[(i+1)%3])
	}
	d.use(d.connect(d.w.addresses(clientPort, nil)), time.Second, "a", "b", "c")
	c := d.connect(allForwards)
	for turn := range 4 {
		d.use(c, time.Second, "a", "b", "c")
		for i := range 3 {
			d.forward(fmt.Sprint("forward:", i+1), d.w.machines[(i+turn+1)%3])
		}
		d.host.Reset()
	}
}

// The balancers have no health check: they keep sending connections to the node that has failed.
func TestRoutesFailOver(t *testing.T) {
	d := newDetour(t)
	for _, addresses := range []string{allForwards, "round-robin:1", "random:1"} {
		for i, fault := range []func(*machine){(*machine).kill, (*machine).cutPower, (*machine).isolate} {
			c := d.connect(addresses)
			must(c.Publish(d.w.ctx, client.Message{Subject: "a"}))
			fault(d.w.leader("a"))
			ctx, cancel := context.WithTimeout(d.w.ctx, 5*time.Second)
			if _, err := c.Publish(ctx, client.Message{Subject: "a"}); err != nil {
				t.Errorf("%s, fault %d: %v", addresses, i, err)
			}
			cancel()
			d.w.heal()
			d.w.await("recovery", time.Minute, d.w.settled)
			d.use(c, 5*time.Second, "a", "b", "c")
			c.Close()
		}
	}
}

func TestRoutesThatMissTheLeader(t *testing.T) {
	d := newDetour(t)
	leader := d.w.leader("a")
	d.forward("sticky:1", d.w.machines[leader.id%3])
	c := d.connect("sticky:1")
	for name, call := range map[string]func(context.Context) error{
		"Publish":   func(ctx context.Context) error { _, err := c.Publish(ctx, client.Message{Subject: "a"}); return err },
		"Subscribe": func(ctx context.Context) error { _, err := c.Subscribe(ctx, "a"); return err },
		"Queue":     func(ctx context.Context) error { _, err := c.Queue(ctx, "q", "a"); return err },
	} {
		ctx, cancel := context.WithTimeout(d.w.ctx, 10*time.Second)
		err := call(ctx)
		cancel()
		if !errors.Is(err, client.ErrUnreachable) || !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), leader.address()) || !strings.Contains(err.Error(), "advertise-external") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if d.dials > 45 {
		t.Errorf("%d connections in 30 seconds", d.dials)
	}
	d.forward("sticky:1", leader)
	d.use(c, 10*time.Second, "a")
}

// For this client, all advertised addresses lead to another cluster with the same streams.
func TestRoutesToAnotherCluster(t *testing.T) {
	d := newDetour(t)
	w, streams := d.w, []string{"a", "b", "c"}
	w.configure = func(_ *machine, cfg *env.Config) { cfg.Join, cfg.Secret = "", "" }
	other := w.addMachine()
	other.start()
	w.await("start", patience, other.started)
	for _, m := range w.machines {
		d.forward(m.address(), other)
	}
	there := d.connect(other.address())
	for _, name := range streams {
		must(there.CreateStream(w.ctx, client.StreamConfig{Name: name, Subjects: []string{name}}))
	}
	for _, addresses := range []string{allForwards, "round-robin:1", "random:1"} {
		d.use(d.connect(addresses), time.Second, streams...)
		conn := must(grpcbalance.NewClient("tidewire:///"+addresses, append(grpcOptions(d.host), grpc.WithContextDialer(d.dial))...))
		for i := range 12 {
			must(logv1.NewLogServiceClient(conn).Produce(w.ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: streams[i%3]}}))
			time.Sleep(100 * time.Millisecond)
		}
		conn.Close()
	}
	for _, st := range must(there.Streams(w.ctx)) {
		if st.Records() > 0 {
			t.Errorf("stream %s of the other cluster has %d records", st.Name, st.Records())
		}
	}
}

// All nodes advertise the balancer, so the address in NOT_LEADER does not say which one leads.
func TestRoutesWithOneAdvertisedAddress(t *testing.T) {
	const balancer = "balancer:7430"
	w, turn := newWorld(t), 0
	w.configure = func(_ *machine, cfg *env.Config) { cfg.ExternalAdvertise = balancer }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a"})
	d := &detour{w: w, host: w.newHost()}
	c := must(client.Connect(w.ctx, balancer, client.WithDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		turn++
		return d.host.DialContext(ctx, w.machines[turn%3].ip.String()+":7430")
	})))
	defer c.Close()
	for range 3 {
		d.use(c, time.Second, "a")
		w.leader("a").stop()
		d.use(c, 5*time.Second, "a")
		w.heal()
		time.Sleep(time.Minute) // the node takes its leadership back
	}
}
