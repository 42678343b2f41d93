// Package bulk makes the bulk work of a node yield to its small writes, which somebody waits for.
//
// Bulk work passes a Gate in steps, such as one large write. Without small writes, the gate is open. With them, it has
// two rules:
//
//   - A window limits the bytes of the steps in flight. It halves when a small write is late beside bulk work, and grows
//     when one is in time.
//   - While a small write is overdue, no step begins. Such holds may take up to 30% of the time.
//
// The time of a small write includes its waits for a processor, so the rules also work if that is what bulk work uses up.
package bulk

import (
	"slices"
	"sync"
	"time"
)

const (
	// minWindow is one full entry. Smaller writes cost more throughput than they save latency.
	minWindow = 1 << 20
	maxWindow = 64 << 20
	// The window grows by 1/growth for each small write that is in time. So it settles where about one in twelve is late.
	growth = 16

	// A small write is late after lateFactor times the usual time, plus lateMargin.
	lateFactor = 3
	lateMargin = time.Millisecond
	// quietAfter is the time after the last small write, or the last step, at which that kind of work counts as ended.
	quietAfter = time.Second

	// Overdue writes may hold the steps for holdPercent of the time, and for longestHold at once.
	holdPercent  = 30
	shortestHold = time.Millisecond
	longestHold  = 50 * time.Millisecond

	// A step begins in any case if the queue has not moved for stuckAfter. If the disk hangs, each leader must begin a
	// write to notice that.
	stuckAfter = 250 * time.Millisecond
)

// Gate admits the steps of bulk work in the order of their arrival. The zero value is ready, and a nil Gate is always
// open. It is safe for concurrent use.
type Gate struct {
	mu  sync.Mutex // guards all fields; its holder takes no other lock
	off bool

	queue        []*step       // the steps that wait
	inFlight     int           // the bytes of the running steps
	window       int           // see limitLocked
	lastStep     time.Time     // when the last step ended
	lastProgress time.Time     // when a step last left a queue that was not stuck
	timer        *time.Timer   // calls admitLocked when a wait ends
	waited       time.Duration // see Waited

	small     []time.Time   // when each running small write began, oldest first
	lastSmall time.Time     // when the last one ended
	usual     time.Duration // the time of a small write without bulk work; 0: not known

	holding bool          // the queue waits for an overdue write
	credit  time.Duration // for how long it may do that
	counted time.Time     // when credit was updated
}

type step struct {
	bytes    int
	arrived  time.Time
	admitted chan struct{}
}

// SetOff opens the gate until it is called again with false.
func (g *Gate) SetOff(off bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.off = off
	g.admitLocked()
}

// Waited returns the sum of the waits of all steps.
func (g *Gate) Waited() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waited
}

// Step waits until a step of bulk work may begin. bytes is the size of a write that would be as much work. The caller
// must call end once, when the step is complete.
func (g *Gate) Step(bytes int) (end func()) { return g.step(bytes, false /* urgent */) }

// UrgentStep is Step without the wait. Other steps wait in its place.
func (g *Gate) UrgentStep(bytes int) (end func()) { return g.step(bytes, true /* urgent */) }

func (g *Gate) step(bytes int, urgent bool) (end func()) {
	if g == nil {
		return func() {}
	}
	g.mu.Lock()
	s := &step{bytes: bytes, arrived: time.Now(), admitted: make(chan struct{})}
	if urgent {
		g.beginLocked(s, s.arrived)
	} else {
		g.queue = append(g.queue, s)
		g.admitLocked()
	}
	g.mu.Unlock()
	<-s.admitted
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.inFlight -= bytes
		g.lastStep = time.Now()
		g.admitLocked()
	}
}

// BeginSmall notes the start of a small write. The caller must pass the result to EndSmall. Neither call blocks.
func (g *Gate) BeginSmall() (began time.Time) {
	if g == nil {
		return began
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	began = time.Now()
	g.small = append(g.small, began)
	return began
}

// EndSmall notes the end of a small write.
func (g *Gate) EndSmall(began time.Time) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.Index(g.small, began)
	g.small = slices.Delete(g.small, i, i+1)
	g.lastSmall = time.Now()
	took := g.lastSmall.Sub(began)
	// Between two steps, bulk work still uses the processors and the network.
	besideBulk := g.inFlight > 0 || began.Sub(g.lastStep) < quietAfter
	switch {
	case g.usual == 0:
		g.usual = took
	case !besideBulk || took < g.usual:
		// Update the moving average. Beside bulk work it may only fall: if the delays that bulk work causes became
		// usual, no write would count as late. The minimum limits the effect of one outlier.
		g.usual += (min(took, g.lateLocked()) - g.usual) / 16
	}
	switch limit := g.limitLocked(); {
	case besideBulk && took > g.lateLocked():
		g.window = limit / 2
	case len(g.queue) > 0:
		// Grow only while steps wait. A write that is in time beside little bulk work does not show that more is safe.
		g.window = min(limit+limit/growth, maxWindow)
	}
	g.admitLocked()
}

// limitLocked returns the window, but at least minWindow.
func (g *Gate) limitLocked() int { return max(g.window, minWindow) }

// lateLocked returns the time after which a small write counts as late.
func (g *Gate) lateLocked() time.Duration { return lateFactor*g.usual + lateMargin }

// admitLocked begins the steps that may begin, and sets the timer for the next one.
func (g *Gate) admitLocked() {
	if len(g.queue) == 0 {
		return
	}
	now := time.Now()
	// The credit for holds grows with holdPercent of all time, and shrinks while the queue is held.
	passed := min(now.Sub(g.counted), time.Hour)
	g.credit += passed * holdPercent / 100
	if g.holding {
		g.credit -= passed
	}
	g.credit = min(g.credit, longestHold)
	g.counted = now
	g.holding = false

	for len(g.queue) > 0 {
		s := g.queue[0]
		// The step is stuck if both its own wait and the standstill of the queue have lasted stuckAfter. A stuck step
		// skips the rules and leaves lastProgress unchanged, so the steps after it that have waited as long begin too.
		if untilStuck := stuckAfter - min(now.Sub(s.arrived), now.Sub(g.lastProgress)); untilStuck > 0 {
			if wait := g.waitLocked(s, now); wait > 0 {
				g.admitAfterLocked(min(wait, untilStuck))
				return
			}
			g.lastProgress = now
		}
		g.queue = slices.Delete(g.queue, 0, 1)
		g.beginLocked(s, now)
	}
}

func (g *Gate) beginLocked(s *step, now time.Time) {
	g.inFlight += s.bytes
	g.waited += now.Sub(s.arrived)
	close(s.admitted)
}

// waitLocked returns how long the first step of the queue waits if no write or step ends.
func (g *Gate) waitLocked(s *step, now time.Time) time.Duration {
	quiet := len(g.small) == 0 && now.Sub(g.lastSmall) >= quietAfter
	overdue := len(g.small) > 0 && now.Sub(g.small[0]) > g.lateLocked()
	switch {
	case g.off || quiet:
		return 0
	case g.inFlight > 0 && g.inFlight+s.bytes > g.limitLocked():
		// The window is full. The end of a running step calls admitLocked, so the result is only an upper bound. If no
		// step runs, even one larger than the window may begin, or it would never fit.
		return stuckAfter
	case overdue && g.credit >= shortestHold:
		// Hold the queue until the overdue write ends, or the credit is used up.
		g.holding = true
		return g.credit
	}
	return 0
}

func (g *Gate) admitAfterLocked(wait time.Duration) {
	if g.timer != nil {
		g.timer.Reset(wait)
		return
	}
	g.timer = time.AfterFunc(wait, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.admitLocked()
	})
}
