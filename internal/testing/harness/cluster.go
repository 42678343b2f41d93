package harness

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Cluster is several nodes that replicate. The first starts the cluster, and the others join it. Its methods may be
// called only by the goroutine of the test.
type Cluster struct {
	t     testing.TB
	cfg   ClusterConfig
	made  int // nodes
	Nodes []*Server
}

// ClusterConfig says how to run a cluster.
type ClusterConfig struct {
	Nodes int // default 3

	// Place changes the configuration of one node, counted from 0: for example its disk and its network.
	Place func(node int, cfg *Config)

	// Switch carries the connections between the nodes. Default: they connect directly.
	Switch *Switch
}

// clusterSecret is the secret that the nodes of a test share.
const clusterSecret = "TIDEWIRE_CLUSTER_SECRET=the secret of the nodes in this test"

// ClusterEnv is the environment that a node of a cluster needs.
func ClusterEnv() []string { return []string{clusterSecret} }

// NewCluster starts the nodes one after the other. They end with the test. With TIDEWIRE_TLS=1 they use TLS.
func NewCluster(t testing.TB, cfg ClusterConfig) *Cluster {
	t.Helper()
	if cfg.Nodes == 0 {
		cfg.Nodes = 3
	}
	if cfg.Switch != nil && secure() {
		t.Fatal("a switch cannot tell which node has dialled if the nodes use TLS: run this test without TIDEWIRE_TLS")
	}
	c := &Cluster{t: t, cfg: cfg}
	for range cfg.Nodes {
		c.Add()
	}
	return c
}

// Add starts another node of the cluster.
func (c *Cluster) Add() *Server {
	c.t.Helper()
	node := Config{Env: ClusterEnv(), Flags: c.certs()}
	if len(c.Nodes) > 0 {
		node.Flags = append(node.Flags, "--join", c.Addresses())
	}
	if c.cfg.Place != nil {
		c.cfg.Place(c.made, &node)
	}
	if c.cfg.Switch != nil {
		node.Address = cmp.Or(node.Address, FreeAddress(c.t))
		node.Flags = append(node.Flags, "--advertise", c.cfg.Switch.Port(node.Address))
	}
	s := NewServer(c.t, node)
	c.made++
	c.Nodes = append(c.Nodes, s)
	return s
}

// certs returns the flags for the certificates of nodes and clients.
func (c *Cluster) certs() []string {
	if !secure() {
		return nil
	}
	dir, err := certs()
	if err != nil {
		c.t.Fatal(err)
	}
	return []string{"--certs", dir.Path()}
}

// Tidewire runs a command of the binary with the addresses of all nodes, and returns its output.
func (c *Cluster) Tidewire(args ...string) string {
	c.t.Helper()
	args = append([]string{Binary(c.t, Plain)}, args...)
	return Command{Args: append(append(args, "--server", c.Addresses()), c.certs()...)}.Run(c.t)
}

// Addresses returns the addresses of all nodes, in the form that a client takes.
func (c *Cluster) Addresses() string {
	var all []string
	for _, s := range c.Nodes {
		all = append(all, s.Address())
	}
	return strings.Join(all, ",")
}

// Start starts nodes at the same time, and waits until all are ready. A node may have to wait for the others before it
// is ready.
func (c *Cluster) Start(nodes ...*Server) {
	c.t.Helper()
	if err := c.TryStart(nodes...); err != nil {
		c.t.Fatal(err)
	}
}

// TryStart is Start, but returns an error if a node does not start.
func (c *Cluster) TryStart(nodes ...*Server) error {
	errs := make([]error, len(nodes))
	var starting sync.WaitGroup
	for i, s := range nodes {
		starting.Go(func() { errs[i] = s.TryStart() })
	}
	starting.Wait()
	return errors.Join(errs...)
}

// Leader waits until a running node leads the partition, and returns that node. The leader may change at any time.
func (c *Cluster) Leader(j *Journal, partition uint32) *Server {
	c.t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	var err error
	for deadline := time.Now().Add(Timeout); time.Now().Before(deadline); <-tick.C {
		var leader *Server
		if leader, err = c.leader(j, partition); leader != nil {
			return leader
		}
	}
	c.t.Fatalf("no node leads partition %d of %s within %v: %v", partition, j.Stream, Timeout, err)
	return nil
}

// leader asks each node whether it leads. A deposed leader may still believe that it leads, so the newest epoch decides.
func (c *Cluster) leader(j *Journal, partition uint32) (leader *Server, err error) {
	epoch := uint64(0)
	for _, s := range c.Nodes {
		if !s.Running() {
			continue
		}
		top, asked := j.topology(s.Address(), 2*time.Second) // it may be paused or unreachable
		if asked != nil {
			err = asked
			continue
		}
		p := top.Streams[0].Partitions[partition]
		self := slices.ContainsFunc(top.Nodes, func(n wire.NodeInfo) bool {
			return n.ID == p.Leader && n.Bits&wire.NodeSelf != 0
		})
		if self && p.Epoch > epoch {
			leader = s
			epoch = p.Epoch
		}
	}
	return leader, err
}

// Topology asks a node for the description of the stream.
func (j *Journal) Topology(address string) (wire.Topology, error) {
	return j.topology(address, readTimeout)
}

func (j *Journal) topology(address string, limit time.Duration) (wire.Topology, error) {
	r, err := dialReader(j.Dial, address, limit)
	if err != nil {
		return wire.Topology{}, err
	}
	defer r.Close()
	return r.Topology(j.Stream)
}

// Others returns all nodes but one.
func (c *Cluster) Others(than *Server) []*Server {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(s *Server) bool { return s == than })
}

// ErrLost means that acknowledged records are missing.
var ErrLost = errors.New("acknowledged records are lost")

// Check runs Journal.Check on every node, up to the last acknowledged record. All nodes must also have the same bytes
// in the same batches. No producer may publish meanwhile.
func (c *Cluster) Check(j *Journal) (*Result, error) {
	var first *Result
	info, err := c.committed(j)
	if err != nil {
		return nil, err
	}
	for i, s := range c.Nodes {
		v, err := j.checkReplica(s.Address(), info)
		for began := time.Now(); errors.Is(err, &wire.Error{Code: wire.CodeNotLeader}) && time.Since(began) < Timeout; {
			<-time.After(50 * time.Millisecond) // a replica that has just moved here serves readers a moment later
			v, err = j.checkReplica(s.Address(), info)
		}
		if err == nil {
			err = v.Err()
		}
		if errors.Is(err, &wire.Error{Code: wire.CodeOffsetRange}) || v != nil && v.Lost > 0 {
			err = errors.Join(ErrLost, err)
		}
		if err != nil {
			return nil, fmt.Errorf("node %d: %w", i+1, err)
		}
		if first == nil {
			first = v
		}
		if !slices.Equal(v.digests, first.digests) {
			return nil, fmt.Errorf("nodes 1 and %d have different batches: the digests of the partitions are %x and %x",
				i+1, first.digests, v.digests)
		}
	}
	return first, nil
}

// MustCheck is Check, and fails the test if there is a problem.
func (c *Cluster) MustCheck(j *Journal) *Result {
	c.t.Helper()
	v, err := c.Check(j)
	if err != nil {
		c.t.Fatalf("check: %v", err)
	}
	return v
}

// committed describes the stream with the highest high watermark that any node returns. It is at least the end of the
// acknowledged records.
func (c *Cluster) committed(j *Journal) (*wire.StreamInfo, error) {
	var all wire.StreamInfo
	for i, s := range c.Nodes {
		top, err := j.Topology(s.Address())
		for began := time.Now(); errors.Is(err, &wire.Error{Code: wire.CodeShutdown}) && time.Since(began) < Timeout; {
			<-time.After(50 * time.Millisecond) // its disk has just begun to answer again
			top, err = j.Topology(s.Address())
		}
		if err != nil {
			return nil, fmt.Errorf("node %d: %w", i+1, err)
		}
		info := top.Streams[0]
		if i == 0 {
			all = info
		}
		for number := range info.Partitions {
			p := &all.Partitions[number]
			p.HighWatermark = max(p.HighWatermark, info.Partitions[number].HighWatermark, j.ackedEnds[number].Load())
		}
	}
	return &all, nil
}

func (j *Journal) checkReplica(address string, info *wire.StreamInfo) (*Result, error) {
	r, err := j.reader(address)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return j.check(r, info, j.snapshot())
}
