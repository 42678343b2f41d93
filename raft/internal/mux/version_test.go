package mux

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// keepHighest does what a node does with the versions that it hears. An older one can come late on another connection.
func keepHighest(heard *atomic.Uint64) func(uint64) {
	return func(version uint64) {
		for old := heard.Load(); old < version && !heard.CompareAndSwap(old, version); {
			old = heard.Load()
		}
	}
}

func TestVersionComesFirst(t *testing.T) {
	n := newMuxNet(t, false)
	var asker, answerer struct{ own, heard atomic.Uint64 }
	changes := make(chan Link, 16)
	a := n.add("1.1", links(changes), func(c *Config) { c.Version, c.HeardVersion = asker.own.Load, keepHighest(&asker.heard) })
	n.add("2.1", func(c *Config) {
		c.Version, c.HeardVersion = answerer.own.Load, keepHighest(&answerer.heard)
		c.Ask = func(context.Context, rpc.ServerID, uint8, []byte) ([]byte, error) {
			answerer.own.Add(10)
			return binary.LittleEndian.AppendUint64(nil, answerer.heard.Load()), nil
		}
	})
	a.Connect("2.1")
	nextLink(t, changes)
	for _, size := range []int{0, 100, 2 * BulkBytes} {
		version := asker.own.Add(1)
		b, err := a.Ask(t.Context(), "2.1", 3, make([]byte, size))
		must(t, err)
		if got := binary.LittleEndian.Uint64(b); got != version || asker.heard.Load() != 10*version {
			t.Errorf("%d bytes: the request comes with version %d, and the answer with %d", size, got, asker.heard.Load())
		}
	}
}

func TestShortVersionEndsTheConnection(t *testing.T) {
	ours, theirs := net.Pipe()
	from, to := newMuxConn(t.Context(), ours, newPeerActivity()), newMuxConn(t.Context(), theirs, newPeerActivity())
	must(t, from.send(rpc.Message{Kind: rpc.KindVersion, Head: []byte{1}}, NoAnswer, rpc.SendGathered))
	if _, err := to.next(); err == nil {
		t.Error("a version of one byte is accepted")
	}
	for _, c := range []*muxConn{from, to} {
		c.close()
		c.background.Wait()
	}
}
