//go:build sim || faults

package manage

import (
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

func (mg *Manager) NoteTraffic(s *diagnose.Snapshot) { mg.noteTraffic(s) }

// TrafficOf judges the first stream.
func (f *forecaster) TrafficOf(now time.Time) diagnose.Traffic {
	t, _ := f.trafficOf(f.localStreams(now)[0], now)
	return t
}
