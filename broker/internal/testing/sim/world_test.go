//go:build sim

package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// These flags only print. They do not change the course of a run.
var (
	printStory  = flag.Bool("story", false, "print each fault")
	printLogs   = flag.String("log", "", "print the node logs from this level")
	printStacks = flag.Bool("stacks", false, "print all goroutines at the first failure")
	printWrites = flag.Bool("writes", false, "print each write to a connection")
)

func TestMain(m *testing.M) { Main(m.Run) }

// world is a network with machines and clients.
type world struct {
	t        *testing.T
	ctx      context.Context // ends with the test
	began    time.Time
	net      *Network
	machines []*machine
	clients  []*Host // the first one is the operator's
	failures map[string]int
	keepCut  func() // repeats the cuts that outlast heal; may be nil

	// A test may change these before it adds machines. heal returns to the first two.
	link      Link
	syncTime  time.Duration
	configure func(*machine, *env.Config) // changes the settings of each start; may be nil
	shape

	// With certificates, these give the credentials of admin, and of connect if it has no options. They may be nil.
	clientProof func() []client.Option
	adminProof  func(*machine) credentials.TransportCredentials
}

// newWorld returns a world without machines.
func newWorld(t *testing.T) *world {
	w := &world{t: t, ctx: t.Context(), began: time.Now(), net: NewNetwork(), failures: map[string]int{},
		link: LAN, syncTime: time.Millisecond, shape: usualShape}
	w.net.Print = *printWrites
	w.newHost()
	t.Cleanup(func() {
		for _, m := range w.machines {
			m.kill()
			delete(mounts, m.disk.Dir())
		}
	})
	return w
}

// newCluster returns a world with a cluster that is ready.
func newCluster(t *testing.T, nodes int) *world {
	w := newWorld(t)
	w.boot(nodes)
	return w
}

// boot adds machines, starts them one after the other, and waits until the cluster is ready.
func (w *world) boot(count int) {
	w.t.Helper()
	w.net.SetLink(w.link)
	for range count {
		m := w.addMachine()
		m.start()
		w.await("start", patience, m.started)
	}
	w.await("start", patience, w.settled)
}

// heal ends all faults, and starts the nodes that are down, except one that has to stay down.
func (w *world) heal() {
	w.say("heal")
	if w.net.Heal(); w.keepCut != nil {
		w.keepCut()
	}
	w.net.SetLink(w.link)
	for _, m := range w.machines {
		m.repair()
		m.start()
	}
}

// say tells the story of a run.
func (w *world) say(format string, args ...any) {
	text := fmt.Sprintf(format, args...) // in every run: the first formatting of a message fills caches that the nodes use too
	if *printStory {
		preserveRandomState(func() { fmt.Printf("%10.4f %s\n", time.Since(w.began).Seconds(), text) })
	}
}

// fail reports the first three failures of a kind. Any goroutine may call it, also after the test.
func (w *world) fail(kind, format string, args ...any) {
	if w.ctx.Err() != nil {
		return
	}
	w.t.Helper()
	if *printStacks && len(w.failures) == 0 {
		_ = pprof.Lookup("goroutine").WriteTo(os.Stdout, 1)
	}
	if w.failures[kind]++; w.failures[kind] <= 3 {
		w.t.Errorf("at %.4f [%s] %s", time.Since(w.began).Seconds(), kind, fmt.Sprintf(format, args...))
	}
}

// patience is how long anything may take after the last fault.
const patience = 3 * time.Minute

// await waits until check returns nil. After the limit, it ends the test with the last error.
func (w *world) await(kind string, limit time.Duration, check func() error) {
	w.t.Helper()
	if err := within(limit, check); err != nil {
		w.fail(kind, "after %v: %v", limit, err)
		w.t.FailNow()
	}
}

// until waits for an event.
func (w *world) until(event string, happened func() bool) {
	w.t.Helper()
	w.await(event, patience, func() error {
		if !happened() {
			return errors.New("it has not happened")
		}
		return nil
	})
}

// catch returns at most one step after an event. The steps of await and until grow.
func (w *world) catch(event string, limit, step time.Duration, happened func() bool) {
	w.t.Helper()
	for began, tick := time.Now(), time.Tick(step); !happened(); <-tick {
		if time.Since(began) >= limit {
			w.t.Fatalf("no %s after %v: %v", event, limit, w.settled())
		}
	}
}

// within calls check until it returns nil or the limit has passed, and returns its last result.
func within(limit time.Duration, check func() error) error {
	for began := time.Now(); ; time.Sleep(10*time.Millisecond + time.Since(began)/10) {
		if err := check(); err == nil || time.Since(began) >= limit {
			return err
		}
	}
}

// addresses lists a port of all machines, without one unless that is nil.
func (w *world) addresses(port string, except *machine) string {
	var all []string
	for _, m := range w.machines {
		if m != except {
			all = append(all, m.ip.String()+port)
		}
	}
	return strings.Join(all, ",")
}

// newHost adds a host for a client.
func (w *world) newHost() *Host {
	h := w.net.Boot(netip.AddrFrom4([4]byte{127, 0, 1, byte(len(w.clients) + 1)}), nil)
	w.clients = append(w.clients, h)
	return h
}

// connect returns a Go client that knows all nodes, on its own host.
func (w *world) connect(options ...client.Option) *client.Client {
	if w.clientProof != nil && len(options) == 0 {
		options = w.clientProof()
	}
	options = append(options, client.WithDialer(w.newHost().DialContext))
	c := must(client.Connect(w.ctx, w.addresses(clientPort, nil), options...))
	w.t.Cleanup(func() { go c.Close() })
	return c
}

// admin calls the admin API of a node.
func (w *world) admin(m *machine, call func(context.Context, *grpc.ClientConn) error) error {
	options := grpcOptions(w.clients[0])
	if w.adminProof != nil {
		options = append(options, grpc.WithTransportCredentials(w.adminProof(m)))
	}
	conn := must(grpc.NewClient("passthrough:///"+m.address(), options...))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second)
	defer cancel()
	return call(ctx, conn)
}

// create creates a stream, and waits until its partitions have leaders. By default, the shape gives its replicas.
func (w *world) create(s *adminv1.Stream) {
	w.t.Helper()
	if s.Replicas == 0 {
		s.Replicas = uint32(min(w.replicas, len(w.machines)))
	}
	if w.huge() {
		s.MaxRecordBytes = wire.MaxRecord
	}
	err := w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(c).CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: s})
		return err
	})
	if err != nil {
		w.t.Fatalf("create %s: %v", s.Name, err)
	}
	w.await("create", patience, w.settled)
}
