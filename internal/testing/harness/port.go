package harness

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"testing"
)

var givenAddresses sync.Map

// FreeAddress returns a loopback address that a node can use again after a restart.
//
// The port is below the range that the kernel uses for outgoing connections and for port 0. Otherwise a client that
// dials the address while the node is down could get the same port as its own, connect to itself (RFC 9293, 3.5:
// simultaneous open), and prevent the node from binding.
//
// No address is returned twice: the node of another test could be down for a moment. Nor is one that the stored
// clusters of test/compat remember: their nodes dial it at their start, and end if a stranger refuses them.
func FreeAddress(t testing.TB) string {
	t.Helper()
	const first, firstStored, lastStored = 10_000, 27_900, 27_909
	last := 32_768
	if b, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"); err == nil {
		if low, _, ok := bytes.Cut(b, []byte{'\t'}); ok {
			if n, err := strconv.Atoi(string(low)); err == nil && n > first+1000 {
				last = n
			}
		}
	}
	for range 1000 {
		port := first + rand.IntN(last-first)
		address := fmt.Sprintf("127.0.0.1:%d", port)
		if _, given := givenAddresses.LoadOrStore(address, true); given || firstStored <= port && port <= lastStored {
			continue
		}
		l, err := net.Listen("tcp", address)
		if err == nil {
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			return address
		}
	}
	t.Fatal("no free port below the range of outgoing connections")
	return ""
}
