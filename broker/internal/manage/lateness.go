package manage

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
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
		d := &delays{pauses: diagnose.Pauses{Longest: slices.Max(samples[:])}}
		sum := -d.pauses.Longest // one pause is no trouble
		for _, late := range samples {
			if sum += late; late >= diagnose.LongPause {
				d.pauses.Count++
			}
		}
		d.mean = sum / time.Duration(len(samples))
		mg.lateness.Store(d)
	}
}

// delays are those of the last minute.
type delays struct {
	mean   time.Duration
	pauses diagnose.Pauses
}
