//go:build sim

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const externalPort, externalNATSPort = ":7430", ":4230"

// outsider is a host behind NAT. It reaches only the external addresses, which no other host can resolve.
type outsider struct {
	w     *world
	host  *Host
	names map[int]string // the external host of each machine
}

// newOutsider returns a cluster of three nodes, and a host outside it.
func newOutsider(t *testing.T) (*world, *outsider) {
	w := newWorld(t)
	o := &outsider{w, w.newHost(), map[int]string{1: "a.example", 2: "b.example", 3: "c.example"}}
	w.configure = func(m *machine, cfg *env.Config) {
		if name := o.names[m.id]; name != "" {
			cfg.ExternalAdvertise, cfg.ExternalAddress = name+":443", m.ip.String()+externalPort
			cfg.NATSExternalAdvertise = name + externalNATSPort
		}
	}
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 1})
	return w, o
}

func (o *outsider) dial(ctx context.Context, address string) (net.Conn, error) {
	for _, m := range o.w.machines {
		switch address {
		case o.names[m.id] + ":443":
			return o.host.DialContext(ctx, m.ip.String()+externalPort)
		case o.names[m.id] + externalNATSPort:
			return o.host.DialContext(ctx, m.ip.String()+externalNATSPort)
		}
	}
	if !strings.Contains(address, ".example:") {
		o.w.fail("address", "an outside client has learned %s", address)
	}
	return nil, errors.New("no route to " + address)
}

func (o *outsider) dialNetwork(ctx context.Context, _, address string) (net.Conn, error) {
	return o.dial(ctx, address)
}

// Dial implements nats.CustomDialer.
func (o *outsider) Dial(_, address string) (net.Conn, error) { return o.dial(o.w.ctx, address) }

// fresh makes franz-go notice a node that has returned. By default, that takes five minutes.
var fresh = kgo.MetadataMaxAge(10 * time.Second)

func (o *outsider) kafka(name string, options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(name+":443"), kgo.Dialer(o.dialNetwork), kgo.AlwaysRetryEOF(), fresh)...))
}

// publishers returns a client of each protocol that discovers nodes. They know only one name, and report no offsets.
func (o *outsider) publishers(name string) map[string]publisher {
	native, kafka := must(client.Connect(o.w.ctx, name+":443", client.WithDialer(o.dial))), o.kafka(name)
	service := logv1.NewLogServiceClient(must(grpcbalance.NewClient("tidewire:///"+name+":443",
		append(grpcOptions(o.host), grpc.WithContextDialer(o.dial))...)))
	js := must(jetstream.New(must(nats.Connect(name+externalNATSPort, nats.SetCustomDialer(o), nats.SkipHostLookup()))))
	return map[string]publisher{
		"Go": func(ctx context.Context, id string) (uint64, error) {
			return 0, errorOf(native.Publish(ctx, client.Message{Subject: "a", ID: id, Value: valueOf(id)}))
		},
		"gRPC": func(ctx context.Context, id string) (uint64, error) {
			m := &logv1.Message{Subject: "a", Id: id, Value: valueOf(id)}
			return 0, errorOf(service.Produce(ctx, &logv1.ProduceRequest{Message: m}))
		},
		"NATS": func(ctx context.Context, id string) (uint64, error) {
			return 0, errorOf(js.Publish(ctx, "a", valueOf(id), jetstream.WithMsgID(id)))
		},
		"Kafka": produceOnce(kafka),
	}
}

// produceOnce leaves the retries to franz-go, which stores no record twice.
func produceOnce(c *kgo.Client) publisher {
	return func(ctx context.Context, id string) (uint64, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		return 0, c.ProduceSync(ctx, &kgo.Record{Topic: "a", Value: valueOf(id)}).FirstErr()
	}
}

// Each node in turn is killed, and returns under another external name. So the clients' first address ends too.
func TestOutsideClientsFollowTheNodes(t *testing.T) {
	w, o := newOutsider(t)
	all := o.publishers(o.names[1])
	all["insideKafka"], all["insideGRPC"] = produceOnce(w.connectKafka(fresh)), w.grpcPublisher("a")
	all["insideNATS"] = w.natsPublisher("a", w.machines[0])
	for _, m := range w.machines {
		time.Sleep(20 * time.Second)
		w.publishWithEach(all, fmt.Sprint("with", m.id), 20*time.Second)
		m.kill()
		w.publishWithEach(all, fmt.Sprint("without", m.id), 20*time.Second)
		o.names[m.id] = "new-" + o.names[m.id]
		m.start()
		w.await("restart", patience, w.settled)
	}
	for _, m := range w.machines { // two of them forward
		name := o.names[m.id]
		web := http.Client{Transport: &http.Transport{DialContext: o.dialNetwork}}
		answer := must(web.Post("http://"+name+":443/v1/publish/a", "", bytes.NewReader(valueOf(fmt.Sprint("HTTP", m.id)))))
		if answer.Body.Close(); answer.StatusCode != http.StatusOK {
			t.Errorf("HTTP at %s: %s", name, answer.Status)
		}
	}

	want := 6*len(all) + 3
	if got := len(w.read(must(client.Connect(w.ctx, o.names[1]+":443", client.WithDialer(o.dial))), "a", 1)); got != want {
		t.Errorf("%d records, want %d", got, want)
	}
	group := o.kafka(o.names[2], kgo.ConsumerGroup("g"), kgo.ConsumeTopics("a"))
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	for got := 0; got < want && w.ok(ctx.Err(), "poll"); {
		got += group.PollFetches(ctx).NumRecords()
	}
	w.ok(group.CommitUncommittedOffsets(ctx), "commit")
}

// checkTold checks the addresses that all nodes give at a port, in TOPOLOGY and NOT_LEADER. want is by node.
func (o *outsider) checkTold(port string, want ...string) {
	w := o.w
	w.t.Helper()
	for _, m := range w.machines {
		if o.names[m.id] == "" {
			continue
		}
		c := &rawConn{Conn: must(o.host.DialContext(w.ctx, m.ip.String()+port)), t: w.t}
		hello := wire.Hello{MinVersion: 1, MaxVersion: 1, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit}
		must(c.Write(hello.AppendTo([]byte(wire.Magic), 0)))
		c.expect(wire.OpWelcome)
		must(c.Write((&wire.Metadata{Select: wire.SelectAll}).AppendTo(nil, 1)))
		var top wire.Topology
		w.ok(top.Decode(c.expect(wire.OpTopology)), "topology")
		got := make([]string, len(want))
		for _, n := range top.Nodes {
			got[n.ID-1] = n.Address
		}
		if !slices.Equal(got, want) {
			w.t.Errorf("node %d tells %q, want %q", m.id, got, want)
		}
		if leader := w.leader("a"); m != leader {
			must(c.Write((&wire.Open{Stream: top.Streams[0].ID, MapVersion: top.Streams[0].MapVersion}).AppendTo(nil, 2)))
			var e wire.Error
			if w.ok(e.Decode(c.expect(wire.OpError)), "error"); e.Leader != want[leader.id-1] {
				w.t.Errorf("node %d names the leader %q, want %q", m.id, e.Leader, want[leader.id-1])
			}
		}
	}
}

func TestOutsideAndInsideAddresses(t *testing.T) {
	w, o := newOutsider(t)
	o.checkTold(clientPort, "127.0.0.1:7420", "127.0.0.2:7420", "127.0.0.3:7420")
	o.checkTold(externalPort, "a.example:443", "b.example:443", "c.example:443")

	// An older leader of the catalog drops the address.
	m := w.machines[2]
	announced := m.node().Peers.Member()
	announced.External, announced.Boot = "", announced.Boot+1
	w.ok(m.node().Peers.Count(), "count")
	w.ok(m.node().Catalog.Announce(w.ctx, announced), "announce")
	time.Sleep(time.Second)
	o.checkTold(externalPort, "a.example:443", "b.example:443", "c.example:443")

	m.kill()
	delete(o.names, m.id)
	m.start()
	w.await("restart", patience, w.settled)
	w.awaitFinding("Node 3 has no external address")
	time.Sleep(5 * time.Second)
	o.checkTold(externalPort, "a.example:443", "b.example:443", "127.0.0.3:7420")
	nc := must(nats.Connect("a.example"+externalNATSPort, nats.SetCustomDialer(o), nats.SkipHostLookup()))
	if got := nc.DiscoveredServers(); !slices.Equal(got, []string{"nats://b.example:4230"}) {
		t.Errorf("a NATS client learns %q", got)
	}
}
