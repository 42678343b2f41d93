package harness

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	client "github.com/tidewire/tidewire/client/go"
)

// Network is several hosts on one switch. Each host is a network namespace with one address. A test can make the
// packets between two hosts disappear.
type Network struct {
	t     testing.TB
	name  string
	hosts int
	cut   map[[2]int]bool // from, to
}

var networks atomic.Int64 // that this process has made

// NewNetwork makes the hosts, numbered from 0. They are removed after the test; all processes on them must have ended
// by then.
func NewNetwork(t testing.TB, hosts int) *Network {
	t.Helper()
	if _, err := exec.LookPath("ip"); err != nil {
		t.Fatal("the test needs ip: install the package iproute2")
	}
	n := &Network{
		t:     t,
		name:  fmt.Sprintf("tidewire-%d-%d", os.Getpid(), networks.Add(1)),
		hosts: hosts,
		cut:   make(map[[2]int]bool),
	}
	middle := n.name + "-switch"
	n.namespace(middle)
	n.in(middle, "link", "add", "bridge", "type", "bridge")
	n.in(middle, "link", "set", "bridge", "up")
	for i := range hosts {
		host, port := n.host(i), fmt.Sprintf("port%d", i)
		n.namespace(host)
		n.in(middle, "link", "add", port, "type", "veth", "peer", "name", "cable", "netns", host)
		n.in(middle, "link", "set", port, "master", "bridge", "up")
		n.in(host, "address", "add", hostIP(i)+"/24", "dev", "cable")
		n.in(host, "link", "set", "cable", "up")
		n.in(host, "link", "set", "lo", "up")
	}
	return n
}

// naming lets one test at a time make or remove namespaces: ip prepares their directory when it makes the first one.
var naming sync.Mutex

func (n *Network) namespace(name string) {
	n.t.Helper()
	change := func(verb string) {
		n.t.Helper()
		naming.Lock()
		defer naming.Unlock()
		n.run("ip", "netns", verb, name)
	}
	change("add")
	n.t.Cleanup(func() { change("delete") })
}

func (n *Network) host(i int) string { return fmt.Sprintf("%s-%d", n.name, i) }

// hostIP returns an address in a network that nothing else can reach.
func hostIP(i int) string { return fmt.Sprintf("10.77.7.%d", i+1) }

// Address returns the address of a node that runs on the host.
func (n *Network) Address(host int) string { return net.JoinHostPort(hostIP(host), "7420") }

// Wrapper returns a command for Config.Wrapper that runs a node on the host.
func (n *Network) Wrapper(host int) []string { return enter(n.host(host)) }

// enter runs a command in a namespace. It does not use "ip netns exec" or "ip -n", because these copy all mounts: a
// copied mount prevents the test from unmounting the original.
func enter(namespace string) []string {
	return []string{"nsenter", "--net=" + filepath.Join(namespaces, namespace)}
}

// Dial returns a dialer for a client that runs on the host.
func (n *Network) Dial(host int) client.DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		return dialFrom(ctx, n.host(host), address)
	}
}

// Drop makes all packets from one host to another disappear: they go to an Ethernet address that nobody has. No kernel
// reports an error, just as when a machine loses power or a switch fails.
func (n *Network) Drop(from, to int) {
	n.t.Helper()
	n.cut[[2]int{from, to}] = true
	n.in(n.host(from), "neighbour", "replace", hostIP(to),
		"lladdr", "02:00:00:00:00:99", "nud", "permanent", "dev", "cable")
}

// Cut drops all packets between two hosts, in both directions.
func (n *Network) Cut(a, b int) {
	n.t.Helper()
	n.Drop(a, b)
	n.Drop(b, a)
}

// Heal undoes every Drop and Cut.
func (n *Network) Heal() {
	n.t.Helper()
	for pair := range n.cut {
		n.in(n.host(pair[0]), "neighbour", "delete", hostIP(pair[1]), "dev", "cable")
	}
	clear(n.cut)
}

// in runs ip in a namespace.
func (n *Network) in(namespace string, args ...string) {
	n.t.Helper()
	n.run(append(append(enter(namespace), "ip"), args...)...)
}

func (n *Network) run(command ...string) {
	n.t.Helper()
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %v: %s (the test needs root, and a kernel with network namespaces, bridges and veth)",
			strings.Join(command, " "), err, out)
	}
}

// dialFrom dials a numeric address from a network namespace. A socket belongs to the namespace of the thread that
// creates it.
func dialFrom(ctx context.Context, namespace, address string) (net.Conn, error) {
	type dialled struct {
		conn net.Conn
		err  error
	}
	done := make(chan dialled, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with this goroutine
		f, err := os.Open(filepath.Join(namespaces, namespace))
		if err != nil {
			done <- dialled{nil, err}
			return
		}
		defer f.Close()
		if err := unix.Setns(int(f.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- dialled{nil, fmt.Errorf("setns: %w", err)}
			return
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		done <- dialled{conn, err}
	}()
	d := <-done
	return d.conn, d.err
}
