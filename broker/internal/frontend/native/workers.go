package native

import "sync"

// workerPool runs jobs in a fixed number of goroutines, in the order of their arrival.
// The caller bounds how many wait.
type workerPool[Job any] struct {
	mu      sync.Mutex // guards queue and stopped
	wakeup  sync.Cond
	queue   []Job
	stopped bool
	wg      sync.WaitGroup
}

// startWorkers starts n goroutines, which call run for each job. Each first calls setup once, for example to lower its
// priority.
func startWorkers[Job any](n int, setup func(), run func(Job)) *workerPool[Job] {
	p := &workerPool[Job]{}
	p.wakeup.L = &p.mu
	for range n {
		p.wg.Go(func() {
			setup()
			for {
				j, ok := p.next()
				if !ok {
					return
				}
				run(j)
			}
		})
	}
	return p
}

// submit queues a job. It never blocks.
func (p *workerPool[Job]) submit(j Job) {
	p.mu.Lock()
	p.queue = append(p.queue, j)
	p.mu.Unlock()
	p.wakeup.Signal()
}

// next waits for a job. It returns false when the pool has stopped and the queue is empty.
func (p *workerPool[Job]) next() (j Job, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.queue) == 0 && !p.stopped {
		p.wakeup.Wait()
	}
	if len(p.queue) == 0 {
		return j, false
	}
	var none Job
	j = p.queue[0]
	p.queue[0] = none // so that the job can be garbage collected
	p.queue = p.queue[1:]
	if len(p.queue) == 0 {
		p.queue = nil
	}
	return j, true
}

// stop ends the goroutines once the queue is empty.
func (p *workerPool[Job]) stop() {
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()
	p.wakeup.Broadcast()
	p.wg.Wait()
}
