package steps

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// Recent is for how long a step or a change is reported.
	Recent = 20 * time.Minute

	maxPoints  = int(Recent/diagnose.WatchEvery) + maxPointsBefore
	maxObjects = 1000 // so the history needs at most 3 MiB
	// rateWindow is the time over which nodes take a rate, on average.
	rateWindow = 12500 * time.Millisecond
)

// Metric names a series of a stream, a consumer or a node.
type Metric string

// metric describes a Metric.
type metric struct {
	name Metric
	sensitivity
	window  time.Duration // over which a value is a mean
	worseIf int           // the sign of a step for the worse
	subject string        // of the sentence; %s stands for the object
	format  func(float64) string
}

// The values of metric.worseIf.
const (
	falls = -1
	rises = +1
)

func seconds(v float64) string { return prose.Span(time.Duration(v * float64(time.Second))) }
func count(v float64) string   { return prose.Count(uint64(v)) }

// metrics has the series of each kind of object, the most telling first.
var metrics = map[string][]metric{
	diagnose.KindStream: {
		{
			name:        publishRate,
			sensitivity: sensitivity{minDifference: 1, ratio: 1.4},
			window:      rateWindow,
			worseIf:     falls,
			subject:     "Publishes to %s",
			format:      prose.Rate,
		},
		{
			name:        ackLatency,
			sensitivity: sensitivity{minDifference: .005, ratio: 3},
			window:      rateWindow,
			worseIf:     rises,
			subject:     "The ack latency of %s",
			format:      seconds,
		},
		{
			name:        recordSize,
			sensitivity: sensitivity{minDifference: 64, ratio: 2},
			window:      rateWindow,
			worseIf:     rises,
			subject:     "The mean record size of %s",
			format:      func(v float64) string { return prose.Size(uint64(v)) },
		},
		{
			name:        subscriptions,
			sensitivity: sensitivity{minDifference: 1, ratio: 1.3},
			worseIf:     falls,
			subject:     "The subscriptions of %s",
			format:      count,
		},
	},
	diagnose.KindConsumer: {
		{
			name:        speed,
			sensitivity: sensitivity{minDifference: 1, ratio: 1.4},
			window:      rateWindow,
			worseIf:     falls,
			subject:     "The processing rate of %s",
			format:      prose.Rate,
		},
		{
			name:        members,
			sensitivity: sensitivity{minDifference: 1, ratio: 1.3},
			worseIf:     falls,
			subject:     "The members of %s",
			format:      count,
		},
	},
	diagnose.KindNode: {
		{
			name:        fsyncTime,
			sensitivity: sensitivity{minDifference: .005, ratio: 3},
			worseIf:     rises,
			subject:     "The fsync time of %s",
			format:      seconds,
		},
		{
			name:        connections,
			sensitivity: sensitivity{minDifference: 10, ratio: 2},
			worseIf:     rises,
			subject:     "The connections of %s",
			format:      count,
		},
	},
}

const (
	publishRate   Metric = "publishes"
	ackLatency    Metric = "ack"
	recordSize    Metric = "record-size"
	subscriptions Metric = "subscriptions"
	speed         Metric = "speed"
	members       Metric = "members"
	fsyncTime     Metric = "fsync"
	connections   Metric = "connections"
)

// Object is a stream, a consumer or a node.
type Object struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
	Of   string `json:"of,omitempty"` // tells objects with one name apart: a stream's id, or a consumer's streams
}

func (o Object) String() string { return o.Kind + " " + o.Name }

func streamObject(st *diagnose.Stream) Object {
	return Object{Kind: diagnose.KindStream, Name: st.Name, Of: fmt.Sprint(st.Id)}
}

func nodeObject(n *diagnose.Node) Object {
	return Object{Kind: diagnose.KindNode, Name: fmt.Sprint(n.Id)}
}

func consumerObject(c *adminv1.Consumer) Object {
	return Object{Kind: diagnose.KindConsumer, Name: c.Name, Of: strings.Join(c.Streams, " ")}
}

// Step is a lasting change of a series.
type Step struct {
	Object Object    `json:"object"`
	Metric Metric    `json:"metric"`
	From   float64   `json:"from"`
	To     float64   `json:"to"`
	At     time.Time `json:"at"`     // an estimate
	Latest time.Time `json:"latest"` // it had begun by then
}

// OfPublishers reports whether the step is in what clients publish to a stream.
func (s *Step) OfPublishers() bool { return s.Metric == publishRate || s.Metric == recordSize }

// Found is the steps in the history of one node.
type Found struct {
	Steps  []Step `json:"steps"`
	Points int    `json:"points"` // the length of that history
}

// Complete reports whether no node can have a longer history.
func (f Found) Complete() bool { return f.Points == maxPoints }

// History has the recent values of all series, as one node has seen the cluster. It is only in memory. The zero value is
// ready, and the methods are safe for concurrent use.
type History struct {
	mu      sync.Mutex
	times   []time.Time // of the points, the oldest first
	objects map[Object]*series
	found   *Found // in the current points; nil: not known
}

// series has the values of one object. Its points belong to the last entries of History.times. A point has one value for
// each of the object's metrics, in their order in the table metrics. An unknown value is NaN.
type series struct {
	points [][4]float32
	seen   time.Time // when it last had a point
	active time.Time // when a value was last above 0
}

var unknown = math.NaN()

// Add adds a point with the values of a snapshot, unless the last one is too recent.
func (h *History) Add(s *diagnose.Snapshot) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.times); n == 0 || s.Now.Before(h.times[n-1]) { // the first point, or the clock was set back
		h.times = nil
		h.objects = make(map[Object]*series)
	} else if s.Now.Sub(h.times[n-1]) < diagnose.WatchEvery*3/4 {
		return
	}
	h.times = appendLast(h.times, s.Now)
	h.found = nil
	nan := float32(unknown)
	// Every series gets an unknown point first. That keeps it aligned with h.times if the snapshot lacks its object.
	for o, all := range h.objects {
		all.points = appendLast(all.points, [4]float32{nan, nan, nan, nan})
		if s.Now.Sub(all.seen) > Recent {
			delete(h.objects, o)
		}
	}
	for _, n := range s.Nodes {
		if a := n.Activity; a != nil {
			h.setLocked(nodeObject(n), s.Now, orUnknown(a.Sync.AsDuration().Seconds()), float64(a.Connections))
		}
	}
	var idle []Object // if the history is full, an active object takes the place of one of these
	if len(h.objects) >= maxObjects {
		idle = slices.DeleteFunc(slices.Collect(maps.Keys(h.objects)), func(o Object) bool {
			return s.Now.Sub(h.objects[o].active) < Recent
		})
	}
	set := func(o Object, values ...float64) {
		full := h.objects[o] == nil && len(h.objects) >= maxObjects
		if full && values[0] > 0 && len(idle) > 0 { // the first value is its rate
			delete(h.objects, idle[0])
			idle = idle[1:]
			full = false
		}
		if !full {
			h.setLocked(o, s.Now, values...)
		}
	}
	for _, st := range s.Streams {
		if slices.ContainsFunc(st.Groups, func(g diagnose.Group) bool { return g.Leader == 0 }) {
			continue // the rates of a partition without a leader are unknown
		}
		a := st.Activity
		ackSeconds := orUnknown(a.Ack.AsDuration().Seconds())
		meanBytes := a.PublishedBytes / orUnknown(a.PublishedRecords)
		set(streamObject(st), a.PublishedRecords, ackSeconds, meanBytes, float64(a.Subscriptions))
	}
	for _, c := range s.Consumers {
		if c.UnknownPartitions == 0 && !s.Unanswered {
			set(consumerObject(c), c.Speed, float64(len(c.Members)))
		}
	}
}

func (h *History) setLocked(o Object, now time.Time, values ...float64) {
	all := h.objects[o]
	if all == nil {
		all = &series{points: make([][4]float32, 1)}
		h.objects[o] = all
	}
	for i, v := range values {
		all.points[len(all.points)-1][i] = float32(v)
		if v > 0 {
			all.active = now
		}
	}
	all.seen = now
}

func appendLast[T any](all []T, last T) []T {
	if len(all) == maxPoints {
		all = slices.Delete(all, 0, 1)
	}
	return append(all, last)
}

// orUnknown is for a mean that is 0 if nothing was measured.
func orUnknown(v float64) float64 {
	if v <= 0 {
		return unknown
	}
	return v
}

// Steps returns the newest step of each series, if it still holds. The caller must not change them.
func (h *History) Steps() Found {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.found != nil {
		return *h.found
	}
	h.found = &Found{Points: len(h.times)}
	for o, all := range h.objects {
		times := h.times[len(h.times)-len(all.points):]
		for i, m := range metrics[o.Kind] {
			var known []point
			for at, p := range all.points {
				if v := float64(p[i]); !math.IsNaN(v) && !math.IsInf(v, 0) && v >= 0 {
					known = append(known, point{at: times[at], value: v})
				}
			}
			if step, ok := m.stepIn(known, times[len(times)-1]); ok {
				step.Object = o
				h.found.Steps = append(h.found.Steps, step)
			}
		}
	}
	slices.SortFunc(h.found.Steps, func(a, b Step) int {
		return cmp.Or(cmp.Compare(a.Object.String(), b.Object.String()), cmp.Compare(a.Metric, b.Metric))
	})
	return *h.found
}

// stepIn returns the newest step in the points of a metric. It ignores a return to the level from before an earlier step,
// because a recovery needs no explanation.
func (m *metric) stepIn(all []point, now time.Time) (Step, bool) {
	s, ok := lastShift(all, m.sensitivity)
	// A series without a recent point says nothing about whether its step still holds.
	if !ok || now.Sub(all[len(all)-1].at) > minPointsAfter*diagnose.WatchEvery {
		return Step{}, false
	}
	if cmp.Compare(s.to, s.from) != m.worseIf {
		earlier, had := lastShift(all[:s.first], m.sensitivity)
		backAtEarlierLevel := max(earlier.from, s.to) < m.ratio*min(earlier.from, s.to)+m.minDifference
		if had && backAtEarlierLevel {
			return Step{}, false
		}
	}
	step := Step{Metric: m.name, From: s.from, To: s.to}
	step.At, step.Latest = onset(all, s, m.window)
	step.At = step.At.Round(time.Second)
	return step, now.Sub(step.At) <= Recent
}
