package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// Progress checks that clients go on while a fault lasts. Each client repeats one operation until the test ends.
type Progress struct {
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
	moved   chan struct{} // an operation has ended

	mu      sync.Mutex
	clients map[string]*lastOperation // by name
}

// lastOperation is what a client has achieved.
type lastOperation struct {
	began time.Time // of the last operation that succeeded
	err   error     // of the last one that failed since
}

// operationPause is the pause between two operations of a client.
const operationPause = 50 * time.Millisecond

// NewProgress returns a Progress without clients.
func NewProgress(t testing.TB) *Progress {
	p := &Progress{moved: make(chan struct{}, 1), clients: make(map[string]*lastOperation)}
	p.ctx, p.stop = context.WithCancel(t.Context())
	t.Cleanup(p.Stop)
	return p
}

// Repeat adds a client. operation must return when its context ends. It must succeed only if the cluster has done
// something new for it.
func (p *Progress) Repeat(name string, operation func(context.Context) error) {
	last := new(lastOperation)
	p.mu.Lock()
	p.clients[name] = last
	p.mu.Unlock()
	p.running.Go(func() {
		for p.ctx.Err() == nil {
			began := time.Now()
			err := operation(p.ctx)
			p.mu.Lock()
			last.err = err
			if err == nil {
				last.began = began
			}
			p.mu.Unlock()
			select {
			case p.moved <- struct{}{}:
			default:
			}
			backoff.Sleep(p.ctx, operationPause)
		}
	})
}

// Await waits until each client has finished an operation that it began after the call, and returns how long the
// slowest one took. Call it after a fault has begun, and before it ends. After limit, the error names the clients that
// have stalled.
func (p *Progress) Await(limit time.Duration) (slowest time.Duration, err error) {
	since := time.Now()
	for late := time.After(limit); ; {
		stalled := p.stalled(since)
		if stalled == nil {
			return time.Since(since), nil
		}
		select {
		case <-p.moved:
		case <-late:
			return limit, fmt.Errorf("after %v: %w", limit, stalled)
		}
	}
}

// stalled names the clients that have finished no operation that began after since.
func (p *Progress) stalled(since time.Time) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(p.clients)) {
		if last := p.clients[name]; last.began.Before(since) {
			err = errors.Join(err, fmt.Errorf("%s has made no progress (last error: %v)", name, last.err))
		}
	}
	return err
}

// Stop ends all clients, and waits for them.
func (p *Progress) Stop() {
	p.stop()
	p.running.Wait()
}
