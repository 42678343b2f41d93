// Package kafka runs programs written for Kafka against three nodes of build/tidewire.
//
//	make kafka            franz-go, sarama and kafka-go; kills and cuts; the mirror
//	make kafka-others     KafkaJS, @platformatic/kafka, kcat, rsyslog, sarama 1.38, confluent-kafka with two librdkafka versions, and Watermill
//	make kafka-franz      franz-go's own tests
//	ACCEPT_KFAKE=1 go test -run Clients .
//
// The last command runs the scenarios against kfake, franz-go's model of Kafka. If one fails there too, the fault is in the client or the test.
package kafka

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

const (
	tidewire   = "../../build/tidewire"
	partitions = 3 // of each topic: one for each node to lead
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// cluster is three brokers.
type cluster struct {
	access                   // of an administrator
	nodes   *harness.Cluster // nil for kfake
	client  *kgo.Client
	options []kgo.Opt // for connect
}

// startCluster starts nodes with Kafka's door. With certs, which is a directory of `tidewire cert init`, they use TLS.
func startCluster(t *testing.T, cfg harness.ClusterConfig, certs string) *cluster {
	t.Helper()
	if _, err := os.Stat(tidewire); err != nil {
		t.Fatalf("%v: run make build", err)
	}
	place := cfg.Place
	cfg.Place = func(i int, node *harness.Config) {
		node.Binary, node.Flags = tidewire, append(node.Flags, "--dev=false", "--kafka-enabled")
		if certs != "" {
			node.Flags = append(node.Flags, "--certs", certs)
		}
		if place != nil {
			place(i, node)
		}
	}
	c := &cluster{nodes: harness.NewCluster(t, cfg)}
	c.seeds = strings.Split(c.nodes.Addresses(), ",")
	if certs != "" {
		c.access = c.withCertificate(certs)
	}
	c.tidewire(t, "cluster", "status", "--wait", harness.Timeout.String())
	c.client = c.connect(t)
	return c
}

// tidewire runs a command as the administrator, and returns its output.
func (c *cluster) tidewire(t *testing.T, args ...string) string {
	t.Helper()
	args = slices.Concat([]string{tidewire}, args, []string{"--server", c.nodes.Addresses()})
	if c.ca != "" {
		args = append(args, "--certs", filepath.Dir(c.ca))
	}
	return harness.Command{Args: args}.Run(t)
}

// connect returns a client of franz-go that ends with the test.
func (c *cluster) connect(t *testing.T, more ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := newFranz(c.access, append(more, c.options...)...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

func (c *cluster) createTopic(t *testing.T, name string) {
	t.Helper()
	_, err := kadm.NewClient(c.client).CreateTopic(harness.Context(t), partitions, 3, nil, name)
	must(t, err)
}

// coordinator returns the node that coordinates all groups: the leader of the catalog.
func (c *cluster) coordinator(t *testing.T) *harness.Server {
	t.Helper()
	type node struct {
		ID   int
		Role string
	}
	var status struct{ Nodes []node }
	must(t, json.Unmarshal([]byte(c.tidewire(t, "cluster", "status", "--json", "--wait", harness.Timeout.String())), &status))
	at := slices.IndexFunc(status.Nodes, func(n node) bool { return n.Role == "leader" })
	if at < 0 {
		t.Fatalf("no node leads the catalog: %+v", status)
	}
	return c.nodes.Nodes[status.Nodes[at].ID-1] // nodes get their numbers in the order in which they join
}

// allLed returns an error unless each running node names running nodes as the coordinator and as the leaders of all partitions.
func (c *cluster) allLed(t *testing.T) error {
	for i, node := range c.nodes.Nodes {
		if !node.Running() {
			continue
		}
		broker := c.client.Broker(i + 1)
		found, err := (&kmsg.FindCoordinatorRequest{CoordinatorKey: "any"}).RequestWith(t.Context(), broker)
		if err != nil {
			return err
		}
		all, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), broker)
		if err != nil {
			return err
		}
		leaders := []int32{found.NodeID}
		for _, topic := range all.Topics {
			for _, p := range topic.Partitions {
				leaders = append(leaders, p.Leader)
			}
		}
		if slices.ContainsFunc(leaders, func(id int32) bool { return id < 1 || !c.nodes.Nodes[id-1].Running() }) {
			return fmt.Errorf("node %d names this coordinator and these leaders: %v", i+1, leaders)
		}
	}
	return nil
}

// committed returns the offsets of a group in the partitions of a topic, or 0 where it has none. It looks for the coordinator each time:
// for OffsetFetch alone, franz-go would keep asking a dead one.
func (c *cluster) committed(t *testing.T, group, topic string) (offsets [partitions]int64, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	found, err := (&kmsg.FindCoordinatorRequest{CoordinatorKey: group}).RequestWith(ctx, c.client)
	if err != nil || found.ErrorCode != 0 {
		return offsets, cmp.Or(err, errors.New("there is no coordinator"))
	}
	fetched, err := (&kmsg.OffsetFetchRequest{Group: group}).RequestWith(ctx, c.client.Broker(int(found.NodeID)))
	if err != nil {
		return offsets, err
	}
	for _, of := range fetched.Topics {
		for _, p := range of.Partitions {
			if of.Topic == topic {
				offsets[p.Partition] = max(p.Offset, 0)
			}
		}
	}
	return offsets, kerr.ErrorForCode(fetched.ErrorCode)
}

// await waits until check returns nil. If that takes too long, the test fails with the last error.
func await(t *testing.T, check func() error) {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for late := time.Now().Add(harness.Timeout); ; <-tick.C {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(late) || t.Failed() {
			t.Fatal(err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
