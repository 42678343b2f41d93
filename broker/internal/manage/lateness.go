package manage

import (
	"slices"
	"time"
)

// latenessPause is no multiple of the period of a CPU quota, so the samples meet all its phases.
const latenessPause = 1037 * time.Millisecond

// MeasureLateness measures how late a timer fires, until the node stops. That shows whether the process gets CPU time.
func (mg *Manager) MeasureLateness() {
	var samples [60]time.Duration
	for i := 0; ; i++ {
		due := time.Now().Add(latenessPause)
		if !mg.Pause(latenessPause) {
			return
		}
		samples[i%len(samples)] = time.Since(due)
		sum := -slices.Max(samples[:]) // one pause is no trouble
		for _, late := range samples {
			sum += late
		}
		mg.lateness.Store(int64(sum) / int64(len(samples)))
	}
}
