package peer_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/deaf"
)

// TestGossipStarts checks that gossip starts with the first other node. A node whose UDP port is in use runs without gossip until the
// port is free.
func TestGossipStarts(t *testing.T) {
	t.Parallel()
	first := StartNode(t, t.TempDir(), InCluster(nil))
	if first.Peers.Gossips() {
		t.Error("a lone node takes part in gossip")
	}
	taken, err := net.ListenPacket("udp", NewAlike(t, 1, nil).Addresses[0]) // the TCP port must be free
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	core, log := observer.New(zap.DebugLevel)
	second := StartNode(t, t.TempDir(), InCluster(first), func(c *env.Config) {
		c.Address, c.Logger = taken.LocalAddr().String(), zap.New(core)
	})
	third := StartNode(t, t.TempDir(), InCluster(first))
	Eventually(t, "the first and the third gossip", func() bool { return first.Peers.Gossips() && third.Peers.Gossips() })
	if second.Peers.Gossips() {
		t.Error("a node takes part in gossip on a port that another program uses")
	}
	logged := func(words string) int { return log.FilterMessageSnippet(words).Len() }
	Eventually(t, "the second tries again", func() bool { return logged("gossip still does not start") > 0 })
	taken.Close()
	Eventually(t, "gossip tells the second of the third", func() bool { return logged("EventMemberJoin: 3.") > 0 })
	if n := logged("cannot take part in gossip"); n != 1 {
		t.Errorf("the node has warned %d times of one cause", n)
	}
}

// TestReported checks that a node takes the address of another one from gossip, unless that is about an older start, or about a node that
// the catalog does not know.
func TestReported(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	p, other := nodes[0].Peers, nodes[1].Peers.Member()
	is := func(want string) {
		t.Helper()
		if at := p.AddressOfServer(other.Server()); at != want {
			t.Errorf("the other node is at %s, want %s", at, want)
		}
	}
	is(other.Address)
	later := deaf.Address(t)
	p.LearnAddress(catalog.Node{ID: 2, Incarnation: 1, Boot: other.Boot + 2, Run: "later", Address: later})
	is(later)
	p.LearnAddress(catalog.Node{ID: 2, Incarnation: 1, Boot: other.Boot + 1, Run: "late", Address: deaf.Address(t)})
	is(later)
	stranger := catalog.Node{ID: 9, Incarnation: 1, Boot: 1, Run: "strange", Address: deaf.Address(t)}
	p.LearnAddress(stranger)
	if at := p.AddressOfServer(stranger.Server()); at != "" {
		t.Errorf("a node that the catalog does not know is at %s", at)
	}
}

// watchGossip has the node call failed when it logs that gossip does not start.
func watchGossip(failed func()) func(*env.Config) {
	return func(c *env.Config) {
		c.Logger = c.Logger.WithOptions(zap.Hooks(func(e zapcore.Entry) error {
			if strings.Contains(e.Message, "cannot take part in gossip") {
				failed()
			}
			return nil
		}))
	}
}

// TestGossipWaitsForName checks that gossip starts after the node's own name has become known, as happens to a new pod. The test replaces the
// resolver of the process, so it does not run in parallel.
func TestGossipWaitsForName(t *testing.T) {
	address := netip.MustParseAddrPort(NewAlike(t, 1, nil).Addresses[0])
	var known atomic.Bool
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerName(server, known.Load(), address.Addr())
		return client, nil
	}}
	first := StartNode(t, t.TempDir(), InCluster(nil), watchGossip(func() { known.Store(true) }), func(c *env.Config) {
		c.Address, c.Advertise = address.String(), fmt.Sprintf("first.example.org:%d", address.Port())
	})
	second := StartNode(t, t.TempDir(), InCluster(first))
	Eventually(t, "gossip fails, because the name is unknown", known.Load)
	Eventually(t, "both nodes gossip", func() bool { return first.Peers.Gossips() && second.Peers.Gossips() })
}

// answerName answers one DNS question as over TCP, where a message begins with its length (RFC 1035, 4.2.2). A known name has the address ip.
func answerName(c net.Conn, known bool, ip netip.Addr) {
	defer c.Close()
	b := make([]byte, 1024)
	n, err := c.Read(b)
	var m dnsmessage.Message
	if err != nil || m.Unpack(b[2:n]) != nil {
		return
	}
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	if q := m.Questions[0]; !known {
		m.RCode = dnsmessage.RCodeNameError
	} else if q.Type == dnsmessage.TypeA {
		m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: ip.As4()}}}
	}
	if b, err = m.Pack(); err == nil {
		_, _ = c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	}
}
