package accept

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

const tidewire = "../../build/tidewire"

// servers are processes that the tests have started: a NATS server, or the nodes of a cluster.
type servers struct {
	dir   string
	nodes []*node
}

// node is one process.
type node struct {
	command []string
	address string // for clients of NATS
	own     string // for clients of Tidewire, and for the monitoring pages
	log     string
	process *os.Process
	ended   chan struct{}
}

// startServers starts a NATS server, or some nodes of Tidewire. It returns when all listen, and reach each other.
func startServers(binary string, count int) (_ *servers, err error) {
	s := new(servers)
	if s.dir, err = os.MkdirTemp("", "accept"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.stop()
		}
	}()
	for i := range count {
		n := &node{log: filepath.Join(s.dir, fmt.Sprint("log", i+1))}
		if n.address, err = free(); err != nil {
			return nil, err
		}
		if n.own, err = free(); err != nil {
			return nil, err
		}
		n.command = []string{binary, "server", "--data", filepath.Join(s.dir, fmt.Sprint("node", i+1)), "--listen", n.own, "--nats-listen", n.address}
		if strings.Contains(filepath.Base(binary), "nats-server") {
			_, port, _ := net.SplitHostPort(n.address)
			_, monitor, _ := net.SplitHostPort(n.own)
			n.command = []string{binary, "-js", "-sd", s.dir, "-a", "127.0.0.1", "-p", port, "-m", monitor}
		} else if i > 0 {
			n.command = append(n.command, "--join", s.nodes[0].own)
		}
		s.nodes = append(s.nodes, n)
		if err := n.start(); err != nil {
			return nil, err
		}
	}
	return s, s.awaitMesh()
}

// lastPort is the last port that free has tried. Outgoing connections get ports from 32768 on, and could take such a one before the server does.
var lastPort = 21000 + os.Getpid()%500*20

// free returns an address on which nobody listens.
func free() (string, error) {
	for lastPort++; lastPort < 32768; lastPort++ {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", lastPort)); err == nil {
			return l.Addr().String(), l.Close()
		}
	}
	return "", fmt.Errorf("no port below %d is free", lastPort)
}

func (n *node) url() string { return "nats://" + n.address }

// start starts the process, and waits until it listens.
func (n *node) start() error {
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	server := exec.Command(n.command[0], n.command[1:]...)
	server.Stderr = log
	server.Env = append(os.Environ(), "TIDEWIRE_CLUSTER_SECRET=only for the tests of one machine")
	if err := server.Start(); err != nil {
		return fmt.Errorf("%w: `make nats` builds it", err)
	}
	ended := make(chan struct{})
	n.process, n.ended = server.Process, ended
	go func() { _ = server.Wait(); close(ended) }()
	listens := false
	within(time.Minute, func() bool {
		select {
		case <-ended:
			return true
		default:
		}
		c, err := net.Dial("tcp", n.address)
		listens = err == nil && c.Close() == nil
		return listens
	})
	if !listens {
		said, _ := os.ReadFile(n.log)
		return fmt.Errorf("%s does not listen at %s:\n%s", n.command[0], n.address, said)
	}
	return nil
}

func (n *node) kill() { n.end(syscall.SIGKILL) }

func (n *node) end(signal os.Signal) {
	if n.process != nil {
		_ = n.process.Signal(signal)
		<-n.ended
	}
}

// awaitMesh waits until a request from each node gets its answer from each other one.
func (s *servers) awaitMesh() error {
	var all []*nats.Conn
	for i, n := range s.nodes {
		nc, err := nats.Connect(n.url(), nats.Timeout(patience))
		if err != nil {
			return err
		}
		defer nc.Close()
		if _, err := nc.Subscribe(fmt.Sprint("node.", i), func(m *nats.Msg) { _ = m.Respond(nil) }); err != nil {
			return err
		}
		all = append(all, nc)
	}
	for from, nc := range all {
		for to := range all {
			if !within(time.Minute, func() bool { _, err := nc.Request(fmt.Sprint("node.", to), nil, patience); return err == nil }) {
				return fmt.Errorf("node %d does not reach node %d", from+1, to+1)
			}
		}
	}
	return nil
}

// leader returns which of the nodes leads a stream.
func (s *servers) leader(t *testing.T, stream string) (at int) {
	soon(t, "a node leads the stream", func() bool {
		out, err := exec.Command(tidewire, "stream", "show", stream, "--server", s.nodes[0].own, "--json").Output()
		must(t, err)
		var shown struct {
			Partitions []struct {
				Leader json.Number
			}
		}
		must(t, json.Unmarshal(out, &shown))
		number, _ := shown.Partitions[0].Leader.Int64()
		at = int(number) - 1 // nodes have their numbers in the order in which they have joined
		return at >= 0
	})
	return at
}

// stop ends the processes. Their data is not needed any more, so they do not hand anything over.
func (s *servers) stop() {
	for _, n := range slices.Backward(s.nodes) {
		n.kill()
	}
	_ = os.RemoveAll(s.dir)
}
