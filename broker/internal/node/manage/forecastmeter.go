package manage

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/forecast"
)

const (
	// windowMinutes is the time over which the node averages a rate to prove that it can sustain it.
	windowMinutes = int(forecast.Step / time.Minute)
	// minCountTime is how long the node must have counted before it has a present rate.
	minCountTime = 15 * time.Second
	// shortestSample is how much of a step the node must have counted to store the step's rate.
	shortestSample = time.Minute
	// longestCatchUp is how long after its start a node may attribute writes to replicas that catch up, and leave them
	// out.
	longestCatchUp = time.Hour
)

// meter counts the bytes that this node writes, at three resolutions: by forecast.Step for the history, by minute for
// the five-minute window, and by sample for the present rates.
type meter struct {
	began, lastSample time.Time
	written           map[*replica.Partition]int64 // of the complete replicas: Partition.Written at the last sample

	step, minute           *writeTotals // the current ones
	stepBegan, minuteBegan time.Time
	minutes                []*writeTotals // the last ones in which something was counted, at most windowMinutes

	counted time.Duration           // the total time that has counted
	paces   map[uint64]outlook.Pace // the present bytes a second of one replica, by the ID of the stream
	// logSpace is the space that the logs have or can get: their bytes and the free ones, at the last sample.
	logSpace float64
	// otherUse is the bytes a second by which logSpace shrinks, through indexes, the WAL, and the files of other
	// processes.
	otherUse outlook.Pace
}

// writeTotals is what a meter has counted in one period: a sample, a minute or a step.
type writeTotals struct {
	seconds  float64
	troubled bool                    // a finding says that the node does not keep up
	streams  map[uint64]streamWrites // by the ID of the stream
}

// streamWrites is how many bytes the replicas of one stream have written, and for how long they were counted.
type streamWrites struct {
	bytes, seconds float64
	replicaSeconds float64 // seconds, times the number of replicas
}

func (c streamWrites) plus(d streamWrites) streamWrites {
	return streamWrites{
		bytes:          c.bytes + d.bytes,
		seconds:        c.seconds + d.seconds,
		replicaSeconds: c.replicaSeconds + d.replicaSeconds,
	}
}

// replicas is the mean number of replicas that were counted.
func (c streamWrites) replicas() float64 { return c.replicaSeconds / c.seconds }

func newTally() *writeTotals {
	return &writeTotals{streams: make(map[uint64]streamWrites)}
}

func (t *writeTotals) add(other *writeTotals) {
	t.seconds += other.seconds
	t.troubled = t.troubled || other.troubled
	for id, c := range other.streams {
		t.streams[id] = t.streams[id].plus(c)
	}
}

func newMeter(now time.Time) meter {
	return meter{
		began:       now,
		lastSample:  now,
		stepBegan:   now,
		minuteBegan: now,
		step:        newTally(),
		minute:      newTally(),
		paces:       make(map[uint64]outlook.Pace),
	}
}

// count reads the counters. It returns the totals of a forecast.Step if one has ended, and whether a minute has.
//
// It leaves out the time in which the counters do not show what clients publish: while the disk is full, while the
// replicas catch up after the start, and if the machine was suspended.
func (m *meter) count(mg *Manager, now time.Time) (step *writeTotals, minuteOver bool) {
	took := now.Sub(m.lastSample)
	room := m.logSpace
	catchesUp := now.Sub(m.began) < longestCatchUp && mg.placer.CheckReplicas() != nil
	t := m.read(mg, took.Seconds())
	plausibleTime := took > 0 && took <= 2*forecast.Step
	if plausibleTime && !catchesUp && !mg.disk.Space.Stays.Load() {
		m.step.add(t)
		m.minute.add(t)
		m.addPaces(t)
		m.otherUse.Add((room-m.logSpace)/t.seconds, t.seconds)
		m.counted += took
	}
	m.lastSample = now
	minuteOver = now.Sub(m.minuteBegan) >= time.Minute-sampleInterval/2 // samples do not come exactly on time
	if minuteOver {
		if m.minute.seconds > 0 {
			tooOld := max(len(m.minutes)+1-windowMinutes, 0)
			m.minutes = append(m.minutes[tooOld:], m.minute)
		}
		m.minute = newTally()
		m.minuteBegan = now
	}
	if !now.Truncate(forecast.Step).Equal(m.stepBegan.Truncate(forecast.Step)) { // a new step has begun
		if m.step.seconds >= shortestSample.Seconds() {
			step = m.step
		}
		m.step = newTally()
		m.stepBegan = now
	}
	return step, minuteOver
}

// addPaces adds a sample to the present rates, and forgets the streams that have left the node.
func (m *meter) addPaces(t *writeTotals) {
	maps.DeleteFunc(m.paces, func(id uint64, _ outlook.Pace) bool { return t.streams[id].seconds == 0 })
	for id, c := range t.streams {
		p := m.paces[id]
		p.Add(c.bytes/c.replicaSeconds, c.seconds)
		m.paces[id] = p
	}
}

// read returns what was written since the last sample. A replica counts from the sample after its arrival, because what
// it has copied is not client traffic.
func (m *meter) read(mg *Manager, seconds float64) *writeTotals {
	t := newTally()
	t.seconds = seconds
	t.troubled = mg.troubled()
	written := make(map[*replica.Partition]int64)
	m.logSpace = mg.freeBytes()
	for _, p := range mg.replicas.Partitions.All() {
		if !p.Gone.Load() {
			m.logSpace += float64(p.Raft.Log().Bounds().Bytes)
		}
		if p.Gone.Load() || p.Joining.Load() {
			continue
		}
		id := p.Stream().ID
		written[p] = p.Written.Load()
		if before, known := m.written[p]; known {
			c := t.streams[id]
			t.streams[id] = streamWrites{
				bytes:          c.bytes + float64(written[p]-before),
				seconds:        seconds,
				replicaSeconds: c.replicaSeconds + seconds,
			}
		}
	}
	m.written = written
	return t
}

// window returns the totals of the last five minutes. It is nil until the node has counted so many.
func (m *meter) window() *writeTotals {
	if len(m.minutes) < windowMinutes {
		return nil
	}
	sum := newTally()
	for _, t := range m.minutes {
		sum.add(t)
	}
	return sum
}

// rate is the bytes a second of all streams.
func (t *writeTotals) rate() (rate float64) {
	for _, c := range t.streams {
		rate += c.bytes / t.seconds
	}
	return rate
}

// troubled reports whether the last examination has found that this node does not keep up with what it has to store.
func (mg *Manager) troubled() bool {
	j := mg.lastExamination.Load()
	if j == nil {
		return false
	}
	about := fmt.Sprintf("node %d", mg.Identity.Node)
	for f := range j.findings {
		if f.About == about && slices.Contains([]string{"node-overloaded", "disk-slow", "disk-hangs"}, f.Kind) {
			return true
		}
	}
	return false
}
