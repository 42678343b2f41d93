package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// subject is the subject of all records, or the first token if they have several.
const subject = "bench"

// streamName is the name of the measured stream.
const streamName = subject

func idleStream(i int) string { return fmt.Sprintf("idle-%d", i) }

// idleStreams calls create with the name of each stream that stays empty.
func idleStreams(spec Spec, create func(name string) error) error {
	var names []string
	for i := range spec.Streams - 1 {
		names = append(names, idleStream(i))
	}
	return createAll(names, create)
}

// createAll calls create with each name, for several at a time.
func createAll(names []string, create func(name string) error) error {
	const atOnce = 16
	var creating sync.WaitGroup
	errs := make([]error, atOnce)
	for first := range atOnce {
		creating.Go(func() {
			for i := first; i < len(names) && errs[first] == nil; i += atOnce {
				errs[first] = create(names[i])
			}
		})
	}
	creating.Wait()
	return errors.Join(errs...)
}

// System is a broker to measure.
type System interface {
	Name() string
	Fsync() string // when the broker syncs acknowledged records to the disk
	// Command returns the command that runs node i.
	Command(nodes []node, i int) (*exec.Cmd, error)
	// Ready returns an error until the node at the address answers.
	Ready(ctx context.Context, address string) error
	// Prepare creates the streams. Here and in the methods below, address lists all nodes, separated by commas.
	Prepare(ctx context.Context, address string, spec Spec) error
	// Publisher opens one connection that publishes. spec.Client selects the kind of client.
	Publisher(ctx context.Context, address string, spec Spec) (bench.Publisher, error)
	// Replay reads spec.Records records, starting at the first.
	Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error)
	// Read reads from the first record until ctx ends. It calls each for every record with the size of its value; each
	// may block.
	Read(ctx context.Context, address string, spec Spec, each func(bytes int)) error
	// Route connects a publisher and a reader of new records, to measure the time from publish to delivery.
	Route(ctx context.Context, address string, spec Spec) (*bench.Route, error)
}

// helperSystem is a System whose nodes need another process, which must start first.
type helperSystem interface {
	Helper(n node) (*exec.Cmd, error)
}

// node is one process of a server.
type node struct {
	dir           string // for its data
	address       string // for clients
	peers         string // for other nodes, if the system uses another address for them; empty for a single node
	helper        string // for the helper of a single node, if the system has one
	delayed       bool   // other nodes reach it through a proxy that adds a delay; see via
	mirrorAddress string // the address for a mirror, which reaches it with a delay; see delayMirrorTraffic

	thread   thread // the OS thread that starts its process, and passes a fault injector on to it; nil: any
	isolated bool   // it listens in a network namespace that only the benchmark can reach
}

var systems = []System{
	tidewire{},
	tidewire{base: true},
	floor{}, // the baseline: a minimal server, not a real broker
	natsListener{&jetStream{name: "tidewire-nats", plain: true}},
	tidewireKafka{},
	&jetStream{name: "jetstream"},
	&jetStream{name: "jetstream-always", sync: "always"},
	&redisStreams{name: "redis-always", sync: "always"},
	&redisStreams{name: "redis-everysec", sync: "everysec"},
	rabbitMQ{},
}

func systemNamed(name string) (System, error) {
	for _, s := range systems {
		if s.Name() == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("there is no system called %q", name)
}

// tools is the directory with the servers that make has built. If a server is not there, tool searches PATH.
var tools string

// binaries has the servers whose paths the user has given, by name.
var binaries = map[string]string{}

// tool returns the path of a server's binary: the one that the user has given, or one in tools or on the PATH.
func tool(name string) (string, error) {
	if path, ok := binaries[name]; ok {
		return path, nil
	}
	if path := filepath.Join(tools, name); tools != "" {
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf(
			"%w: make bench builds tidewire and nats-server; install redis-server with the package manager",
			err)
	}
	return path, nil
}

// versions returns the version of each server in the cases, as the server prints it.
func versions(cases []*Case) (all []string, err error) {
	for _, ask := range []struct{ system, server, version string }{
		{"tidewire", "tidewire", "version"},
		{baseName, baseName, "version"},
		{"jetstream", "nats-server", "--version"},
		{"redis", "redis-server", "--version"},
	} {
		if !measures(cases, ask.system) {
			continue
		}
		path, err := tool(ask.server)
		if err != nil {
			return nil, err
		}
		output, err := exec.Command(path, ask.version).Output()
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", path, ask.version, err)
		}
		if ask.system == baseName {
			output = append([]byte(baseName+": "), output...)
		}
		all = append(all, strings.Join(strings.Fields(string(output)), " "))
	}
	if path, err := tool(rabbitServer); err == nil && measures(cases, rabbitMQ{}.Name()) {
		all = append(all, rabbitVersion(path))
	}
	return all, nil
}

// measures reports whether one of the cases measures a system whose name begins with prefix.
func measures(cases []*Case, prefix string) bool {
	return slices.ContainsFunc(cases, func(c *Case) bool {
		return slices.ContainsFunc(c.Entries, func(e Entry) bool { return strings.HasPrefix(e.System, prefix) })
	})
}

// leaveOutMissing takes RabbitMQ out of the cases if it is not installed. It then returns a line for the report.
func leaveOutMissing(cases []*Case) (notes []string) {
	name := rabbitMQ{}.Name()
	if _, err := tool(rabbitServer); err == nil || !measures(cases, name) {
		return nil
	}
	for _, c := range cases {
		c.Entries = slices.DeleteFunc(slices.Clone(c.Entries), func(e Entry) bool { return e.System == name })
	}
	return []string{"RabbitMQ is left out, because rabbitmq-server is not on the PATH: bench/README.md says how to install it"}
}

func splitAddress(address string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(p)
	return host, port, err
}

// server is a running broker: one node, or a cluster.
type server struct {
	system        System
	dir           string // contains the data of all nodes
	address       string // addresses of all nodes, separated by commas
	nodes         []node
	running       []process // the nodes
	helpers       []process
	storedRecords uint64 // number of records, if it was counted
}

type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// newNodes gives each node an address and a directory. A single node uses dir itself.
func newNodes(dir string, n int) ([]node, error) {
	if n == 1 {
		address, err := freeAddress()
		if err != nil {
			return nil, err
		}
		helper, err := freeAddress()
		return []node{{dir: dir, address: address, helper: helper}}, err
	}
	nodes := make([]node, n)
	for i := range nodes {
		nd := &nodes[i]
		nd.dir = filepath.Join(dir, strconv.Itoa(i+1))
		var err error
		err = os.Mkdir(nd.dir, 0o755)
		if err != nil {
			return nil, err
		}
		nd.address, err = freeAddress()
		if err != nil {
			return nil, err
		}
		nd.peers, err = freeAddress()
		if err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// startServer starts a server and returns when every node answers. Each node writes its output to a file in its directory.
func startServer(ctx context.Context, system System, dir string, nodes []node) (*server, error) {
	s := &server{system: system, dir: dir, nodes: nodes}
	var addresses []string
	for i, n := range nodes {
		addresses = append(addresses, n.address)
		if err := s.startNode(i); err != nil {
			s.kill()
			return nil, err
		}
	}
	s.address = strings.Join(addresses, ",")
	for i, n := range nodes {
		if err := s.await(ctx, i); err != nil {
			s.kill()
			text, _ := os.ReadFile(n.log())
			return nil, fmt.Errorf("%s did not start: %w\n%s", system.Name(), err, text)
		}
	}
	return s, nil
}

func (n node) log() string { return filepath.Join(n.dir, "server.log") }

// startNode starts node i, after its helper.
func (s *server) startNode(i int) error {
	run := func(all *[]process, command func() (*exec.Cmd, error)) error {
		p, err := startProcess(command, s.nodes[i])
		if err == nil {
			*all = append(*all, p)
		}
		return err
	}
	if h, ok := s.system.(helperSystem); ok {
		if err := run(&s.helpers, func() (*exec.Cmd, error) { return h.Helper(s.nodes[i]) }); err != nil {
			return err
		}
	}
	return run(&s.running, func() (*exec.Cmd, error) { return s.system.Command(s.nodes, i) })
}

// restart starts node i again, after its process has exited.
func (s *server) restart(i int) error {
	p, err := startProcess(func() (*exec.Cmd, error) { return s.system.Command(s.nodes, i) }, s.nodes[i])
	if err == nil {
		s.running[i] = p
	}
	return err
}

// startProcess starts the command on the node's thread. Its output goes to the node's log.
func startProcess(command func() (*exec.Cmd, error), n node) (p process, err error) {
	p.cmd, err = command()
	if err != nil {
		return p, err
	}
	log, err := os.OpenFile(n.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return p, err
	}
	defer log.Close()
	p.cmd.Stdout, p.cmd.Stderr = log, log
	killWithParent(p.cmd)
	if err := n.thread.do(p.cmd.Start); err != nil {
		return p, err
	}
	p.exited = make(chan struct{})
	go func() {
		_ = p.cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

// startTimeout is how long a server may take until it answers, even with much data.
const startTimeout = time.Minute

// await waits until a node answers. It asks every millisecond, because the time to the first answer is measured.
func (s *server) await(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		select {
		case <-s.running[i].exited:
			return errors.New("the process has exited")
		default:
		}
		try, end := context.WithTimeout(ctx, 5*time.Second)
		err := s.system.Ready(try, s.nodes[i].address)
		end()
		if err == nil {
			return nil
		}
		if !backoff.Sleep(ctx, time.Millisecond) {
			return err
		}
	}
}

// retryWhileForming calls create, which creates the first stream, until it succeeds. The nodes of a new cluster answer
// clients before all nodes know each other.
func retryWhileForming(ctx context.Context, spec Spec, create func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		err := create()
		if err == nil || spec.Replicas < 2 {
			return err
		}
		if !backoff.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// pids returns the process ids of the nodes.
func (s *server) pids() (pids []int) {
	for _, p := range s.running {
		pids = append(pids, p.cmd.Process.Pid)
	}
	return pids
}

func (s *server) kill() {
	all := slices.Concat(s.running, s.helpers)
	for _, p := range all {
		_ = p.cmd.Process.Kill()
	}
	for _, p := range all {
		<-p.exited
	}
}

// Servers listen on ports from firstPort to 32767. Linux uses higher ports for outgoing connections, and could take one
// of them before the server listens on it.
var (
	firstPort  = 15001
	triedPorts atomic.Int32
)

// freeAddress returns a loopback address on which no program listens.
func freeAddress() (string, error) {
	for {
		port := firstPort + int(triedPorts.Add(1)) - 1
		if port >= 32768 {
			return "", fmt.Errorf("no port from %d to 32767 is free", firstPort)
		}
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			return l.Addr().String(), l.Close()
		}
	}
}
