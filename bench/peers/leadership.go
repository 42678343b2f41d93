package main

import (
	"math"
	"sync"
	"time"
)

const never = time.Duration(math.MaxInt64)

// leadership tracks which partitions the victim leads, to measure how long failover takes. The victim is the node
// that an event injects faults into. A partition counts as the victim's until another node leads it.
type leadership struct {
	mu   sync.Mutex // guards all fields
	led  map[int]bool
	lost time.Time // when the victim last lost a partition
}

// note records that a partition has a leader, which is the victim or another node.
func (l *leadership) note(partition int, isVictim bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if isVictim {
		l.led[partition] = true
	} else if l.led[partition] {
		delete(l.led, partition)
		l.lost = now
	}
}

// state returns how many partitions the victim leads. lastLost is the time from start until the victim lost its last
// partition, or never if it still leads one.
func (l *leadership) state(start time.Time) (leads int, lastLost time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.led) > 0 {
		return len(l.led), never
	}
	return 0, l.lost.Sub(start)
}
