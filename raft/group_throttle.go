package raft

import (
	"context"
	"sync"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Throttle limits how many bytes a node sends to new replicas in a second. All groups of the node share it. So replicas
// that move leave the disks and the network to publishers. It is safe for concurrent use.
type Throttle struct {
	mu     sync.Mutex // guards the fields below
	rate   int64
	budget int64 // bytes that may be sent now; below 0 after a request that was larger than the budget
	filled time.Time
}

const (
	// throttleBurst is how much of a second's bytes may be sent at once after a pause.
	throttleBurst = time.Second / 10
	// throttlePause limits each sleep, so that a higher rate takes effect soon.
	throttlePause = 100 * time.Millisecond
)

// NewThrottle returns a Throttle for so many bytes a second. 0 or less means no limit.
func NewThrottle(rate int64) *Throttle { return &Throttle{rate: rate, filled: time.Now()} }

// SetRate changes the limit. It also holds for calls of Wait that are in progress.
func (t *Throttle) SetRate(rate int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fillLocked(time.Now())
	t.rate = rate
}

// fillLocked adds to the budget what the rate has earned since the last call, up to one burst.
func (t *Throttle) fillLocked(now time.Time) {
	if t.rate <= 0 {
		t.budget = 0
		t.filled = now
		return
	}
	earned := float64(t.rate) * now.Sub(t.filled).Seconds()
	burst := float64(t.rate) * throttleBurst.Seconds()
	t.budget = int64(min(float64(t.budget)+earned, burst))
	t.filled = now
}

// take takes bytes from the budget. If there is none left, it returns how long to wait before the next attempt.
func (t *Throttle) take(bytes int64, now time.Time) (wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fillLocked(now)
	if t.rate <= 0 {
		return 0
	}
	// A request of any size passes while the budget is not negative. Later requests wait until the debt is paid.
	if t.budget < 0 {
		debtSeconds := float64(-t.budget) / float64(t.rate)
		return min(throttlePause, time.Duration(debtSeconds*float64(time.Second))+time.Millisecond)
	}
	t.budget -= bytes
	return 0
}

// Wait returns when bytes may be sent, or with the error of ctx. A nil Throttle has no limit.
func (t *Throttle) Wait(ctx context.Context, bytes int64) error {
	if t == nil || bytes <= 0 {
		return ctx.Err()
	}
	for {
		wait := t.take(bytes, time.Now())
		if wait == 0 {
			return ctx.Err()
		}
		if !backoff.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// throttleCredit exempts as many bytes from the Throttle as are published to the group while a learner catches up.
// Otherwise the learner of a busy partition would never catch up. followers.mu guards it.
type throttleCredit struct {
	spent   int64     // the part of logStore.written that was used as credit, or is older than the catch-up
	waiting int       // running calls of Throttle.Wait
	sent    time.Time // when the last of these calls returned
}

// creditFor is the longest pause within a catch-up. Records that are published during a longer pause give no credit.
const creditFor = 10 * time.Second

// throttle waits until the Throttle allows bytes to be sent to f, if f is a learner. Only the goroutines that serve
// this learner wait.
func (t *transport) throttle(ctx context.Context, f *follower, bytes int) error {
	g := t.group
	mu := &t.followers.mu
	c := &f.credit
	if g.cfg.Learners == nil || !g.isLearner(ServerID(f.id)) {
		return nil
	}
	mu.Lock()
	defer mu.Unlock()
	written := g.logs.written.Load()
	if c.waiting == 0 && time.Since(c.sent) > creditFor {
		// A new catch-up begins, so what was published before it gives no credit.
		c.spent = written
	}
	free := min(written-c.spent, int64(bytes))
	c.spent += free
	c.waiting++
	mu.Unlock()
	err := g.cfg.Learners.Wait(ctx, int64(bytes)-free)
	mu.Lock()
	c.sent = time.Now()
	c.waiting--
	if err != nil {
		c.spent -= free // nothing is sent, so the credit is not used
	}
	return err
}

// throttleAnswer throttles an answer with that many bytes of records, which the sender of the request in ctx fetches.
func (g *Group) throttleAnswer(ctx context.Context, bytes int) error {
	r := g.current()
	if r == nil || g.learners.Load() == nil {
		return nil
	}
	r.trans.followers.mu.Lock()
	f := r.trans.followers.byServer[hraft.ServerID(rpc.SenderOf(ctx))]
	r.trans.followers.mu.Unlock()
	if f == nil { // probably a learner, because those ask for most of the records
		return g.cfg.Learners.Wait(ctx, int64(bytes))
	}
	return r.trans.throttle(ctx, f, bytes)
}

// isLearner reports whether a server is a member without a vote.
func (g *Group) isLearner(id ServerID) bool {
	learners := g.learners.Load()
	return learners != nil && (*learners)[id]
}
