package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Row is a Case with its results. The case is measured in several rounds. In each round, every Column (a system with
// one of its clients) gets a fresh server, and adds one Run. The row reports the medians of the runs.
type Row struct {
	Case         *Case        `json:"-"`
	Name         string       `json:"case"`
	Metric       string       `json:"metric"`
	Unit         string       `json:"unit"`
	LessIsBetter bool         `json:"less_is_better"`
	Entries      []Column     `json:"entries"`
	Goals        []GoalResult `json:"goals"`
}

// Column is the part of one system, and one of its clients, in a Row.
type Column struct {
	System string  `json:"system"`
	Client string  `json:"client,omitempty"`
	Fsync  string  `json:"fsync"`
	Known  float64 `json:"known,omitempty"`
	Low    bool    `json:"below_known,omitempty"` // this is the best client of its system, and is worse than the known value
	Runs   []*Run  `json:"runs"`

	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
	P99    float64 `json:"p99,omitempty"` // median of the p99 of the runs, if the metric is p50

	// Took is the time of all rounds, including the start and the filling of the servers. In a case with FollowUps,
	// only the first row has it.
	Took time.Duration `json:"took_ns,omitempty"`
}

// GoalResult is a Goal with its result.
type GoalResult struct {
	Goal
	Figure string  `json:"figure,omitempty"` // name of the metric, if it is not that of the row
	Unit   string  `json:"unit,omitempty"`   // unit of Figure
	AtMost bool    `json:"at_most"`          // Goal.Limit is a maximum, not a minimum
	Ratio  float64 `json:"ratio"`            // the ratio that the goal compares, or the metric itself
	Held   bool    `json:"held"`
}

// computeMedians computes the medians. It reports whether a system is worse than its known value.
func (r *Row) computeMedians() (low bool) {
	for i := range r.Entries {
		c := &r.Entries[i]
		c.Median, c.Min, c.Max = c.of(r.Case.Metric)
		if r.Case.Metric.Name == p50.Name {
			c.P99, _, _ = c.of(p99)
		}
		c.Low = false
	}
	for _, s := range systems {
		if c, err := r.best(s.Name()); err == nil {
			c.Low = r.belowKnown(c)
			low = low || c.Low
		}
	}
	return low
}

// figures returns the median as text, with the p99 beside a p50.
func (c *Column) figures() string {
	if c.P99 > 0 {
		return fmt.Sprintf("%s, p99 %s", figure(c.Median), figure(c.P99))
	}
	return figure(c.Median)
}

// of returns the median, the lowest and the highest value of a metric in the runs.
func (c *Column) of(m Metric) (median, least, most float64) {
	return spread(c.Runs, m.Value)
}

func medianOf[R any](runs []R, of func(R) float64) float64 {
	median, _, _ := spread(runs, of)
	return median
}

// spread returns the median, the minimum and the maximum of a value over the runs.
func spread[R any](runs []R, of func(R) float64) (median, least, most float64) {
	var all []float64
	for _, r := range runs {
		all = append(all, of(r))
	}
	slices.Sort(all)
	n := len(all)
	return (all[(n-1)/2] + all[n/2]) / 2, all[0], all[n-1]
}

// lowFactor is the part of its known value that a peer must reach. If it does not, the report marks it.
const lowFactor = 0.8

// known returns the known value of a system in this case, with its best client, or 0 if there is none.
func (r *Row) known(system string) (known float64) {
	for _, c := range r.Entries {
		better := known == 0 || (c.Known < known) == r.LessIsBetter
		if c.System == system && c.Known > 0 && better {
			known = c.Known
		}
	}
	return known
}

func (r *Row) belowKnown(c *Column) bool {
	known := r.known(c.System)
	if r.LessIsBetter {
		return known > 0 && c.Median > known/lowFactor
	}
	return c.Median < known*lowFactor
}

// best returns the column of a system's best client.
func (r *Row) best(system string) (*Column, error) {
	var best *Column
	for i := range r.Entries {
		c := &r.Entries[i]
		if c.System == system && (best == nil || (c.Median < best.Median) == r.LessIsBetter) {
			best = c
		}
	}
	if best == nil {
		return nil, errors.New("the row does not measure " + system)
	}
	return best, nil
}

// tidewireColumn returns the column that the goals are about: Tidewire's best client. It prefers the Kafka client if the row has
// one, then the native clients, then those of NATS.
func (r *Row) tidewireColumn() (*Column, error) {
	for _, system := range []string{"tidewire-kafka", "tidewire"} {
		if c, err := r.best(system); err == nil {
			return c, nil
		}
	}
	return r.best("tidewire-nats")
}

// clients returns how many clients of a system the row measures.
func (r *Row) clients(system string) (n int) {
	for i := range r.Entries {
		if r.Entries[i].System == system {
			n++
		}
	}
	return n
}

// evaluate evaluates a goal. rows are the rows of the same case.
func (r *Row) evaluate(g Goal, rows []*Row) GoalResult {
	m := GoalResult{Goal: g}
	mine, err := r.tidewireColumn()
	if err != nil {
		return m
	}
	less := r.LessIsBetter
	median := func(c *Column) float64 { return c.Median }
	if g.OtherMetric != nil {
		m.Figure = g.OtherMetric.Name
		m.Unit = g.OtherMetric.Unit
		less = g.OtherMetric.LessIsBetter
		median = func(c *Column) float64 { of, _, _ := c.of(*g.OtherMetric); return of }
	}
	switch {
	case g.NoGrowth:
		if len(mine.Runs) < 2 {
			return m
		}
		less = true
		m.Ratio = g.OtherMetric.Value(mine.Runs[len(mine.Runs)-1]) / g.OtherMetric.Value(mine.Runs[1])
	case g.VsSystem != "":
		peer, err := r.best(g.VsSystem)
		if err != nil {
			return m
		}
		m.Ratio = median(mine) / median(peer)
	case g.VsVariant != "":
		i := slices.IndexFunc(rows, func(other *Row) bool { return strings.HasSuffix(other.Name, ", "+g.VsVariant) })
		if i < 0 {
			return m
		}
		other, err := rows[i].tidewireColumn()
		if err != nil {
			return m
		}
		m.Ratio = median(mine) / median(other)
	default:
		m.Ratio = median(mine)
	}
	m.AtMost = less
	m.Held = m.Ratio >= g.Limit
	if less {
		m.Held = m.Ratio <= g.Limit
	}
	return m
}
