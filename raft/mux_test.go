package raft

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	hraft "github.com/hashicorp/raft"
)

// muxNet connects the Muxes of a test.
type muxNet struct {
	tb   testing.TB
	pipe bool                    // net.Pipe instead of TCP
	wrap func(net.Conn) net.Conn // wraps the connections on the dialling side; may be nil

	mu     sync.Mutex
	muxes  map[ServerID]*Mux
	open   map[ServerID][]net.Conn // connections by the node that dialled
	groups map[ServerID]map[uint64]*Group
}

func newMuxNet(tb testing.TB, pipe bool) *muxNet {
	return &muxNet{tb: tb, pipe: pipe, muxes: map[ServerID]*Mux{}, open: map[ServerID][]net.Conn{}, groups: map[ServerID]map[uint64]*Group{}}
}

// add starts a Mux, which is closed at the end of the test.
func (n *muxNet) add(self ServerID, change ...func(*MuxConfig)) *Mux {
	cfg := MuxConfig{
		Self: self,
		Dial: func(ctx context.Context, to ServerID) (net.Conn, error) { return n.dial(ctx, self, to) },
		Group: func(id uint64) *Group {
			n.mu.Lock()
			defer n.mu.Unlock()
			return n.groups[self][id]
		},
	}
	for _, c := range change {
		c(&cfg)
	}
	m := NewMux(cfg)
	n.mu.Lock()
	n.muxes[self] = m
	n.mu.Unlock()
	n.tb.Cleanup(m.Close)
	return m
}

// serve opens a group on a node.
func (n *muxNet) serve(self ServerID, g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups[self] == nil {
		n.groups[self] = map[uint64]*Group{}
	}
	n.groups[self][g.cfg.ID] = g
}

func (n *muxNet) dial(ctx context.Context, from, to ServerID) (net.Conn, error) {
	n.mu.Lock()
	m := n.muxes[to]
	n.mu.Unlock()
	if m == nil {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	var conn net.Conn
	if n.pipe {
		var theirs net.Conn
		conn, theirs = net.Pipe()
		go m.Serve(theirs, from)
	} else {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		if conn, err = (&net.Dialer{}).DialContext(ctx, "tcp", l.Addr().String()); err != nil {
			return nil, err
		}
		theirs, err := l.Accept()
		if err != nil {
			return nil, err
		}
		go m.Serve(theirs, from)
	}
	if n.wrap != nil {
		conn = n.wrap(conn)
	}
	n.mu.Lock()
	n.open[from] = append(n.open[from], conn)
	n.mu.Unlock()
	return conn, nil
}

// cut ends the connections that a node has dialled.
func (n *muxNet) cut(from ServerID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.open[from] {
		c.Close()
	}
	n.open[from] = nil
}

// echo makes the Mux answer with the sender, the kind and the request.
func echo(c *MuxConfig) {
	c.Ask = func(_ context.Context, from ServerID, kind uint8, request []byte) ([]byte, error) {
		return fmt.Appendf(nil, "%s %d %s", from, kind, request), nil
	}
}

// links sends each reported change of a link to a channel.
func links(into chan Link) func(*MuxConfig) {
	return func(c *MuxConfig) { c.Link = func(l Link) { into <- l } }
}

func nextLink(tb testing.TB, from chan Link) Link {
	tb.Helper()
	select {
	case l := <-from:
		return l
	case <-time.After(timeout):
		tb.Fatal("no change of the link was reported")
		return Link{}
	}
}

func TestAsk(t *testing.T) {
	n := newMuxNet(t, false)
	changes := make(chan Link, 16)
	a := n.add("1.1", links(changes))
	n.add("2.1", echo)
	_, err := a.Ask(t.Context(), "2.1", 3, nil)
	wantErr(t, err, ErrNoPeer)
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
		n.add("2.1", func(c *MuxConfig) {
			c.Ask = func(ctx context.Context, _ ServerID, _ uint8, _ []byte) ([]byte, error) {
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
		wantErr(t, <-failed, ErrUnknownOutcome)
		if l := nextLink(t, changes); l.Up || l.Refused {
			t.Fatalf("got %+v", l)
		}
		if l := nextLink(t, changes); !l.Up || time.Since(began) > redialLimit {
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
		wantErr(t, <-failed, ErrUnknownOutcome)
		_, err := a.Ask(t.Context(), "2.1", 1, nil)
		wantErr(t, err, ErrNoPeer)

		a.Connect("2.1")
		if l := nextLink(t, changes); !l.Up {
			t.Fatalf("got %+v", l)
		}
		go ask(t.Context())
		<-asked
		a.Close()
		wantErr(t, <-failed, ErrUnknownOutcome)
		_, err = a.Ask(t.Context(), "2.1", 1, nil)
		wantErr(t, err, ErrClosed)
	})
}

// An idle connection stays open, and a connection to a node that hangs is closed.
func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMuxNet(t, true)
		changes := make(chan Link, 16)
		var hangs bool
		dial := func(c *MuxConfig) {
			ordinary := c.Dial
			c.Dial = func(ctx context.Context, to ServerID) (net.Conn, error) {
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
		if heard := time.Since(a.Links()[0].Heard); heard > 2*pingAfter+2*gatherTime {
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
		wantErr(t, err, ErrUnknownOutcome)
		if took := time.Since(began); took < lostAfter || took > lostAfter+pingAfter {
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
		wantErr(t, a.CallContext(t.Context(), 1, "2.1", heartbeat, &hraft.AppendEntriesResponse{}, nil), ErrNoPeer)
		soon, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		install := &InstallRecordsRequest{InstallSnapshotRequest: &hraft.InstallSnapshotRequest{RPCHeader: header("1.1")}}
		wantErr(t, a.CallContext(soon, 1, "2.1", install, &hraft.InstallSnapshotResponse{}, bytes.NewReader(nil)), ErrNoPeer)
		failed := make(chan error)
		entries := &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1, Entries: []*hraft.Log{noop(1, 1)}}
		go func() { failed <- a.CallContext(t.Context(), 1, "2.1", entries, &hraft.AppendEntriesResponse{}, nil) }()
		synctest.Wait()
		began := time.Now()
		n.add("2.1")
		// The request arrives, and waits there for a group that is never opened.
		err := <-failed
		if e, ok := errors.AsType[*RemoteError](err); !ok || !errors.Is(e, ErrNoPeer) {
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
			m := message{group: group, kind: kindForward, head: []byte("head")}
			m.add(make([]byte, size))
			must(t, from.send(m, 0, sendNow))
		}
		send(1, bulkBytes+1)
		synctest.Wait() // the first is being written
		send(2, bulkBytes+1)
		send(3, bulkBytes+1)
		send(4, bulkBytes)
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

func TestRequestsReachAGroup(t *testing.T) {
	n := newMuxNet(t, false)
	changes := make(chan Link, 16)
	a := n.add("1.1", links(changes))
	n.add("2.1")
	a.Connect("2.1")
	nextLink(t, changes)

	vote := make(chan error)
	var granted hraft.RequestVoteResponse
	go func() { // the group is not open yet
		vote <- a.CallContext(t.Context(), 1, "2.1", &hraft.RequestVoteRequest{
			RPCHeader: header("1.1"), Term: 3, LastLogIndex: 9, LastLogTerm: 2, LeadershipTransfer: true,
		}, &granted, nil)
	}()
	node := newNode(t)
	node.open()
	g, _ := node.follower(t)
	n.serve("2.1", g)
	must(t, <-vote)
	if !granted.Granted || granted.Term != 3 {
		t.Fatalf("got %+v", granted)
	}
	var answer hraft.AppendEntriesResponse
	payload := bytes.Repeat([]byte("payload"), 100_000)
	must(t, a.CallContext(t.Context(), 1, "2.1", &hraft.AppendEntriesRequest{
		RPCHeader: header("1.1"), Term: 3, PrevLogEntry: 2, PrevLogTerm: 1,
		Entries: []*hraft.Log{command(3, 3, []byte("a")), command(4, 3, payload)},
	}, &answer, nil))
	if !answer.Success || answer.Term != 3 {
		t.Fatalf("got %+v", answer)
	}
	e, err := node.log.Entry(4)
	must(t, err)
	if !bytes.Equal(e.Payload, payload) {
		t.Error("the payload differs")
	}
	if g.Leader() != "1.1" {
		t.Errorf("the group's leader is %q", g.Leader())
	}

	// While the disk of this group hangs, other requests are answered.
	held, release := node.fs.holdSync()
	stuck := make(chan error)
	go func() {
		stuck <- a.CallContext(t.Context(), 1, "2.1", &hraft.AppendEntriesRequest{
			RPCHeader: header("1.1"), Term: 3, PrevLogEntry: 4, PrevLogTerm: 3, Entries: []*hraft.Log{command(5, 3, []byte("b"))},
		}, &hraft.AppendEntriesResponse{}, nil)
	}()
	<-held
	_, err = a.Ask(t.Context(), "2.1", 1, nil)
	wantErr(t, err, ErrRefused)
	release()
	must(t, <-stuck)
}

// BenchmarkAsk sends requests to another node, one at a time.
func BenchmarkAsk(b *testing.B) {
	for _, size := range []int{0, 1 << 10, 1 << 20} {
		b.Run(fmt.Sprintf("size=%d", size), func(b *testing.B) {
			n := newMuxNet(b, false)
			changes := make(chan Link, 16)
			a := n.add("1.1", links(changes))
			n.add("2.1", func(c *MuxConfig) {
				c.Ask = func(context.Context, ServerID, uint8, []byte) ([]byte, error) { return nil, nil }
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

// BenchmarkHeartbeats sends the heartbeats of 1,000 idle groups to one node, each every 200 to 400 ms as Raft does. An op is a heartbeat.
// cpu-µs/op counts both nodes and the Raft group that answers.
func BenchmarkHeartbeats(b *testing.B) {
	const groups = 1000
	n := newMuxNet(b, false)
	changes := make(chan Link, 16)
	a := n.add("1.1", links(changes))
	n.add("2.1")
	a.Connect("2.1")
	nextLink(b, changes)
	node := newNode(b)
	node.open()
	g, _, err := node.startGroup(func(c *GroupConfig) { c.Server, c.Join = "2.1", true })
	must(b, err)
	b.Cleanup(g.Stop)
	n.serve("2.1", g)

	cpu := func() time.Duration {
		var u syscall.Rusage
		must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	var left atomic.Int64
	left.Store(int64(b.N))
	var all sync.WaitGroup
	before := cpu()
	for range groups {
		all.Go(func() {
			for {
				time.Sleep(time.Duration(200+rand.IntN(200)) * time.Millisecond)
				if left.Add(-1) < 0 {
					return
				}
				err := a.CallContext(b.Context(), 1, "2.1", &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1}, &hraft.AppendEntriesResponse{}, nil)
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	b.ReportMetric(float64((cpu()-before).Microseconds())/float64(b.N), "cpu-µs/op")
	b.ReportMetric(float64((cpu()-before).Seconds())/b.Elapsed().Seconds()*100, "cpu-%")
}
