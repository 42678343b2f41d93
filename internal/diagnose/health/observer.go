package health

import (
	"math"
	"slices"
	"time"
)

const (
	// A node sends a beat after MinBeat to MaxBeat. With a fixed time, it could miss pauses of the same period.
	MinBeat = 150 * time.Millisecond
	MaxBeat = 250 * time.Millisecond
	// HurriedBeat is the interval while a silence or a stall is about to become unusual, so that it is reported early.
	HurriedBeat = 50 * time.Millisecond

	// Shorter pauses, stalls and silences are normal on a busy machine, and do not count as lost time.
	minPause   = 20 * time.Millisecond
	MinStall   = 100 * time.Millisecond
	minSilence = MaxBeat + 100*time.Millisecond
	// MaxLoss is how much of one pause, stall or silence counts. So a single one, however long, gives no large share.
	MaxLoss = time.Second

	// shareWindow and usualWindow are the time constants of the shares, and of what is usual for a link.
	shareWindow = 10 * time.Second
	usualWindow = 30 * time.Second

	// A silence is unusual after silentAfter, and a stall after hungAfter, or later on a slow link or disk.
	silentAfter = 600 * time.Millisecond
	hungAfter   = time.Second
	// reconnectedFor is how long a node reports Link.Reconnected. The other nodes may connect later.
	reconnectedFor = 2 * time.Second
	// unusual is the factor by which a delay must exceed the usual delay of a link or a disk to count.
	unusual = 10
)

// Sample is what a node measures before each beat. It has three kinds of lost time: in a pause the process does not
// run, in a stall the disk completes no sync, and in a silence another node sends nothing.
type Sample struct {
	Slept   time.Duration // the interval of the timer that has triggered this sample
	Late    time.Duration // how much later than that the timer has fired
	Excused bool          // the node starts or stops, which is much work for its process and its disk

	Stall   time.Duration // for how long writes have been waiting, without any sync being completed
	Stalled time.Duration // the sum of StallLoss for all stalls so far, including this one
	Sync    time.Duration // Report.Sync

	Links map[uint64]LinkSample // by the other node
}

func (s Sample) reachesMajority() bool {
	reached := 1
	for _, l := range s.Links {
		if l.Up {
			reached++
		}
	}
	return reached > (len(s.Links)+1)/2
}

// StallLoss returns how much of a stall counts as lost time.
func StallLoss(stall time.Duration) time.Duration { return loss(stall, MinStall) }

// loss returns how much of a stall or a silence counts as lost time: nothing below least, and at most MaxLoss.
func loss(gap, least time.Duration) time.Duration {
	if gap < least {
		return 0
	}
	return min(gap, MaxLoss)
}

// DiskHangs reports whether a write has waited far longer than is usual for its disk.
func DiskHangs(wait, usualSync time.Duration) bool { return wait >= max(hungAfter, unusual*usualSync) }

// LinkSample is the state of the link to another node.
type LinkSample struct {
	Up        bool
	Beats     bool          // the node has sent a beat since the link came up
	Run       string        // identifies the other node's process; it changes with each restart
	Silence   time.Duration // since its last bytes
	RoundTrip time.Duration // the mean
}

// Observer turns the samples of one node into beats. The zero value is ready for use.
type Observer struct {
	paused        float64       // Beat.Paused, before rounding
	stalled       float64       // Beat.Stalled, before rounding
	stall         time.Duration // the current stall, without the observer's own pauses
	longest       time.Duration // Beat.LongestStall, before rounding
	sync          time.Duration // Beat.RecentSync; it stays while the disk is idle
	stalledBefore time.Duration // Sample.Stalled of the previous sample
	links         map[uint64]linkState

	age  time.Duration // the time of all samples
	late []lateSample  // of the last minute
}

type linkState struct {
	Link
	silence time.Duration // without the observer's own pauses
	usual   float64       // the mean of the time by which a beat is overdue, in nanoseconds

	run             string        // LinkSample.Run, when the link was last up
	down            time.Duration // for how long it has been down since then
	reconnectedLeft time.Duration // for how much longer Reconnected is true
}

type lateSample struct{ at, slept, late time.Duration }

// Observe returns the next beat. If hurry is true, the next sample is due after HurriedBeat.
//
// While the observer is paused, everything looks silent to it. So stalls and silences grow only by the time of the timer.
func (o *Observer) Observe(s Sample) (b Beat, hurry bool) {
	o.noteLateness(s)
	pause := time.Duration(0)
	if s.Late >= minPause {
		pause = s.Late + min(s.Late, s.Slept/2) // it began before the timer was due
	}
	// step is the time that this sample stands for. Both it and the pause are capped, so one long pause gives no large
	// share.
	step := s.Slept + min(s.Late, MaxLoss)
	o.paused = addLoss(o.paused, min(pause, MaxLoss), step)

	// A sync cannot complete while the process is paused, so the pause does not count against the disk.
	lost := max(s.Stalled-o.stalledBefore-pause, 0)
	o.stalled = addLoss(o.stalled, lost, step)
	o.stalledBefore = s.Stalled
	o.stall = min(s.Stall, o.stall+s.Slept)
	o.longest = max(faded(o.longest, step), lost, min(o.stall, 2*MaxLoss))
	if s.Sync > 0 { // it fades as the stalls of other nodes do, with which Judge compares it
		o.sync = max(faded(o.sync, step), s.Sync)
	}

	if s.Excused {
		o.paused = 0
		o.stalled = 0
		o.stall = 0
	}
	b = Beat{
		Paused:       rounded(o.paused),
		Stalled:      rounded(o.stalled),
		LongestStall: o.longest.Truncate(MinStall),
		RecentSync:   o.sync.Truncate(slowerSync),
	}
	if DiskHangs(o.stall, s.Sync) {
		b.DiskHungFor = o.stall
	}
	hurry = b.DiskHungFor == 0 && DiskHangs(o.stall+MaxBeat, s.Sync)

	links := make(map[uint64]linkState, len(s.Links))
	connected := s.reachesMajority()
	for node, sample := range s.Links {
		l := o.links[node].after(sample, s.Slept, pause)
		if !connected { // the fault may be that of this node
			l.down = 0
		}
		links[node] = l
		maySoonBeSilent := l.silence >= minSilence && !l.Silent
		hurry = hurry || maySoonBeSilent
		reported := Link{Silent: l.Silent, Reconnected: l.Reconnected, Lost: rounded(l.Lost)}
		if reported != (Link{}) {
			if b.Links == nil {
				b.Links = make(map[uint64]Link)
			}
			b.Links[node] = reported
		}
	}
	o.links = links
	return b, hurry
}

// after returns the state after a sample.
func (l linkState) after(s LinkSample, slept, pause time.Duration) linkState {
	if !s.Up || !s.Beats { // a node that stops or crashes closes its links before it is silent
		return linkState{Silent: l.Silent && !s.Up, run: l.run, down: l.down + slept}
	}
	l.reconnectedLeft -= slept
	// The same process is back after a long gap. So the network was down, and the node has not restarted.
	if s.Run == l.run && l.down >= silentAfter {
		l.reconnectedLeft = reconnectedFor
	}
	l.Reconnected = l.reconnectedLeft > 0
	l.run = s.Run
	l.down = 0

	before := l.silence
	l.silence = min(s.Silence, before+slept)
	// On a narrow link that is full, a beat waits behind the packets of other connections.
	least := max(minSilence, 2*s.RoundTrip)
	// Add only the growth of the silence since the last sample, without this node's own pause.
	l.Lost = addLoss(l.Lost, max(loss(l.silence, least)-loss(before, least)-pause, 0), slept)

	limit := silentAfter + 2*s.RoundTrip + time.Duration(unusual*l.usual)
	// The limit rises during a silence, because usual does. A silent link must stay silent until bytes arrive.
	stillSilent := l.Silent && l.silence > before
	l.Silent = l.silence >= limit || stillSilent
	overdue := min(max(l.silence-MaxBeat, 0), limit)
	l.usual += (float64(overdue) - l.usual) * weight(slept, usualWindow)
	return l
}

// weight returns how much a step counts in a moving average.
func weight(step, window time.Duration) float64 {
	return -math.Expm1(-step.Seconds() / window.Seconds())
}

// faded returns d after it has decayed exponentially for one step.
func faded(d, step time.Duration) time.Duration {
	return time.Duration(float64(d) * (1 - weight(step, shareWindow)))
}

// addLoss updates a moving average of the share of lost time. step is the time since the last update, and lost is the
// part of it that was lost.
func addLoss(share float64, lost, step time.Duration) float64 {
	return share + (lost.Seconds()/step.Seconds()-share)*weight(step, shareWindow)
}

func rounded(share float64) float64 { return math.Floor(100*min(share, 1)) / 100 }

func (o *Observer) noteLateness(s Sample) {
	o.age += s.Slept + s.Late
	o.late = append(o.late, lateSample{at: o.age, slept: s.Slept, late: s.Late})
	o.late = o.late[slices.IndexFunc(o.late, func(l lateSample) bool { return o.age-l.at < time.Minute }):]
}

// Lateness returns the values for Report.Lateness and Report.Pauses. A single pause is no problem, so the mean leaves
// out the longest one.
func (o *Observer) Lateness() (mean time.Duration, p Pauses) {
	var most time.Duration
	for _, l := range o.late {
		// The requests that arrive while the timer is late wait half of that time.
		part := time.Duration(float64(l.late) * (l.slept + l.late/2).Minutes())
		mean += part
		most = max(most, part)
		p.Longest = max(p.Longest, l.late)
		if l.late >= longPause {
			p.Count++
		}
	}
	return mean - most, p
}
