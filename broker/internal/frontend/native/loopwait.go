package native

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/native/internal/socketwait"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// A loop normally waits for its sockets in gnet's epoll_wait. When it publishes to many partitions, it waits in Go's
// poller instead (package socketwait), which avoids switches between threads. This file decides between the two.

// manySwitches is how often publishes must switch partitions between two sweeps for a loop to use Go's poller. With 100
// busy partitions on three nodes, that saves a third of the latency. With one partition, its system calls would add 7%.
const manySwitches = 100

// partitionSwitches counts how often the publishes of a loop have switched partitions since the last sweep.
type partitionSwitches struct {
	last     *replica.Partition
	switches int
}

// countSwitch counts a publish to p, and moves the loop to Go's poller after manySwitches switches.
func (l *Loop) countSwitch(p *replica.Partition) {
	if p == l.switching.last {
		return
	}
	l.switching = partitionSwitches{last: p, switches: l.switching.switches + 1}
	if l.switching.switches == manySwitches {
		l.joinPoller()
	}
}

// resetSwitches runs at each sweep. It moves the loop back to gnet's poller if there were few switches.
func (l *Loop) resetSwitches() {
	if l.switching.switches < manySwitches {
		l.leavePoller()
	}
	l.switching = partitionSwitches{}
}

// joinPoller gives the loop a socketwait.Wait. If that fails, the loop is only slower, and tries again
// after the next sweep.
func (l *Loop) joinPoller() {
	l.endMu.RLock()
	defer l.endMu.RUnlock()
	if l.ended || l.wait.Load() != nil {
		return
	}
	if w, err := socketwait.New(l.events); err == nil {
		l.wait.Store(w)
	}
}

// leavePoller closes the socketwait.Wait, which ends awaitWork. Even unused, it would wake a thread for each event.
func (l *Loop) leavePoller() {
	if w := l.wait.Swap(nil); w != nil {
		w.Close()
	}
}

// awaitWork returns when a socket has an event, or when gnet has something else to do. It may return earlier, as after an
// error: gnet then waits itself.
//
// gnet has no hook for this, so the loop waits at the end of Run. Meanwhile gnet does not look at its queue: a caller that
// adds to that must call interrupt.
func (l *Loop) awaitWork() {
	w := l.wait.Load()
	// Reset comes before the checks below. In the other order, it could erase an interrupt that arrives between them.
	if w == nil || w.Reset() != nil {
		return
	}
	l.mu.Lock()
	waking := l.wakePending
	l.mu.Unlock()
	if !waking && !l.server.taking.Load() {
		w.Await()
	}
}

// awaitWorkNext has gnet call Run, and with it awaitWork, when it has served the sockets that are ready.
func (l *Loop) awaitWorkNext() {
	if l.wait.Load() != nil {
		l.mu.Lock()
		l.wakeLocked()
	}
}

// interrupt ends awaitWork. The caller has set Loop.wakePending or Server.taking.
func (l *Loop) interrupt() {
	if w := l.wait.Load(); w != nil {
		w.Interrupt()
	}
}
