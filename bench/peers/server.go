package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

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
