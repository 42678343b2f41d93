package mux

import (
	"bytes"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// writeCounter is a connection that counts and discards writes.
type writeCounter struct {
	net.Conn
	writes atomic.Int32
}

func (c *writeCounter) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return len(b), nil
}

// The sender of a lone append writes it. The appends of many groups share writes, without waiting for a timer.
func TestAppendsOfManyGroupsShareWrites(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // a node without an idle core
	synctest.Test(t, func(t *testing.T) {
		pipe, _ := net.Pipe()
		conn := &writeCounter{Conn: pipe}
		s := newSession(t.Context(), conn, "2.1", newPeerActivity())
		defer s.end()
		begin := func(group int) call {
			entries := []*hraft.Log{{Index: 1, Term: 1, Data: []byte{7}}}
			m, err := rpc.EncodeRequest(uint64(group), &hraft.AppendEntriesRequest{Term: 1, Entries: entries}, nil)
			must(t, err)
			c, err := s.begin(m, rpc.SendNow)
			must(t, err)
			return c
		}
		var calls [100]call
		for group := range calls {
			calls[group] = begin(group)
		}
		synctest.Wait()
		if n := conn.writes.Swap(0); n <= rpc.NearAppends || n > 20 {
			t.Errorf("%d appends took %d writes", len(calls), n)
		}
		for _, c := range calls {
			s.take(c.corr)
		}
		if begin(1); conn.writes.Load() != 1 {
			t.Error("the sender of a lone append has not written it")
		}
	})
}

// raft's main goroutine sends appends itself. A node that has stopped reading must not block it.
func TestANodeThatDoesNotReadBlocksNoSender(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	s := newSession(t.Context(), conn, "2.1", newPeerActivity())
	defer s.end()
	entry := &hraft.Log{Index: 1, Term: 1, Data: bytes.Repeat([]byte{7}, roomBytes/2)}
	for range 64 << 20 / len(entry.Data) { // more than the buffers of a socket hold
		m, err := rpc.EncodeRequest(1, &hraft.AppendEntriesRequest{Term: 1, Entries: []*hraft.Log{entry}}, nil)
		must(t, err)
		s.lastArrival.Store(s.peer.clock.now())
		must(t, s.send(m, NoAnswer, rpc.SendWithoutBlocking)) // a write that blocks ends when the connection is lost
	}
}
