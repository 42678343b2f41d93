package telemetry

import (
	"math/bits"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// meter is a histogram in which the upper bound of each bucket is twice that of the one before. An observation takes
// two atomic additions, less than half the cost of a histogram of client_golang (313 instead of 724 ns for all
// observations of an entry). That matters because the goroutine that commits makes several for each Raft entry.
type meter struct {
	unit   uint64  // upper bound of the first bucket
	scale  float64 // divides the values that are collected: 1e9 for nanoseconds that are collected as seconds
	last   int     // number of the bucket that has no upper bound; at most meterBuckets-1
	counts [meterBuckets]atomic.Uint64
	sum    atomic.Uint64
}

const meterBuckets = 20

// observe counts a value. A value below 0, which a clock should never give, counts as 0.
func (m *meter) observe(v int64) {
	u := uint64(max(v, 0))
	i := 0
	if u > m.unit {
		i = min(bits.Len64((u-1)/m.unit), m.last) // bucket i holds (unit<<(i-1), unit<<i]
	}
	m.counts[i].Add(1)
	m.sum.Add(u)
}

// used reports whether the meter has counted a value.
func (m *meter) used() bool { return m.sum.Load() > 0 || m.counts[0].Load() > 0 }

// collect returns the histogram as Prometheus collects it.
func (m *meter) collect(as *Metric, labels ...string) prometheus.Metric {
	total := uint64(0)
	buckets := make(map[float64]uint64, m.last)
	for i := range m.last + 1 {
		total += m.counts[i].Load()
		if i < m.last {
			buckets[float64(m.unit<<i)/m.scale] = total
		}
	}
	return prometheus.MustNewConstHistogram(as.desc, total, float64(m.sum.Load())/m.scale, buckets, labels...)
}
