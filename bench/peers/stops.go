package main

import "time"

// Stops describes the pauses of the whole machine during a measurement, as a hypervisor causes them. A stop is a time in
// which none of the watched cores ran. It adds latency that is not the broker's fault.
type Stops struct {
	PerSecond float64       `json:"per_second"`
	Share     float64       `json:"share"` // of the time, from 0 to 1
	Longest   time.Duration `json:"longest_ns"`
}

// shortestStop is well above the time that a virtual core needs to wake up.
const shortestStop = 3 * time.Millisecond

// span is the time [from, to) on some clock.
type span struct{ from, to time.Duration }

// stopsOf returns the stops in a measurement. late has, for each core, the spans in which it did not run, in order.
func stopsOf(late [][]span, measured time.Duration) *Stops {
	all := late[0]
	for _, core := range late[1:] {
		all = overlaps(all, core)
	}
	s := new(Stops)
	for _, stop := range all {
		if d := stop.to - stop.from; d >= shortestStop {
			s.PerSecond += 1 / measured.Seconds()
			s.Share += d.Seconds() / measured.Seconds()
			s.Longest = max(s.Longest, d)
		}
	}
	return s
}

// overlaps returns the times that two ordered lists have in common.
func overlaps(a, b []span) (both []span) {
	for len(a) > 0 && len(b) > 0 {
		if a[0].to > b[0].to {
			a, b = b, a
		}
		if from := max(a[0].from, b[0].from); from < a[0].to {
			both = append(both, span{from, a[0].to})
		}
		a = a[1:]
	}
	return both
}

var stopHeadings = []string{"stops/s", "stopped %", "longest stop ms"}

// stopCells returns the medians for stopHeadings.
func stopCells[R any](runs []R, of func(R) *Stops) []string {
	if of(runs[0]) == nil {
		return []string{"-", "-", "-"}
	}
	return []string{
		figure(medianOf(runs, func(r R) float64 { return of(r).PerSecond })),
		figure(medianOf(runs, func(r R) float64 { return 100 * of(r).Share })),
		figure(medianOf(runs, func(r R) float64 { return milli(of(r).Longest) })),
	}
}
