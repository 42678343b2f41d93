package native

import "sync"

// This file runs jobs in a fixed number of goroutines.

// WorkerPool runs jobs in the order of their arrival. The caller bounds how many wait.
type WorkerPool[Job any] struct {
	mu    sync.Mutex // guards queue and close
	more  sync.Cond
	queue []Job
	close bool
	wg    sync.WaitGroup
}

// StartWorkers starts n goroutines. Each calls begin once, and then run for its jobs.
func StartWorkers[Job any](n int, begin func(), run func(Job)) *WorkerPool[Job] {
	p := &WorkerPool[Job]{}
	p.more.L = &p.mu
	for range n {
		p.wg.Go(func() {
			begin()
			for j, ok := p.next(); ok; j, ok = p.next() {
				run(j)
			}
		})
	}
	return p
}

// Submit queues a job. It never blocks.
func (p *WorkerPool[Job]) Submit(j Job) {
	p.mu.Lock()
	p.queue = append(p.queue, j)
	p.mu.Unlock()
	p.more.Signal()
}

func (p *WorkerPool[Job]) next() (j Job, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.queue) == 0 && !p.close {
		p.more.Wait()
	}
	if len(p.queue) == 0 {
		return j, false
	}
	j, p.queue[0] = p.queue[0], j
	p.queue = p.queue[1:]
	if len(p.queue) == 0 {
		p.queue = nil
	}
	return j, true
}

// Stop ends the goroutines once the queue is empty.
func (p *WorkerPool[Job]) Stop() {
	p.mu.Lock()
	p.close = true
	p.mu.Unlock()
	p.more.Broadcast()
	p.wg.Wait()
}
