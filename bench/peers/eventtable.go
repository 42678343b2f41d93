package main

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bench"
)

// eventTable returns a heading and a line of medians for each system in each event, or nil without events.
func (r *Report) eventTable() [][]string {
	if len(r.Events) == 0 {
		return nil
	}
	lines := [][]string{append([]string{"event", "system", "ack p50 / p99 / max ms", "delivery ms", "repeats", "took s",
		"batches k/s", "victim led", "until s", "then p99 ack / delivery"}, stopHeadings...)}
	for _, row := range r.Events {
		if len(row.Runs) > 0 {
			lines = append(lines, row.cells())
		}
	}
	return lines
}

// eventNotes returns a line for each event that was left out, and for each round that failed.
func (r *Report) eventNotes() (notes []string) {
	for _, row := range r.Events {
		if row.Unsupported != "" {
			notes = append(notes, fmt.Sprintf("%s is left out: %s", row.Event, row.Unsupported))
		}
		for _, failure := range row.Failures {
			notes = append(notes, fmt.Sprintf("A round of %s on %s FAILS, and is not in the medians: %s",
				row.Event, row.System, failure))
		}
	}
	return notes
}

// cells returns the line of the event table for this row, in the order of the headings.
func (row *EventRow) cells() []string {
	_, _, repeats := spread(row.Runs, func(r *EventRun) float64 { return float64(r.Repeats) }) // the maximum
	return slices.Concat([]string{row.Event, row.System,
		row.latencyCell(func(r *EventRun) *bench.Latency { return r.Ack }),
		row.latencyCell(func(r *EventRun) *bench.Latency { return r.Delivery }),
		fmt.Sprint(repeats),
		figure(medianOf(row.Runs, func(r *EventRun) float64 { return r.Took.Seconds() })),
		dashed(medianOf(row.Runs, func(r *EventRun) float64 { return r.BulkRate / 1e3 })),
	}, row.victimCells(), stopCells(row.Runs, func(r *EventRun) *Stops { return r.Stops }))
}

// latencyCell formats the medians, over all rounds, of p50, p99 and the maximum.
func (row *EventRow) latencyCell(of func(*EventRun) *bench.Latency) string {
	return fmt.Sprintf("%s / %s / %s",
		figure(medianOf(row.Runs, func(r *EventRun) float64 { return milli(of(r).P50) })),
		figure(medianOf(row.Runs, func(r *EventRun) float64 { return milli(of(r).P99) })),
		figure(medianOf(row.Runs, func(r *EventRun) float64 { return milli(of(r).Max) })))
}

// victimCells returns the columns about failover: how many partitions the faulty node led, after how many seconds it
// led none, and the p99 latencies from then on. A round in which it leads until the end counts as infinitely slow.
func (row *EventRow) victimCells() []string {
	// medianMs returns the median of a time from the part of the fault after the failover.
	medianMs := func(of func(*AfterFailover) time.Duration) float64 {
		return medianOf(row.Runs, func(r *EventRun) float64 {
			if r.AfterFailover == nil {
				return math.Inf(1)
			}
			return milli(of(r.AfterFailover))
		})
	}
	led := medianOf(row.Runs, func(r *EventRun) float64 { return float64(r.Led) })
	after := medianMs(func(r *AfterFailover) time.Duration { return r.After })
	switch {
	case led == 0:
		return []string{"-", "-", "-"}
	case math.IsInf(after, 1):
		return []string{fmt.Sprint(led), "the end", "-"}
	}
	ack := medianMs(func(r *AfterFailover) time.Duration { return r.Ack.P99 })
	delivery := medianMs(func(r *AfterFailover) time.Duration { return r.Delivery.P99 })
	return []string{fmt.Sprint(led), figure(after / 1e3), figure(ack) + " / " + figure(delivery)}
}
