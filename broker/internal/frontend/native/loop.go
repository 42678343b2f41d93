package native

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/native/internal/socketwait"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Loop is what one event loop owns. Only the loop's goroutine touches its fields and its sessions, except for the
// mailbox, which mu guards.
//
// A round is one call from gnet: the loop serves a socket or its mailbox, and then flushes. A sweep is the check of all
// sessions once a second. The package comment defines a turn.
type Loop struct {
	server          *Server
	index           int
	events          gnet.EventLoop // nil until its first connection, written under mu
	sessions        map[*session]struct{}
	toFlush         []*session            // sessions with output to write
	parked          []*session            // sessions with parked cursors
	spareParked     []*session            // the slice of the last round, for reuse
	unparkScheduled bool                  // unpark is scheduled
	freeBuffers     [][]byte              // output buffers, for reuse
	freeSize        int                   // their capacity in bytes
	yielded         []func()              // functions that gave way to others, in order
	resuming        bool                  // resume is scheduled
	turnBegan       time.Time             // when the current turn began: see turnOver
	toPropose       []*replica.Partition  // partitions with batches enqueued in this round
	workspace       engine.Workspace      // of its producers
	sweeping        bool                  // a sweep is scheduled or under way
	unswept         []*session            // sessions that the sweep has yet to check
	unsent          map[*session]struct{} // sessions that count in Env.Outbound
	count           *telemetry.Loop
	probe           loopProbe
	inSharedCode    bool // the loop runs code that changes data of other loops too: a panic there ends the process

	mu          sync.Mutex // guards mail, spare and wakePending; never held while anything blocks
	mail        mailbox
	wakePending bool    // gnet has been asked to call Run
	spare       mailbox // the slices of the last round, for reuse

	wait      atomic.Pointer[socketwait.Wait] // nil: gnet waits for the sockets; any goroutine may use it
	switching partitionSwitches               // decides how the loop waits; see loopwait.go

	endMu sync.RWMutex // held shared while gnet is asked to call Run; guards ended
	ended bool         // gnet's loop is about to end and must not be woken
}

func newLoop(srv *Server, index int) *Loop {
	return &Loop{
		server:   srv,
		index:    index,
		sessions: make(map[*session]struct{}),
		unsent:   make(map[*session]struct{}),
		count:    srv.Metrics.Loop(index),
	}
}

// mailbox holds what other goroutines have posted to a loop.
type mailbox struct {
	done     []*publication // committed, refused or failed
	advanced []*watch       // partitions whose high watermark moved
	reads    []*cursor      // cursors whose read has ended
	calls    []func()       // for rare events
}

func (l *Loop) postAdvanced(w *watch) {
	l.mu.Lock()
	l.mail.advanced = append(l.mail.advanced, w)
	l.wakeLocked()
}

func (l *Loop) postRead(c *cursor) {
	l.mu.Lock()
	l.mail.reads = append(l.mail.reads, c)
	l.wakeLocked()
}

// post has the loop call f.
func (l *Loop) post(f func()) {
	l.mu.Lock()
	l.mail.calls = append(l.mail.calls, f)
	l.wakeLocked()
}

// turnDuration is how long a loop serves one connection, or its mailbox, before the others get their turn. It is
// enough for a thousand small batches.
const turnDuration = 250 * time.Microsecond

// turnOver reports whether the current turn has lasted long enough. The caller then yields with its remaining work.
// A turn that has just begun is not over, so every turn makes progress.
func (l *Loop) turnOver() bool { return time.Since(l.turnBegan) > turnDuration }

// yield has the loop call f after it has served its other connections. All functions that yielded share one turn.
func (l *Loop) yield(f func()) { l.yielded = append(l.yielded, f) }

// resumeLater schedules resume. It is the last thing that the loop does before it returns to gnet.
//
// The loop does not post the call itself. gnet runs all posted calls, even those posted meanwhile, before it polls its
// sockets again, so the sockets would get no turn. A new goroutine posts the call instead.
func (l *Loop) resumeLater() {
	if len(l.yielded) > 0 && !l.resuming {
		l.resuming = true
		go l.post(l.resume)
	}
}

// resume calls the functions that yielded, in order, for one turn. They may yield again.
func (l *Loop) resume() {
	l.resuming = false
	l.turnBegan = time.Now()
	for len(l.yielded) > 0 && !l.turnOver() {
		f := l.yielded[0]
		l.yielded[0] = nil
		l.yielded = l.yielded[1:]
		if len(l.yielded) == 0 {
			l.yielded = nil
		}
		f()
	}
}

// wakeLocked releases mu. It wakes the loop, unless the loop has already been woken for this mail.
func (l *Loop) wakeLocked() {
	if l.events == nil { // the loop has had no session yet, so there is nobody to serve
		l.mail = mailbox{}
		l.mu.Unlock()
		return
	}
	wake := !l.wakePending
	l.wakePending = true
	events := l.events
	l.mu.Unlock()
	if wake {
		l.wake(events)
	}
}

// wake has gnet call Run, unless the loop is about to end. gnet wakes a loop by writing to a file descriptor, which it
// closes when the loop ends. The kernel may then reuse the number for a segment file, and a late write would corrupt
// that file. Skipping the call loses nothing, because the loop's sessions are closed by then.
func (l *Loop) wake(events gnet.EventLoop) {
	l.endMu.RLock()
	defer l.endMu.RUnlock()
	if l.ended {
		return
	}
	if err := events.Execute(context.Background(), l); err != nil {
		l.server.Log.Error("an event loop cannot be woken", zap.Error(err))
	}
	l.interrupt()
}

// end makes sure that no goroutine wakes the loop from now on, and that gnet can stop it.
func (l *Loop) end() {
	l.endMu.Lock()
	l.ended = true
	l.endMu.Unlock()
	l.leavePoller()
}

// serve does what gnet asks of the loop. Then it schedules the functions that yielded.
func (l *Loop) serve(do func()) {
	do()
	l.resumeLater()
}

// Run empties the mailbox, on the loop, and then waits for more work. It implements gnet.Runnable.
func (l *Loop) Run(context.Context) error {
	l.serve(l.drainMailbox)
	l.awaitWork()
	return nil
}

// drainMailbox handles everything that other goroutines have posted, and then flushes the loop.
func (l *Loop) drainMailbox() {
	l.mu.Lock()
	mail := l.mail
	l.mail, l.spare = l.spare, mailbox{}
	l.wakePending = false
	l.mu.Unlock()
	l.turnBegan = time.Now()
	for i, p := range mail.done {
		p.producer.doneRecovering(p)
		mail.done[i] = nil
	}
	for i, w := range mail.advanced {
		w.posted.Store(false) // before feed reads the watermark, so that a later change is posted again
		w.feed()
		mail.advanced[i] = nil
	}
	for i, c := range mail.reads {
		c.runRecovering((*cursor).readDone)
		mail.reads[i] = nil
	}
	for i, f := range mail.calls {
		f()
		mail.calls[i] = nil
	}
	l.flush()
	l.mu.Lock()
	l.spare = mailbox{done: mail.done[:0], advanced: mail.advanced[:0], reads: mail.reads[:0], calls: mail.calls[:0]}
	l.mu.Unlock()
}

// noteEnqueued has the partition's batches go to Raft when this round ends, all in one entry.
func (l *Loop) noteEnqueued(p *replica.Partition) {
	if w := l.watchOf(p); !w.hasBatches {
		w.hasBatches = true
		l.toPropose = append(l.toPropose, p)
		l.countSwitch(p)
	}
}

// flush sends the batches of this round to Raft, and writes the output of each session with one write.
func (l *Loop) flush() {
	for i, p := range l.toPropose {
		l.watchOf(p).hasBatches = false
		engine.Flush(p)
		l.toPropose[i] = nil
	}
	l.toPropose = l.toPropose[:0]
	for i := 0; i < len(l.toFlush); i++ { // a failed write closes a session, which may add others to the list
		l.toFlush[i].runRecovering((*session).flush)
		l.toFlush[i] = nil
	}
	l.toFlush = l.toFlush[:0]
}

// freeBytes bounds the output buffers that a loop keeps for reuse.
const freeBytes = 8 << 20

// buffer returns an empty output buffer, from the loop's pool if possible.
func (l *Loop) buffer() []byte {
	n := len(l.freeBuffers)
	if n == 0 {
		return make([]byte, 0, 4<<10)
	}
	b := l.freeBuffers[n-1]
	l.freeBuffers[n-1] = nil
	l.freeBuffers = l.freeBuffers[:n-1]
	l.freeSize -= cap(b)
	return b
}

// release returns an output buffer to the pool, unless the pool is full.
func (l *Loop) release(b []byte) {
	if b != nil && l.freeSize+cap(b) <= int(min(freeBytes, l.server.Config().OutboundMemory/8)) {
		l.freeBuffers = append(l.freeBuffers, b[:0])
		l.freeSize += cap(b)
	}
}

// parkRetry is how soon the loop checks parked cursors again. gnet does not tell when a client has read.
const parkRetry = 5 * time.Millisecond

// park has the loop check the session's parked cursors soon.
func (l *Loop) park(s *session) {
	l.parked = append(l.parked, s)
	if !l.unparkScheduled {
		l.unparkScheduled = true
		l.unparkLater()
	}
}

func (l *Loop) unparkLater() { time.AfterFunc(parkRetry, func() { l.post(l.unpark) }) }

// unpark feeds the parked cursors of all sessions that may read again.
func (l *Loop) unpark() {
	// gnet does not report what it has sent since the last flush. Without this update, the node's count of unsent bytes
	// would stay too high, and mayRead would keep cursors parked.
	for s := range l.unsent {
		s.updateOutbound()
	}
	parked := l.parked
	l.parked, l.spareParked = l.spareParked, nil
	if len(l.server.Usage.Tabs()) > 0 {
		// Sessions may share a quota. In a fixed order, the first of them would always take the whole rate.
		rand.Shuffle(len(parked), func(i, j int) { parked[i], parked[j] = parked[j], parked[i] })
	}
	l.turnBegan = time.Now() // parked cursors have a turn of their own, however long the loop took until now
	for i, s := range parked {
		if l.turnOver() {
			l.parked = slices.Insert(l.parked, 0, parked[i:]...) // they come first in the next round
			clear(parked[i:])
			break
		}
		s.unparkScheduled = false
		s.runRecovering((*session).unpark)
		// If a cursor has parked again during unpark, the session is listed already.
		if len(s.parked) > 0 && !s.unparkScheduled {
			s.unparkScheduled = true
			l.parked = append(l.parked, s)
		}
		parked[i] = nil
	}
	l.spareParked = parked[:0]
	l.unparkScheduled = len(l.parked) > 0
	if l.unparkScheduled {
		l.unparkLater()
	}
}

// sweepInterval is how long after one sweep the next begins.
const sweepInterval = time.Second

func (l *Loop) sweepLater() {
	if !l.sweeping && (len(l.sessions) > 0 || l.wait.Load() != nil) {
		l.sweeping = true
		time.AfterFunc(sweepInterval, func() { l.post(l.sweep) })
	}
}

// sweep checks the deadlines of all connections, and what their clients may still do.
func (l *Loop) sweep() {
	l.resetSwitches()
	for s := range l.sessions {
		l.unswept = append(l.unswept, s)
	}
	l.continueSweep()
}

// continueSweep continues with the sweep for one turn, as there may be thousands of connections.
func (l *Loop) continueSweep() {
	now := time.Now()
	for len(l.unswept) > 0 {
		if l.turnOver() {
			l.yield(l.continueSweep)
			return
		}
		last := len(l.unswept) - 1
		s := l.unswept[last]
		l.unswept[last] = nil
		l.unswept = l.unswept[:last]
		if s.state != stateClosed {
			s.runRecovering(func(s *session) {
				s.updateOutbound() // gnet continues sending by itself and does not tell the session
				s.updateMemory()
				s.checkDeadlines(now)
				s.checkAccess(now)
				s.checkBuckets()
			})
		}
	}
	l.sweeping = false
	l.sweepLater()
}
