package main

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// linkEnd is one end of a veth pair, in the namespace of its thread.
type linkEnd struct {
	thread  thread
	ip, mac string
}

// isolate makes a command run in a new network namespace.
func isolate(cmd *exec.Cmd) { cmd.SysProcAttr.Cloneflags = unix.CLONE_NEWNET }

// newLink sets up a network link to the victim (the node that gets the faults), and returns a function that cuts or
// restores it. It gives the victim its own network namespace, joins that to the namespace of this process with a veth
// pair, and changes the addresses of all nodes to match. This process must have been started with isolate.
//
// While the link is cut, both ends send their packets to an Ethernet address that does not exist, so no sender gets an
// error.
func newLink(nodes []node) (setCut func(bool) error, err error) {
	devices, err := net.Interfaces()
	if err != nil || slices.ContainsFunc(devices, func(d net.Interface) bool { return d.Flags&net.FlagUp != 0 }) {
		return nil, errors.Join(errors.New("the process has no network namespace of its own"), err)
	}
	near := linkEnd{ip: "10.77.8.1", mac: "02:00:00:00:00:01"}
	far := linkEnd{thread: newThread(), ip: "10.77.8.2", mac: "02:00:00:00:00:02"}
	if err := far.thread.do(func() error { return unix.Unshare(unix.CLONE_NEWNET) }); err != nil {
		return nil, fmt.Errorf("create a network namespace: %w", err)
	}
	if err := far.configure("link add cable type veth peer name cable netns %d", os.Getpid()); err != nil {
		return nil, err
	}
	for _, e := range []linkEnd{near, far} {
		err := e.configure("link set lo up\nlink set cable address %s up\naddress add %s/24 dev cable", e.mac, e.ip)
		if err != nil {
			return nil, err
		}
	}
	for i := range nodes {
		n := &nodes[i]
		e := near
		if i == victim {
			e = far
		}
		moved := strings.NewReplacer(nearHost, e.ip+":")
		n.address = moved.Replace(n.address)
		n.peers = moved.Replace(n.peers)
		n.thread = e.thread
		n.isolated = true
	}
	setCut = func(cut bool) error { return errors.Join(near.sendTo(far, cut), far.sendTo(near, cut)) }
	return setCut, setCut(false)
}

// sendTo sets the Ethernet address that e uses for the other end: the real one, or with cut a nonexistent one.
func (e linkEnd) sendTo(other linkEnd, cut bool) error {
	if cut {
		other.mac = "02:00:00:00:00:99"
	}
	return e.configure("neighbour replace %s lladdr %s nud permanent dev cable", other.ip, other.mac)
}

// configure runs commands of ip(8), one in each line.
func (e linkEnd) configure(format string, args ...any) error {
	return e.thread.do(func() error {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(fmt.Sprintf(format, args...) + "\n")
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("it needs iproute2, and a kernel with veth: %w %s", err, bytes.TrimSpace(output))
		}
		return nil
	})
}
