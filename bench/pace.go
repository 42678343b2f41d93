package bench

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bench/internal/finetimer"
)

// pacer computes the planned send time of each record: at rate r, record i is due i/r after the start.
type pacer struct {
	interval float64 // nanoseconds between records of one connection; 0 if the rate is not limited
	// offset: due time of the first record; it differs between connections, so that they do not send at the same moment.
	offset float64
}

func newPacer(rate float64, connection, connections int) pacer {
	if rate <= 0 {
		return pacer{}
	}
	return pacer{interval: 1e9 / rate * float64(connections), offset: 1e9 / rate * float64(connection)}
}

// due returns the planned send time of record i, in nanoseconds on the clock of the run.
func (p *pacer) due(i uint64) int64 { return int64(min(p.offset+p.interval*float64(i), 1<<62)) }

// clock counts the nanoseconds since a run began.
type clock struct{ began time.Time }

func (c clock) now() int64 { return int64(time.Since(c.began)) }

// sleepUntil waits until the clock reaches t or ctx ends.
func (c clock) sleepUntil(ctx context.Context, timer *finetimer.Timer, t int64) {
	for ctx.Err() == nil {
		left := time.Duration(t - c.now())
		if left <= 0 {
			return
		}
		timer.Sleep(min(left, 100*time.Millisecond)) // short, to notice soon that ctx has ended
	}
}
