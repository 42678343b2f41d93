package mux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// echo makes the Mux answer with the sender, the kind and the request.
func echo(c *Config) {
	c.Ask = func(_ context.Context, from rpc.ServerID, kind uint8, request []byte) ([]byte, error) {
		return fmt.Appendf(nil, "%s %d %s", from, kind, request), nil
	}
}

func TestAsk(t *testing.T) {
	n := newMuxNet(t, false)
	changes := make(chan Link, 16)
	a := n.add("1.1", links(changes))
	n.add("2.1", echo)
	_, err := a.Ask(t.Context(), "2.1", 3, nil)
	wantErr(t, err, rpc.ErrNoPeer)
	a.Connect("2.1")
	if l := nextLink(t, changes); !l.Up || l.To != "2.1" {
		t.Fatalf("got %+v", l)
	}
	var all sync.WaitGroup
	for i := range 50 {
		all.Go(func() {
			// Large requests are written in parts, and small ones overtake them.
			text := fmt.Sprintf("%d%s", i, bytes.Repeat([]byte("x"), i%3*100_000))
			b, err := a.Ask(t.Context(), "2.1", uint8(i), []byte(text))
			if want := fmt.Sprintf("1.1 %d %s", i, text); err != nil || string(b) != want {
				t.Errorf("request %d: got %.20q, %v", i, b, err)
			}
		})
	}
	all.Wait()
	if l := a.Links(); len(l) != 1 || !l[0].Up || l[0].Heard.IsZero() {
		t.Errorf("got %+v", l)
	}
}

func TestALostConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMuxNet(t, true)
		changes := make(chan Link, 16)
		a := n.add("1.1", links(changes))
		a.Connect("2.1")
		if l := nextLink(t, changes); l.Up || !l.Refused {
			t.Fatalf("no node listens, but got %+v", l)
		}
		time.Sleep(time.Minute) // simulated time: attempts to connect become rare
		asked := make(chan struct{})
		n.add("2.1", func(c *Config) {
			c.Ask = func(ctx context.Context, _ rpc.ServerID, _ uint8, _ []byte) ([]byte, error) {
				asked <- struct{}{}
				<-ctx.Done()
				return nil, ctx.Err()
			}
		})
		began := time.Now()
		a.Connect("2.1")
		if l := nextLink(t, changes); !l.Up || l.Refused || time.Since(began) != 0 {
			t.Fatalf("after %v: got %+v", time.Since(began), l)
		}
		failed := make(chan error)
		ask := func(ctx context.Context) {
			_, err := a.Ask(ctx, "2.1", 1, nil)
			failed <- err
		}
		go ask(t.Context())
		<-asked
		began = time.Now()
		n.cut("1.1")
		wantErr(t, <-failed, rpc.ErrUnknownOutcome)
		if l := nextLink(t, changes); l.Up || l.Refused {
			t.Fatalf("got %+v", l)
		}
		if l := nextLink(t, changes); !l.Up || time.Since(began) > RedialLimit {
			t.Fatalf("after %v: got %+v", time.Since(began), l)
		}
		ctx, cancel := context.WithCancel(t.Context())
		go ask(ctx)
		<-asked
		cancel()
		wantErr(t, <-failed, context.Canceled)

		go ask(t.Context())
		<-asked
		a.Forget("2.1")
		wantErr(t, <-failed, rpc.ErrUnknownOutcome)
		_, err := a.Ask(t.Context(), "2.1", 1, nil)
		wantErr(t, err, rpc.ErrNoPeer)

		a.Connect("2.1")
		if l := nextLink(t, changes); !l.Up {
			t.Fatalf("got %+v", l)
		}
		go ask(t.Context())
		<-asked
		a.Close()
		wantErr(t, <-failed, rpc.ErrUnknownOutcome)
		_, err = a.Ask(t.Context(), "2.1", 1, nil)
		wantErr(t, err, rpc.ErrClosed)
	})
}

// An idle connection stays open, and a connection to a node that hangs is closed.
func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMuxNet(t, true)
		changes := make(chan Link, 16)
		var hangs bool
		dial := func(c *Config) {
			ordinary := c.Dial
			c.Dial = func(ctx context.Context, to rpc.ServerID) (net.Conn, error) {
				if !hangs {
					return ordinary(ctx, to)
				}
				conn, theirs := net.Pipe()
				t.Cleanup(func() { theirs.Close() })
				return conn, nil
			}
		}
		a := n.add("1.1", links(changes), dial)
		n.add("2.1", echo)
		a.Connect("2.1")
		if l := nextLink(t, changes); !l.Up {
			t.Fatalf("got %+v", l)
		}
		time.Sleep(time.Minute) // simulated time
		if len(changes) != 0 {
			t.Fatalf("an idle connection was lost: %+v", <-changes)
		}
		if heard := time.Since(a.Links()[0].Heard); heard > 2*PingAfter+2*GatherTime {
			t.Fatalf("nothing was heard for %v", heard)
		}
		hangs = true
		n.cut("1.1")
		nextLink(t, changes)
		if l := nextLink(t, changes); !l.Up {
			t.Fatalf("got %+v", l)
		}
		began := time.Now()
		_, err := a.Ask(t.Context(), "2.1", 1, []byte("x"))
		wantErr(t, err, rpc.ErrUnknownOutcome)
		if took := time.Since(began); took < lostAfter || took > lostAfter+PingAfter {
			t.Errorf("it took %v to notice", took)
		}
	})
}

func TestAppendsWaitForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMuxNet(t, true)
		a := n.add("1.1")
		a.Connect("2.1")
		heartbeat := &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1}
		wantErr(t, a.call(t.Context(), 1, "2.1", heartbeat, &hraft.AppendEntriesResponse{}, nil), rpc.ErrNoPeer)
		soon, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		install := &rpc.InstallRecordsRequest{InstallSnapshotRequest: &hraft.InstallSnapshotRequest{RPCHeader: header("1.1")}}
		wantErr(t, a.call(soon, 1, "2.1", install, &hraft.InstallSnapshotResponse{}, bytes.NewReader(nil)), rpc.ErrNoPeer)
		failed := make(chan error)
		entries := &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1, Entries: []*hraft.Log{{Index: 1, Term: 1, Type: hraft.LogNoop}}}
		go func() { failed <- a.call(t.Context(), 1, "2.1", entries, &hraft.AppendEntriesResponse{}, nil) }()
		synctest.Wait()
		began := time.Now()
		n.add("2.1")
		// The request arrives, and waits there for a group that is never opened.
		err := <-failed
		if e, ok := errors.AsType[*rpc.RemoteError](err); !ok || !errors.Is(e, rpc.ErrNoPeer) {
			t.Errorf("got %v", err)
		}
		if took := time.Since(began); took < groupWait || took > 2*groupWait {
			t.Errorf("the other node waited %v for the group", took)
		}
	})
}

// A node that catches up gets large appends. Other messages wait for one of them at most.
func TestSmallFramesPassLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		from, to := newMuxConn(t.Context(), ours, newPeerActivity()), newMuxConn(t.Context(), theirs, newPeerActivity())
		send := func(group uint64, size int) {
			m := rpc.Message{Group: group, Kind: rpc.KindForward, Head: []byte("head")}
			m.Add(make([]byte, size))
			must(t, from.send(m, 0, rpc.SendNow))
		}
		send(1, BulkBytes+1)
		synctest.Wait() // the first is being written
		send(2, BulkBytes+1)
		send(3, BulkBytes+1)
		send(4, BulkBytes)
		send(5, 0)
		var order []uint64
		for len(order) < 5 {
			f, err := to.next()
			must(t, err)
			_, err = to.payload(f)
			must(t, err)
			order = append(order, f.group)
		}
		if !slices.Equal(order, []uint64{1, 5, 4, 2, 3}) {
			t.Errorf("the messages arrive in the order %v", order)
		}
		for _, c := range []*muxConn{from, to} {
			c.close()
			c.background.Wait()
		}
	})
}

// BenchmarkAsk sends requests to another node, one at a time.
func BenchmarkAsk(b *testing.B) {
	for _, size := range []int{0, 1 << 10, 1 << 20} {
		b.Run(fmt.Sprintf("size=%d", size), func(b *testing.B) {
			n := newMuxNet(b, false)
			changes := make(chan Link, 16)
			a := n.add("1.1", links(changes))
			n.add("2.1", func(c *Config) {
				c.Ask = func(context.Context, rpc.ServerID, uint8, []byte) ([]byte, error) { return nil, nil }
			})
			a.Connect("2.1")
			nextLink(b, changes)
			request := make([]byte, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				_, err := a.Ask(b.Context(), "2.1", 1, request)
				must(b, err)
			}
		})
	}
}

// A question with a large record leaves the control connection, which is the first one, to heartbeats.
func TestLargeQuestionTakesDataConnection(t *testing.T) {
	n, changes := newMuxNet(t, false), make(chan Link, 16)
	var dials, control atomic.Int64
	a := n.add("1.1", links(changes), func(c *Config) {
		dial := c.Dial
		c.Dial = func(ctx context.Context, to rpc.ServerID) (net.Conn, error) {
			conn, err := dial(ctx, to)
			if err == nil && dials.Add(1) == 1 {
				conn = byteCounter{conn, &control}
			}
			return conn, err
		}
	})
	n.add("2.1", echo)
	a.Connect("2.1")
	nextLink(t, changes)
	request := make([]byte, 3<<20)
	if b, err := a.Ask(t.Context(), "2.1", 1, request); err != nil || !bytes.HasSuffix(b, request) || control.Load() > BulkBytes {
		t.Errorf("an answer of %d bytes, and %d on the control connection: %v", len(b), control.Load(), err)
	}
}

type byteCounter struct {
	net.Conn
	written *atomic.Int64
}

func (c byteCounter) Write(b []byte) (int, error) {
	c.written.Add(int64(len(b)))
	return c.Conn.Write(b)
}
