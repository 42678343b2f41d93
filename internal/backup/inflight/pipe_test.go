package inflight

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// cluster is a model of a target in virtual time. Each request has one record, whose offset begins its runs.
type cluster struct {
	t       *testing.T
	delay   func(bytes int) time.Duration // until a request arrives
	ignores func() bool                   // whether the leader stores nothing of a request that is ahead
	fails   func() bool                   // asked before and after a request is stored

	mu                            sync.Mutex
	ends                          map[uint32]uint64
	calls, bytes                  int // in flight
	mostCalls, mostBytes, sentAll int
}

func newCluster(t *testing.T, delay time.Duration) *cluster {
	never := func() bool { return false }
	return &cluster{t: t, delay: func(int) time.Duration { return delay }, ignores: never, fails: never, ends: make(map[uint32]uint64)}
}

var errFault = errors.New("fault")

func (c *cluster) call(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pass := func(d time.Duration) {
		c.mu.Unlock()
		defer c.mu.Lock()
		time.Sleep(d)
	}
	runs, size := r.Runs, len(r.Runs)+len(r.Ahead.GetRuns())
	c.calls, c.bytes, c.sentAll = c.calls+1, c.bytes+size, c.sentAll+1
	c.mostCalls, c.mostBytes = max(c.mostCalls, c.calls), max(c.mostBytes, c.bytes)
	defer func() { c.calls, c.bytes = c.calls-1, c.bytes-size }()
	pass(c.delay(size))
	if c.fails() {
		return nil, errFault
	}
	got := &adminv1.RestoreRecordsResponse{WindowBytes: link.MaxWindow}
	if !c.ignores() {
		for waits := 0; c.ends[r.Partition] < r.Ahead.GetAfterOffset() && waits < 50; waits++ {
			pass(time.Millisecond)
		}
		if r.Ahead != nil && c.ends[r.Partition] >= r.Ahead.AfterOffset {
			runs = r.Ahead.Runs
		}
	}
	if len(runs) > 0 {
		offset := binary.LittleEndian.Uint64(runs)
		if offset > c.ends[r.Partition] {
			c.t.Errorf("offsets %d to %d stay free", c.ends[r.Partition], offset-1)
		}
		c.ends[r.Partition] = max(c.ends[r.Partition], offset+1)
	}
	if got.EndOffset = c.ends[r.Partition]; c.fails() {
		return nil, errFault
	}
	return got, ctx.Err()
}

// copy sends the records of a partition from where it ends.
func (c *cluster) copy(ctx context.Context, w *Window, partition uint32, records uint64, size int) error {
	c.mu.Lock()
	confirmed := c.ends[partition]
	c.mu.Unlock()
	p := w.Open(ctx, c.call, confirmed)
	var err error
	for at := p.End(); at < records && err == nil; at = p.End() {
		runs := make([]byte, size)
		binary.LittleEndian.PutUint64(runs, at)
		err = p.Send(&adminv1.RestoreRecordsRequest{Partition: partition, Runs: runs}, at+1, func(end uint64) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if end <= at || end < confirmed || end > c.ends[partition] {
				c.t.Errorf("record %d is reported with the end %d, after %d; the partition ends at %d", at, end, confirmed, c.ends[partition])
			}
			confirmed = end
		})
	}
	return cmp.Or(p.Close(), err)
}

func TestTwoWritersLeaveNoGap(t *testing.T) {
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			const records = 300
			c, random := newCluster(t, 0), rand.New(rand.NewPCG(seed, 0))
			c.delay = func(int) time.Duration { return time.Duration(random.Int64N(int64(30 * time.Millisecond))) }
			c.ignores = func() bool { return seed%2 == 0 && random.IntN(20) == 0 }
			c.fails = func() bool { return random.IntN(40) == 0 }
			var writers sync.WaitGroup
			for range 2 {
				writers.Go(func() {
					for err := errFault; err != nil; { // each attempt is a new process, which is killed after a while
						ctx, kill := context.WithTimeout(t.Context(), 300*time.Millisecond)
						err = c.copy(ctx, new(Window), 0, records, 8)
						kill()
					}
				})
			}
			writers.Wait()
			if c.ends[0] != records || c.mostCalls < 10 {
				t.Errorf("seed %d: the partition ends at %d, after at most %d calls at once", seed, c.ends[0], c.mostCalls)
			}
		})
	}
}

func TestWindowFollowsTheLink(t *testing.T) {
	for name, test := range map[string]struct {
		delay            time.Duration
		partitions, size int
		least, most      int // calls at once
	}{
		"long link":                    {100 * time.Millisecond, 1, 1 << 20, 15, 16},
		"long link, many partitions":   {100 * time.Millisecond, 100, 1 << 10, 100, 1000},
		"narrow link":                  {time.Minute, 1, 1 << 20, 1, 1},
		"narrow link, many partitions": {5 * time.Second, 100, 1 << 10, 4, 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			const records = 40
			c, w := newCluster(t, test.delay), new(Window)
			var partitions sync.WaitGroup
			for i := range uint32(test.partitions) {
				partitions.Go(func() {
					if err := c.copy(t.Context(), w, i, records, test.size); err != nil {
						t.Error(err)
					}
				})
			}
			partitions.Wait()
			if c.mostCalls < test.least || c.mostCalls > test.most || c.mostBytes > link.MaxWindow || c.sentAll != test.partitions*records {
				t.Errorf("%s: %d calls and %d bytes at once, and %d calls in all", name, c.mostCalls, c.mostBytes, c.sentAll)
			}
		})
	}
}

// The node allows a window, but stores nothing that comes ahead.
func TestPipeStopsSendingAheadInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead := 0
		var mu sync.Mutex
		p := new(Window).Open(t.Context(), func(_ context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
			time.Sleep(50 * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			if r.Ahead != nil {
				ahead++
			}
			return &adminv1.RestoreRecordsResponse{EndOffset: r.EndOffset, WindowBytes: link.MaxWindow}, nil
		}, 0)
		runs := make([]byte, 1<<20)
		for end := uint64(1); end <= 150; end++ {
			_ = p.Send(&adminv1.RestoreRecordsRequest{Runs: runs, EndOffset: end}, end, func(uint64) {})
		}
		if err := p.Close(); err != nil || ahead == 0 || ahead > 16 {
			t.Errorf("%d calls were ahead, %v", ahead, err)
		}
	})
}
