//go:build sim

package engine_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client that does not wait for space fails only if the partition cannot take its record.
func TestFailFastOnFullDisks(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	roomy := *nodes[0].Config()
	publish := func() error {
		c, err := client.Connect(t.Context(), nodes[1].Addr().String(), client.WithFailFast(true))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Publish(Short(t), client.Message{Subject: "a"})
		return err
	}
	fill := func(n *node.Node) {
		FillDisk(t, n)
		Eventually(t, "the disk stays full", n.Disk.Space.Stays.Load)
	}
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "a", Replicas: 3})
	fill(nodes[0])
	Eventually(t, "the full node leads again, as it may after an election", func() bool {
		_, err := nodes[1].Placer.Transfer(Short(t), api.TransferRequest{Stream: st, To: nodes[0].Identity.Node})
		return err == nil
	})
	if err := publish(); err != nil {
		t.Errorf("with one full disk: %v", err)
	}
	fill(nodes[1])
	fill(nodes[2])
	if e, ok := errors.AsType[*client.Error](publish()); !ok || e.Detail != wire.DetailDiskFull || e.Transient {
		t.Errorf("with three full disks: %v", e)
	}
	for _, n := range nodes {
		cfg := *n.Config()
		cfg.MinFree = roomy.MinFree
		if _, _, err := n.Reconfigure(cfg); err != nil {
			t.Fatal(err)
		}
	}
	if err := publish(); err != nil {
		t.Errorf("right after space was freed: %v", err)
	}
}

// A leader with room refuses what its full followers would not take.
func TestFailFastOnFullFollowers(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "a", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	followers := slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
	PutConsumer(t, leader, st.ID, "old", Positions("a"))
	for _, n := range followers {
		FillDisk(t, n)
	}
	Eventually(t, "the leader knows", func() bool { return leader.Peers.CheckRoom(st, 0) != nil })
	c, err := client.Connect(t.Context(), leader.Addr().String(), client.WithFailFast(true))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	defer consume.Of(ReplicaOn(t, leader, st)).Claim("new")() // as a join that came before the leader knew
	_, published := c.Publish(Short(t), client.Message{Subject: "a"})
	_, joined := c.Consumer(Short(t), "new", "a")
	for what, err := range map[string]error{"publish": published, "join": joined} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != wire.CodeOverloaded || e.Transient || e.Stream != "a" {
			t.Errorf("%s: %v", what, err)
		}
	}
	admin := adminv1.NewConsumerServiceClient(Administer(t, leader).Conn)
	_, err = admin.DeleteConsumer(Short(t), &adminv1.DeleteConsumerRequest{Consumer: "old"})
	if e := errorinfo.Decode(err); e.Detail != wire.DetailDiskFull || e.Consumer != "old" {
		t.Errorf("removing a consumer: %v", err)
	}
	var created NatsError
	nats := ConnectNATS(t, leader, "", nil)
	nats.Expect("PONG")
	nats.Ask("$JS.API.CONSUMER.CREATE.a.n",
		`{"stream_name":"a","config":{"durable_name":"n","ack_policy":"explicit"}}`, &created)
	if !strings.Contains(created.Error.Description, "the disk is almost full") {
		t.Errorf("creating a NATS consumer: %+v", created)
	}
	if end := ReplicaOn(t, leader, st).Raft.Log().Bounds().End; end != 0 {
		t.Errorf("the leader has written %d refused records", end)
	}
	StopNode(t, followers[0])
	Eventually(t, "a node that is down may have room", func() bool { return leader.Peers.CheckRoom(st, 0) == nil })
}
