//go:build linux && faults

package test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// machines is a cluster whose nodes each have a disk and a network connection that can fail.
type machines struct {
	*testCluster
	network *harness.Network // host i has node i; the next two hosts have clients
	disks   map[*harness.Server]*harness.Volume
	hosts   map[*harness.Server]int
}

// diskBytes is the size of a node's disk: enough for the records of hundreds of faults. The file behind it is sparse.
const diskBytes = 4 << 30

func newMachines(t *testing.T, variant harness.Variant, rng *rand.Rand) *machines {
	t.Helper()
	nodes := harness.Count(t, "TIDEWIRE_NODES", 3)
	network := harness.NewNetwork(t, nodes+2)
	var disks []*harness.Volume
	c := harness.NewCluster(t, harness.ClusterConfig{Nodes: nodes, Place: func(node int, cfg *harness.Config) {
		disks = append(disks, harness.NewVolume(t, diskBytes))
		cfg.Variant = variant
		cfg.Dir = filepath.Join(disks[node].Dir(), "data")
		cfg.Address = network.Address(node)
		cfg.Wrapper = network.Wrapper(node)
		cfg.Flags = append(cfg.Flags, "--insecure")
	}})
	m := &machines{network: network, disks: make(map[*harness.Server]*harness.Volume), hosts: make(map[*harness.Server]int)}
	for i, s := range c.Nodes {
		m.disks[s], m.hosts[s] = disks[i], i
	}
	m.testCluster = newTestCluster(t, c, rng, network.Dial(nodes))
	return m
}

// leader returns the leader of a random partition.
func (m *machines) leader() *harness.Server {
	m.t.Helper()
	return m.Leader(m.journal, m.rng.Uint32N(m.journal.Partitions))
}

// isolate cuts the connections between a node and the other nodes. Clients still reach the node.
func (m *machines) isolate(s *harness.Server) {
	m.t.Helper()
	for _, other := range m.Others(s) {
		m.network.Cut(m.hosts[s], m.hosts[other])
	}
}

// cutPower cuts the power of several nodes and their disks at the same moment, and mounts the disks again. It does not start the nodes.
func (m *machines) cutPower(nodes ...*harness.Server) {
	m.t.Helper()
	for _, s := range nodes {
		s.Freeze()
	}
	for _, s := range nodes {
		m.disks[s].Cut()
	}
	for _, s := range nodes {
		s.End()
		m.disks[s].Unmount()
		m.disks[s].Mount()
	}
}

// TestClusterPowerCut cuts the power of a leader or of all nodes again and again, under load.
func TestClusterPowerCut(t *testing.T) {
	t.Parallel()
	cuts := harness.Count(t, "TIDEWIRE_POWER_CUTS", 10)
	const perImage = 10
	rng := rand.New(rand.NewPCG(harness.Seed(t), 30))
	acked := 0
	for done := 0; done < cuts && !t.Failed(); done += perImage {
		t.Run(fmt.Sprintf("from cut %d", done+1), func(t *testing.T) {
			m := newMachines(t, harness.Plain, rng)
			m.startLoad()
			for i := range min(perImage, cuts-done) {
				m.await(1 + rng.Int64N(3000))
				targets := m.Nodes
				if i%2 == 0 {
					targets = []*harness.Server{m.leader()}
				}
				m.cutPower(targets...)
				if len(targets) == 1 {
					m.await(1000)
				}
				m.Start(targets...)
			}
			acked += m.finish().Acked
		})
	}
	if !t.Failed() {
		harness.Report(t, "power cuts in a cluster", "%d cuts, half of them of all nodes at once; %d records acknowledged, 0 lost", cuts, acked)
	}
}

// TestClusterPowerCutSelfCheck cuts the power of nodes that never call fsync. The check must find that acknowledged records are lost.
// Otherwise TestClusterPowerCut proves nothing.
func TestClusterPowerCutSelfCheck(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 31))
	for range 3 {
		m := newMachines(t, harness.NoSync, rng)
		for _, disk := range m.disks {
			disk.Sync() // so that the nodes can start again, and only records are lost
		}
		// These are too few records to complete a segment. A node does not start if it has lost what it writes when a segment is complete.
		harness.StartProducer(t, m.journal, m.Addresses(), harness.ProducerConfig{Records: 3000}).Finish(t)
		m.cutPower(m.Nodes...)
		err := m.TryStart(m.Nodes...)
		if err == nil {
			_, err = m.Check(m.journal)
		}
		if errors.Is(err, harness.ErrLost) {
			harness.Report(t, "power cut of a cluster without fsync", "the check found that acknowledged records are lost")
			return
		}
		t.Logf("without fsync: %v", err)
	}
	t.Fatal("nodes that never call fsync lost no acknowledged record in three power cuts: TestClusterPowerCut cannot fail")
}

// TestClusterPartition makes the network between the nodes fail in several ways, under load, and repairs it each time.
func TestClusterPartition(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 32))
	m := newMachines(t, harness.Plain, rng)
	m.startLoad()
	for _, fault := range m.networkFaults() {
		m.await(1 + rng.Int64N(1000))
		t.Logf("%s", fault.name)
		fault.cause()
		m.await(2000)
		m.network.Heal()
	}
	v := m.finish()
	report(t, "partitions", m.journal, "%d records acknowledged, 0 lost", v.Acked)
}

type fault struct {
	name  string
	cause func()
}

// networkFaults returns ways in which a network fails. In each, two nodes still reach each other and the clients, so publishing must go on.
func (m *machines) networkFaults() []fault {
	clients := len(m.Nodes)
	return []fault{
		{"the leader reaches clients, but no nodes", func() { m.isolate(m.leader()) }},
		{"the leader reaches neither nodes nor clients", func() {
			leader := m.leader()
			m.isolate(leader)
			m.network.Cut(m.hosts[leader], clients)
		}},
		{"the leader receives from the other nodes, but cannot send to them", func() {
			leader := m.leader()
			for _, s := range m.Others(leader) {
				m.network.Drop(m.hosts[leader], m.hosts[s])
			}
		}},
		{"the leader can send to the other nodes, but receives nothing from them", func() {
			leader := m.leader()
			for _, s := range m.Others(leader) {
				m.network.Drop(m.hosts[s], m.hosts[leader])
			}
		}},
		{"the leader and one follower cannot reach each other, but both reach the third node", func() {
			leader := m.leader()
			m.network.Cut(m.hosts[leader], m.hosts[m.Others(leader)[m.rng.IntN(2)]])
		}},
		{"a follower reaches neither nodes nor clients", func() {
			follower := m.Others(m.leader())[m.rng.IntN(2)]
			m.isolate(follower)
			m.network.Cut(m.hosts[follower], clients)
		}},
	}
}

// TestClusterDeposed has a client that reaches only the leader, and cuts the leader off from the other nodes. The client goes on publishing
// to the deposed leader, which may not acknowledge these records. After the network is repaired, each must be stored once.
func TestClusterDeposed(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 33))
	m := newMachines(t, harness.Plain, rng)
	m.startLoad()
	host := len(m.Nodes) + 1 // of this client
	j := harness.NewJournal(rng.Uint64(), "deposed", 1)
	j.Replicas, j.Dial = len(m.Nodes), harness.Secure(m.network.Dial(host))
	j.NewStream(t, m.Addresses())
	p := harness.StartProducer(t, j, m.Addresses(), harness.ProducerConfig{InFlight: 256 << 10})
	for range 3 {
		if err := j.AwaitAcks(j.Acks()+1000, nil, harness.Timeout); err != nil {
			t.Fatal(err)
		}
		leader := m.Leader(j, 0)
		for _, s := range m.Others(leader) {
			m.network.Cut(m.hosts[s], host)
		}
		m.isolate(leader)
		m.await(3000)
		m.network.Heal()
	}
	if err := j.AwaitAcks(j.Acks()+1000, nil, harness.Timeout); err != nil {
		t.Fatal(err)
	}
	p.Finish(t)
	noFailures(t, j)
	m.MustCheck(j)
	m.finish()
}

// TestClusterDisk makes the disk of one node fail in several ways: first of leaders, then of followers. The other nodes must go on, and the
// node must catch up.
func TestClusterDisk(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 34))
	m := newMachines(t, harness.Plain, rng)
	m.startLoad()
	for _, role := range []string{"leader", "follower"} {
		for _, fault := range m.diskFaults() {
			m.checkRunning()
			m.await(1 + rng.Int64N(1000))
			s := m.leader()
			if role == "follower" {
				s = m.Others(s)[rng.IntN(2)]
			}
			t.Logf("%s of a %s", fault.name, role)
			fault.cause(s)
		}
	}
	v := m.finish()
	report(t, "disks that fail", m.journal, "%d records acknowledged, 0 lost", v.Acked)
}

type diskFault struct {
	name  string
	cause func(*harness.Server) // returns when the disk works again
}

func (m *machines) diskFaults() []diskFault {
	return []diskFault{
		{"a full disk", func(s *harness.Server) {
			disk := m.disks[s]
			ballast := filepath.Join(disk.Dir(), "ballast")
			fill(m.t, ballast, disk.Free()-diskBytes/50) // a node refuses records when less is free
			m.await(5000)
			if err := os.Remove(ballast); err != nil {
				m.t.Fatal(err)
			}
			disk.Sync() // otherwise the next power cut could restore the file
		}},
		{"a slow disk", func(s *harness.Server) {
			slow := harness.Delay(m.t, s.Pid(), "fdatasync", 300*time.Millisecond)
			m.await(2000)
			slow.End()
		}},
		{"a disk that does not answer", func(s *harness.Server) {
			m.disks[s].Suspend()
			m.await(1000) // the other nodes elect a leader, and the clients connect to it
			m.disks[s].Resume()
		}},
		{"a disk that fails", func(s *harness.Server) {
			harness.Inject(m.t, s.Pid(), "fdatasync", "EIO")
			if code := s.ExitCode(); code != harness.ExitFailedWrite {
				m.t.Fatalf("exit code %d after a failed sync, want %d", code, harness.ExitFailedWrite)
			}
			m.cutPower(s)
			m.await(1000)
			s.Start()
		}},
	}
}

// TestClusterDamage changes bytes in the segments of a stopped node. After its start the node must not return the damaged records. A client
// must get them from the other nodes.
func TestClusterDamage(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 35))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil)
	harness.StartProducer(t, r.journal, r.Addresses(), harness.ProducerConfig{Records: 50_000}).Finish(t)
	high := r.MustCheck(r.journal).Records
	s := r.Others(r.Leader(r.journal, 0))[rng.IntN(2)]
	s.Stop()
	segments, err := filepath.Glob(filepath.Join(s.Dir(), "partitions", "*", "*.seg"))
	if err != nil {
		t.Fatal(err)
	}
	flips := 0
	for _, name := range segments {
		flips += flip(t, rng, name)
	}
	if flips == 0 {
		t.Fatal("no segment is large enough")
	}
	s.Start()

	reader, err := harness.DialReader(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	info, err := reader.Stream(r.journal.Stream)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := r.journal.Topology(r.Others(s)[0].Address()) // after its start, the damaged node may not know yet how much is committed
	if err != nil {
		t.Fatal(err)
	}
	read, lost := uint64(0), uint64(0)
	for number, p := range whole.Streams[0].Partitions {
		is, not, _ := survey(t, r.journal, reader, info.ID, uint32(number), p.HighWatermark)
		read, lost = read+is, lost+not
	}
	if read+lost != uint64(high) {
		t.Errorf("the damaged node returns %d records and reports %d as lost, of %d", read, lost, high)
	}
	subscriber := harness.StartSubscriber(t, r.journal, s.Address())
	if _, err := subscriber.AwaitAll(r.Others(s)[0].Address()); err != nil {
		t.Errorf("a client of the damaged node: %v", err)
	}
	harness.Report(t, "damage on one node of a cluster", "%d bytes changed: the node lost %d of %d records, and a client read all of them", flips, lost, high)
}

// TestClusterSchedule causes random faults of all kinds. The seed determines them.
func TestClusterSchedule(t *testing.T) {
	t.Parallel()
	faults := harness.Count(t, "TIDEWIRE_FAULTS", 12)
	rng := rand.New(rand.NewPCG(harness.Seed(t), 36))
	m := newMachines(t, harness.Plain, rng)
	m.startLoad()
	for i := range faults {
		m.checkRunning()
		m.await(1 + rng.Int64N(2000))
		name := m.randomFault()
		t.Logf("fault %d: %s", i+1, name)
	}
	v := m.finish()
	report(t, "random faults", m.journal, "%d faults, %d records acknowledged, 0 lost", faults, v.Acked)
}

// randomFault causes a fault, waits until it is over, and returns its name.
func (m *machines) randomFault() string {
	m.t.Helper()
	s := m.Nodes[m.rng.IntN(len(m.Nodes))]
	if m.rng.IntN(2) == 0 {
		s = m.leader()
	}
	targets, what := []*harness.Server{s}, "one node"
	if m.rng.IntN(3) == 0 {
		targets, what = m.Nodes, "all nodes"
	}
	switch m.rng.IntN(5) {
	case 0:
		for _, s := range targets {
			s.Kill()
		}
		m.Start(targets...)
		return "SIGKILL of " + what
	case 1:
		m.cutPower(targets...)
		m.Start(targets...)
		return "power cut of " + what
	case 2:
		d := time.Duration(m.rng.Int64N(int64(3 * time.Second)))
		m.pause(s, d)
		return fmt.Sprintf("SIGSTOP for %v", d)
	case 3:
		all := m.diskFaults()
		f := all[m.rng.IntN(len(all))]
		f.cause(s)
		return f.name
	default:
		all := m.networkFaults()
		f := all[m.rng.IntN(len(all))]
		f.cause()
		m.await(1 + m.rng.Int64N(2000)) // sometimes before a node notices
		m.network.Heal()
		return f.name
	}
}
