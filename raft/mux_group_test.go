package raft

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// oneEntry returns an append of term 3 with an entry of that size; without bytes, it is a barrier.
func oneEntry(index uint64, size int) *hraft.AppendEntriesRequest {
	l := &hraft.Log{Index: index, Term: 3, Data: bytes.Repeat([]byte{7}, size)}
	if size == 0 {
		l.Type = hraft.LogBarrier
	}
	return &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 3, PrevLogEntry: index - 1, PrevLogTerm: 3, Entries: []*hraft.Log{l}}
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
		vote <- a.Transport(0).Call(t.Context(), 1, "2.1", &hraft.RequestVoteRequest{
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
	must(t, a.Transport(0).Call(t.Context(), 1, "2.1", &hraft.AppendEntriesRequest{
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
		stuck <- a.Transport(0).Call(t.Context(), 1, "2.1", &hraft.AppendEntriesRequest{
			RPCHeader: header("1.1"), Term: 3, PrevLogEntry: 4, PrevLogTerm: 3, Entries: []*hraft.Log{command(5, 3, []byte("b"))},
		}, &hraft.AppendEntriesResponse{}, nil)
	}()
	<-held
	_, err = a.Ask(t.Context(), "2.1", 1, nil)
	wantErr(t, err, ErrRefused)
	release()
	must(t, <-stuck)
}

// Empty, small and bulk frames have different queues, and the follower's disk is busy while they arrive. They all follow
// the first one on the bulk connection.
func TestALaneKeepsTheOrder(t *testing.T) {
	n, node := newMuxNet(t, true), newNode(t)
	a := n.add("1.1")
	n.add("2.1")
	node.open()
	g, _ := node.follower(t)
	n.serve("2.1", g)
	a.Connect("2.1")
	eventually(t, "a lane", func() bool { return a.Transport(0).Lane(1, "2.1") != nil })
	_, release := node.fs.holdSync()
	release = sync.OnceFunc(release)
	defer release()
	lane, sizes := a.Transport(0).Lane(1, "2.1"), []int{4 * mux.BulkBytes, 1, 0, mux.BulkBytes, mux.BulkBytes, mux.BulkBytes, mux.BulkBytes, mux.BulkBytes, mux.BulkBytes, 0}
	var answers []rpc.AwaitAnswer
	for i := range 10 * len(sizes) {
		req := oneEntry(uint64(3+i), sizes[i%len(sizes)])
		if i == 0 {
			req.PrevLogTerm = 1
		}
		await, err := lane.TrySend(req), error(nil)
		if await == nil {
			await, err = lane.Send(t.Context(), req)
		}
		must(t, err)
		answers = append(answers, await)
	}
	release()
	for i, await := range answers {
		var resp hraft.AppendEntriesResponse
		if must(t, await(t.Context(), &resp)); !resp.Success {
			t.Fatalf("append %d was refused: %+v", i, resp)
		}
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
				err := a.Transport(0).Call(b.Context(), 1, "2.1", &hraft.AppendEntriesRequest{RPCHeader: header("1.1"), Term: 1}, &hraft.AppendEntriesResponse{}, nil)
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
