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

// newLink gives the victim a network namespace, with a link to that of this process, and changes the addresses of all
// nodes to match. This process must have started with isolate. While the link is cut, both ends send their packets to
// an Ethernet address that does not exist, so no sender gets an error.
func newLink(nodes []node) (setCut func(bool) error, err error) {
	devices, err := net.Interfaces()
	if err != nil || slices.ContainsFunc(devices, func(d net.Interface) bool { return d.Flags&net.FlagUp != 0 }) {
		return nil, errors.Join(errors.New("the process has no network namespace of its own"), err)
	}
	near, far := linkEnd{nil, "10.77.8.1", "02:00:00:00:00:01"}, linkEnd{newThread(), "10.77.8.2", "02:00:00:00:00:02"}
	if err := far.thread.do(func() error { return unix.Unshare(unix.CLONE_NEWNET) }); err != nil {
		return nil, fmt.Errorf("create a network namespace: %w", err)
	}
	if err := far.configure("link add cable type veth peer name cable netns %d", os.Getpid()); err != nil {
		return nil, err
	}
	for _, e := range []linkEnd{near, far} {
		if err := e.configure("link set lo up\nlink set cable address %s up\naddress add %s/24 dev cable", e.mac, e.ip); err != nil {
			return nil, err
		}
	}
	for i := range nodes {
		n, e := &nodes[i], near
		if i == victim {
			e = far
		}
		moved := strings.NewReplacer(nearHost, e.ip+":")
		n.address, n.peers, n.thread, n.isolated = moved.Replace(n.address), moved.Replace(n.peers), e.thread, true
	}
	setCut = func(cut bool) error { return errors.Join(near.sendTo(far, cut), far.sendTo(near, cut)) }
	return setCut, setCut(false)
}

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
		if said, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("it needs iproute2, and a kernel with veth: %w %s", err, bytes.TrimSpace(said))
		}
		return nil
	})
}
