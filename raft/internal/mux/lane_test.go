package mux

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	hraft "github.com/hashicorp/raft"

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

func TestJoinAppends(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(third *hraft.AppendEntriesRequest)
		want   int
	}{
		"consecutive":   {func(*hraft.AppendEntriesRequest) {}, 3},
		"a gap":         {func(r *hraft.AppendEntriesRequest) { *r = *oneEntry(8, 1) }, 2},
		"a later term":  {func(r *hraft.AppendEntriesRequest) { r.Term++ }, 2},
		"another entry": {func(r *hraft.AppendEntriesRequest) { r.PrevLogTerm-- }, 2},
		"too large":     {func(r *hraft.AppendEntriesRequest) { *r = *oneEntry(7, rpc.MaxAppendBytes) }, 2},
	} {
		third := oneEntry(7, 1)
		tc.change(third)
		req, n := joinAppends([]job{{request: oneEntry(5, 1)}, {request: oneEntry(6, 1)}, {request: third}})
		if n != tc.want || len(req.Entries) != n || req.PrevLogEntry != 4 {
			t.Errorf("%s: joined %d appends into %+v, want %d", name, n, req, tc.want)
		}
	}
}

// slowReplica takes longest for its first appends, so that later ones could overtake them.
type slowReplica struct {
	rpc.Replica
	served chan uint64 // the index of each entry
}

func (r slowReplica) Serve(_ context.Context, request any, _ []byte) (any, error) {
	for _, e := range request.(*hraft.AppendEntriesRequest).Entries {
		<-time.After(time.Second >> e.Index)
		r.served <- e.Index
	}
	return &hraft.AppendEntriesResponse{Success: true}, nil
}

func TestLaneKeepsTheOrderOfSmallAndLargeAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sizes := []int{1, 2 * BulkBytes, 1, 2 * BulkBytes, 1}
		n, r := newMuxNet(t, true), slowReplica{served: make(chan uint64, len(sizes))}
		n.replica = r
		n.add("2.1")
		a := n.add("1.1")
		a.Connect("2.1")
		pass(time.Second)
		l := a.lane(1, "2.1").(*lane)
		for i, size := range sizes {
			_, err := l.Send(t.Context(), oneEntry(uint64(i+1), size))
			must(t, err)
		}
		for i := range sizes {
			if got := <-r.served; got != uint64(i+1) {
				t.Errorf("entry %d was served in place %d", got, i+1)
			}
		}
		pass(time.Second)
		if l.TrySend(oneEntry(6, 1)) == nil || l.last.session != l.conns.small || <-r.served != 6 {
			t.Error("a small append still follows the bulk frames after their answers")
		}
	})
}

// A firewall drops the packets of one data connection only.
func TestASilentDataConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, dials := newMuxNet(t, true), new(atomic.Int32)
		n.add("2.1")
		a := n.add("1.1", func(c *Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, to rpc.ServerID) (net.Conn, error) {
				if dials.Add(1) != 2 {
					return dial(ctx, to)
				}
				ours, theirs := net.Pipe()
				go io.Copy(io.Discard, theirs)
				return ours, nil
			}
		})
		a.Connect("2.1")
		for _, d := range []time.Duration{dataLostAfter + 2*dataPingAfter, time.Minute} {
			if pass(d); dials.Load() != 6 || a.lane(1, "2.1") == nil {
				t.Fatalf("after %v, there were %d dials and the links are %+v; want one new link", d, dials.Load(), a.Links())
			}
		}
	})
}

func TestRoundTripsTellDistanceFromLoad(t *testing.T) {
	var r roundTrips
	for _, step := range []struct {
		samples []time.Duration
		want    time.Duration
	}{
		{[]time.Duration{9, 1, 2}, 1},
		{[]time.Duration{30, 80, 45, 120, 60, 35, 90, 200, 70}, 1},
		{[]time.Duration{510, 500, 900, 520, 505, 540, 501, 800}, 500},
		{[]time.Duration{2}, 2},
	} {
		for _, d := range step.samples {
			r.add(d)
		}
		if got := r.shortest(); got != step.want {
			t.Errorf("got %d after %d, want %d", got, step.samples, step.want)
		}
	}
}
