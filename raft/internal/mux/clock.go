package mux

import "time"

// monotonic is a clock whose readings fit into an atomic.Int64. A step of the wall clock does not move it, so such a
// step neither closes a healthy connection nor keeps a dead one. A reading counts the nanoseconds since zero.
type monotonic struct{ zero time.Time }

// newMonotonic returns a clock on which the reading 0, which means never, is longer ago than any timeout.
func newMonotonic() monotonic { return monotonic{time.Now().Add(-time.Hour)} }

func (m monotonic) now() int64                        { return int64(time.Since(m.zero)) }
func (m monotonic) readingAt(t time.Time) int64       { return int64(t.Sub(m.zero)) }
func (m monotonic) since(reading int64) time.Duration { return time.Duration(m.now() - reading) }

// timeOf converts a reading to a time. It counts back from now, so the result matches the wall clock as it is set now,
// and time.Since of the result is monotonic.
func (m monotonic) timeOf(reading int64) time.Time {
	now := time.Now()
	return now.Add(time.Duration(reading - m.readingAt(now)))
}
