//go:build sim

package sim

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"
)

// connectHosts returns both ends of a connection between two hosts of a new network.
func connectHosts(t *testing.T, link Link) (from, to *Host, a, b net.Conn) {
	n := NewNetwork()
	n.SetLink(link)
	from, to = n.Boot(netip.MustParseAddr("127.0.0.1"), nil), n.Boot(netip.MustParseAddr("127.0.0.2"), nil)
	l := must(to.Listen(":80"))
	a = must(from.DialContext(t.Context(), "127.0.0.2:80"))
	return from, to, a, must(l.Accept())
}

func TestNetworkDelayAndBandwidth(t *testing.T) {
	_, _, a, b := connectHosts(t, Link{Delay: 50 * time.Millisecond, Jitter: 1, BytesPerSecond: 100_000})
	began := time.Now()
	must(a.Write(make([]byte, 200_000)))
	must(io.ReadFull(b, make([]byte, 200_000)))
	if took := time.Since(began); took < 2050*time.Millisecond || took > 2070*time.Millisecond {
		t.Errorf("the bytes took %v, want 2 s and the delay", took)
	}
}

func TestNetworkFaults(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(from, to *Host)
		want  error
	}{
		"cut":               {func(from, to *Host) { from.net.Cut(from.IP, to.IP) }, os.ErrDeadlineExceeded},
		"cut the other way": {func(from, to *Host) { from.net.Cut(to.IP, from.IP) }, nil},
		"healed cut": {func(from, to *Host) {
			from.net.Cut(from.IP, to.IP)
			time.AfterFunc(time.Second, from.net.Heal)
		}, nil},
		"reset":     {func(from, _ *Host) { from.Reset() }, syscall.ECONNRESET},
		"kill":      {func(from, _ *Host) { from.End(false) }, syscall.ECONNRESET},
		"power cut": {func(from, _ *Host) { from.End(true) }, os.ErrDeadlineExceeded},
		"reboot":    {func(from, _ *Host) { from.End(true); from.net.Boot(from.IP, nil) }, syscall.ECONNRESET},
	} {
		from, to, a, b := connectHosts(t, LAN)
		tc.fault(from, to)
		_, _ = a.Write([]byte("x"))
		_ = b.SetDeadline(time.Now().Add(time.Minute))
		if _, err := b.Read(make([]byte, 1)); !errors.Is(err, tc.want) {
			t.Errorf("%s: the reader gets %v, want %v", name, err, tc.want)
		}
	}
}

func TestCloseWithoutLingerResets(t *testing.T) {
	for linger, want := range map[int]error{0: syscall.ECONNRESET, -1: io.EOF} {
		_, _, a, b := connectHosts(t, LAN)
		_ = errors.Join(a.(*conn).SetLinger(linger), a.Close())
		if _, err := b.Read(make([]byte, 1)); !errors.Is(err, want) {
			t.Errorf("with a linger of %d, the reader gets %v, want %v", linger, err, want)
		}
	}
}

func TestConnectionsShareANarrowRoute(t *testing.T) {
	from, to, a, b := connectHosts(t, LAN)
	from.net.SetRoute(from.IP, to.IP, Link{Jitter: 1, BytesPerSecond: 10 * packetBytes})
	c, d := from.net.connectLocked(from, to, netip.AddrPortFrom(to.IP, 2))
	began := time.Now()
	must(a.Write(make([]byte, 100*packetBytes)))
	must(c.Write(make([]byte, packetBytes)))
	for _, step := range []struct {
		conn    net.Conn
		packets int
		want    time.Duration
	}{{b, 1, 100 * time.Millisecond}, {d, 1, 200 * time.Millisecond}, {b, 99, 10100 * time.Millisecond}} {
		must(io.ReadFull(step.conn, make([]byte, step.packets*packetBytes)))
		if took := time.Since(began).Round(time.Millisecond); took != step.want {
			t.Errorf("%d packets came after %v, want %v", step.packets, took, step.want)
		}
	}
}
