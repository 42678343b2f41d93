// Package brokertest runs real nodes of Tidewire inside a Go test.
//
//	func TestOrders(t *testing.T) {
//		c := brokertest.Start(t).Client()
//		ack, err := c.Publish(t.Context(), client.Message{Subject: "orders.new"})
//		…
//	}
//
// The nodes are those of broker.Start: they listen on loopback, and sync each record to a temporary directory. Each
// call of Start has ports and directories of its own, so tests can run in parallel. The nodes of a test do not gossip,
// because their addresses never change.
package brokertest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	client "github.com/tidewire/tidewire/client/go"
)

// waitLimit limits each wait. A test that reaches it has failed.
const waitLimit = time.Minute

// Cluster is one node or several, and a client of them. It is safe for concurrent use.
//
// Methods that take a testing.TB fail that test with Fatal. It may be a subtest of the one that called Start.
type Cluster struct {
	configs []broker.Config // one for each node
	client  *client.Client

	mu     sync.Mutex     // guards the fields below, and is held while nodes start or end
	nodes  []*node.Node   // in the order of configs; nil: the node does not run
	ending errgroup.Group // killed nodes that close their files
}

// Start starts a node and connects a client. When the test ends, it closes the client, ends the node and removes its
// data. If the test has failed, it then shows the end of the node's log.
//
// The node has Config.Dev, so the first publish to a subject creates its stream. It keeps no disk space in reserve.
func Start(t testing.TB, options ...Option) *Cluster {
	t.Helper()
	s := settings{nodes: 1}
	for _, o := range options {
		o(&s)
	}
	if s.nodes < 1 || s.nodes > maxNodes {
		t.Fatalf("brokertest: WithNodes(%d): give 1 to %d nodes", s.nodes, maxNodes)
	}
	needFiles(t, s.nodes)
	log := new(logTail)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(log)
		}
	})
	c := &Cluster{configs: s.configs(t, log.logger()), nodes: make([]*node.Node, s.nodes)}
	t.Cleanup(func() { c.close(t) })

	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	for i := range c.nodes { // one after the other, so that the first has the number 1
		if err := c.startLocked(ctx, i); err != nil {
			t.Fatalf("brokertest: %v", err)
		}
	}
	await(t, "the nodes do not find each other", c.completeLocked)
	var err error
	c.client, err = client.Connect(ctx, c.Address(), s.client...)
	if err != nil {
		t.Fatalf("brokertest: the client does not connect: %v", err)
	}
	return c
}

// needFiles fails the test if the process cannot open the files of so many nodes. They would refuse each other's
// connections, and Start would wait in vain.
func needFiles(t testing.TB, nodes int) {
	t.Helper()
	open, _ := os.ReadDir("/dev/fd") // if the system has no such directory, the nodes alone count
	limit := sys.OpenFileLimit()
	each := 12 + 3*port.Cores + 3*(nodes-1) // its files and listeners, its event loops, and its connections with the others
	if need := len(open) + nodes*each + sys.FileReserve(limit); need > limit {
		t.Fatalf(
			"brokertest: with these nodes, the process needs about %d open files, and its limit is %d: raise it (ulimit -n), or run fewer tests at once (-parallel)",
			need, limit)
	}
}

// configs returns the Config of each node. Their directories and ports last as long as the test.
func (s *settings) configs(t testing.TB, log *zap.Logger) []broker.Config {
	t.Helper()
	dir := t.TempDir()
	secret := rand.Text()
	all := make([]broker.Config, s.nodes)
	for i := range all {
		cfg := &all[i]
		name := fmt.Sprint("node", i+1)
		*cfg = broker.Config{
			Address:       anyPort,
			Dev:           true,
			MinFree:       -1,
			AutopilotFill: 1,
			SegmentBytes:  4 << 20,
			PoolBytes:     8 << 20,
		}
		for _, change := range s.changes {
			change(cfg)
		}
		cfg.DataDir = filepath.Join(dir, name)
		cfg.Logger = log.Named(name)
		if s.nodes > 1 {
			cfg.Secret = secret
		}
		if i > 0 {
			cfg.Join = all[0].Address
		}
		for _, address := range []*string{&cfg.Address, &cfg.AdminAddress, &cfg.NATSAddress, &cfg.KafkaAddress} {
			if *address == anyPort {
				*address = reservePort(t)
			}
		}
	}
	return all
}

// Client returns the client that Start has connected.
func (c *Cluster) Client() *client.Client { return c.client }

// Address returns the host:port of each node, separated by commas, as client.Connect takes them. Each also serves gRPC
// and HTTP.
func (c *Cluster) Address() string {
	return c.addresses(func(cfg *broker.Config) string { return cfg.Address })
}

// NATSAddress returns the host:port for NATS clients of each node, separated by commas. It is empty without WithNATS.
func (c *Cluster) NATSAddress() string {
	return c.addresses(func(cfg *broker.Config) string { return cfg.NATSAddress })
}

// addresses joins one address of each node with commas. of chooses the address in a node's Config.
func (c *Cluster) addresses(of func(*broker.Config) string) string {
	var all []string
	for i := range c.configs {
		if address := of(&c.configs[i]); address != "" {
			all = append(all, address)
		}
	}
	return strings.Join(all, ",")
}

// CreateStream creates a stream, and returns when all nodes that run know it.
func (c *Cluster) CreateStream(t testing.TB, cfg client.StreamConfig) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	st, err := c.client.CreateStream(ctx, cfg)
	if err != nil {
		t.Fatalf("brokertest: creating the stream %q: %v", cfg.Name, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	await(t, fmt.Sprintf("a node does not learn of the stream %q", cfg.Name), func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *node.Node) bool {
			return n != nil && n.Catalog.State().Streams[st.ID] == nil
		})
	})
}

// KillLeader kills the node that leads a partition, and returns its number, as in client.Partition.Leader. If the
// partition has no leader at the moment, it waits for one. It does not wait for the next leader.
//
// The node closes all its connections at once. It does not drain, hands over no leadership, and says nothing to clients
// or other nodes. So they see what they see after kill -9. Unlike a killed process, the node finishes the writes that
// it has begun, and closes its files.
func (c *Cluster) KillLeader(t testing.TB, stream string, partition uint32) (number uint64) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	var leader int
	await(t, fmt.Sprintf("partition %d of the stream %q gets no leader", partition, stream), func() bool {
		t.Helper()
		var err error
		leader, err = c.leaderLocked(stream, partition)
		if err != nil {
			t.Fatalf("brokertest: no leader to kill: %v", err)
		}
		return leader >= 0
	})
	number = c.nodes[leader].Identity.Node
	c.killLocked(leader)
	return number
}

// leaderLocked returns the index of the node that leads a partition, or -1 if none does yet. It returns an error if
// waiting cannot help.
func (c *Cluster) leaderLocked(stream string, partition uint32) (leader int, err error) {
	leader = -1
	running := 0
	err = fmt.Errorf("no node that runs knows the stream %q", stream)
	var placed []uint64
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		st := n.Catalog.State().Stream(stream)
		if st == nil {
			continue
		}
		if int(partition) >= len(st.Partitions) {
			return -1, fmt.Errorf("the stream %q has no partition %d, only 0 to %d", stream, partition,
				len(st.Partitions)-1)
		}
		placed = st.Partitions[partition].Nodes
		err = nil
		if p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: partition}]; p != nil && p.Raft.IsLeader() {
			leader = i
		}
	}
	for _, n := range c.nodes {
		if n != nil && slices.Contains(placed, n.Identity.Node) {
			running++
		}
	}
	if err == nil && running <= len(placed)/2 {
		err = fmt.Errorf("only %d of the partition's %d replicas run: call Restart first", running, len(placed))
	}
	return leader, err
}

// Restart starts all killed nodes again, with their data and at their addresses. It returns when all nodes reach each
// other. A node may still be copying the records that it has missed. If a node was killed with records in flight,
// Restart waits until three seconds after the kill.
func (c *Cluster) Restart(t testing.TB) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	if err := c.ending.Wait(); err != nil {
		t.Fatalf("brokertest: %v", err)
	}
	var starting errgroup.Group // all at once, because each waits for a majority
	for i, n := range c.nodes {
		if n == nil {
			starting.Go(func() error { return c.startLocked(ctx, i) })
		}
	}
	if err := starting.Wait(); err != nil {
		t.Fatalf("brokertest: %v", err)
	}
	await(t, "the nodes do not find each other", c.completeLocked)
}

// startLocked does what broker.Start does, but keeps the parts of the node, which can kill it.
func (c *Cluster) startLocked(ctx context.Context, i int) error {
	n, err := node.Start(ctx, sys.OS{}, env.Config(c.configs[i]), broker.Built)
	if err != nil {
		return fmt.Errorf("node %d does not start: %w", i+1, err)
	}
	n.Peers.StopGossip() // its probes of a killed node would outlive the test
	c.nodes[i] = n
	return nil
}

// completeLocked reports whether each node knows all the others.
func (c *Cluster) completeLocked() bool {
	return !slices.ContainsFunc(c.nodes, func(n *node.Node) bool { return !n.KnowsAllNodes(len(c.nodes)) })
}

// killLocked disconnects a node, and ends it in the background. c.ending gets an error if the node had failed, or
// cannot close its files.
func (c *Cluster) killLocked(i int) {
	n := c.nodes[i]
	c.nodes[i] = nil
	n.Config().Logger.Info("the test kills this node")
	err := n.Disconnect()
	c.ending.Go(func() error {
		n.Abort()
		if err := errors.Join(err, n.Err(), n.Stop(context.Background())); err != nil {
			return fmt.Errorf("node %d has failed: %w", i+1, err)
		}
		return nil
	})
}

// close ends everything. It kills the nodes, because a drain would only wait for clients that the test has left open.
func (c *Cluster) close(t testing.TB) {
	if c.client != nil {
		_ = c.client.Close() // a test that wants the results of its publishes calls Flush
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, n := range c.nodes {
		if n != nil {
			c.killLocked(i)
		}
	}
	if err := c.ending.Wait(); err != nil {
		t.Errorf("brokertest: %v", err)
	}
}

// await waits until done returns true. Otherwise it fails the test with the complaint.
func await(t testing.TB, complaint string, done func() bool) {
	t.Helper()
	deadline := time.Now().Add(waitLimit)
	for !done() {
		if time.Now().After(deadline) {
			t.Fatalf("brokertest: %s within %v", complaint, waitLimit)
		}
		time.Sleep(2 * time.Millisecond)
	}
}
