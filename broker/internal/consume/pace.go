package consume

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica/traffic"
)

// pace measures how fast the consumers of one partition process records. It is safe for concurrent use.
type pace struct {
	mu      sync.Mutex
	samples []paceSample // the oldest first

	sampled atomic.Uint64 // the high watermark at the last sampleMatch
	// nonEmptySince is the time, in Unix ms, from which each sample has found this node leading a log with records. It
	// is 0 if the last one has not.
	nonEmptySince atomic.Int64
}

// paceSample has the counters of the consumers at one time.
type paceSample struct {
	at        time.Time
	consumers map[uint64]consumerSample // by id; only on the leader
}

// consumerSample is the progress of one consumer at the time of a sample.
type consumerSample struct {
	processed    uint64    // how many records it has processed
	processedAt  time.Time // the last sample in which processed had risen, or no record was left
	floor        uint64    // its first unprocessed offset
	floorMovedAt time.Time // the last sample in which floor had changed, or no record was left
	lost         uint64    // how many records it has lost
	lostAt       time.Time // the latest sample in which it had lost more; zero: there was none
}

// next returns the sample that follows s. known is false if the consumer has no earlier sample.
func (s consumerSample) next(c *State, known bool, now time.Time) consumerSample {
	paused := c.PausedUntil != 0 || c.Stalled == api.MembersPaused
	// A consumer that is new, has nothing to do or is paused is not stuck, so its idle times start again.
	resetIdle := !known || c.unacked() == 0 || paused
	if resetIdle || c.Processed != s.processed {
		s.processed = c.Processed
		s.processedAt = now
	}
	floor := c.Floor
	if c.Delayed > 0 && len(c.left) > 0 { // a record that is not due holds the floor, and is not stuck
		floor = c.left[0].Start
	}
	if resetIdle || floor != s.floor {
		s.floor = floor
		s.floorMovedAt = now
	}
	if known && c.Lost > s.lost {
		s.lostAt = now
	}
	s.lost = c.Lost
	return s
}

// SamplePace records the progress of the consumers. The node calls it whenever it samples the partition's traffic.
func (p *Partition) SamplePace(now time.Time) {
	var all []State
	leads := !p.part.Gone.Load() && p.part.Raft.IsLeader()
	if leads && p.everUsed() {
		all = p.watchedStates()
	}
	if leads && p.part.Start() < p.part.High() {
		p.pace.nonEmptySince.CompareAndSwap(0, now.UnixMilli())
	} else {
		p.pace.nonEmptySince.Store(0)
	}
	p.pace.sample(now, all)
}

// sample adds a sample, and drops the oldest.
func (p *pace) sample(now time.Time, all []State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := paceSample{at: now}
	if len(all) > 0 {
		next.consumers = make(map[uint64]consumerSample, len(all))
	}
	for i := range all {
		c := &all[i]
		last, known := p.lastLocked(c.ID)
		next.consumers[c.ID] = last.next(c, known, now)
	}
	if len(p.samples) == traffic.Samples {
		p.samples = append(p.samples[:0], p.samples[1:]...)
	}
	p.samples = append(p.samples, next)
}

// lastLocked returns the latest sample of a consumer.
func (p *pace) lastLocked(id uint64) (s consumerSample, known bool) {
	if len(p.samples) > 0 {
		s, known = p.samples[len(p.samples)-1].consumers[id]
	}
	return s, known
}

// addProgress sets the speed, the idle times and the time of the last loss of consumers whose unfinished records have
// been counted.
func (p *pace) addProgress(all []State, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range all {
		c := &all[i]
		// The speed is measured from the oldest sample that has the consumer.
		for _, s := range p.samples {
			if old, known := s.consumers[c.ID]; known {
				c.Speed = float64(c.Processed-min(c.Processed, old.processed)) / traffic.RateSeconds(s.at, now)
				break
			}
		}
		last, known := p.lastLocked(c.ID)
		present := last.next(c, known, now)
		if c.SinceLost == nil && !present.lostAt.IsZero() {
			c.SinceLost = new(now.Sub(present.lostAt))
		}
		if c.Left == 0 {
			continue
		}
		c.Idle = now.Sub(present.processedAt)
		c.PositionIdle = now.Sub(present.floorMovedAt)
		if c.Oldest != 0 { // before that record arrived, the consumer may have had nothing to do
			age := max(now.Sub(time.UnixMilli(c.Oldest)), 0)
			c.Idle = min(c.Idle, age)
			c.PositionIdle = min(c.PositionIdle, age)
		}
	}
}
