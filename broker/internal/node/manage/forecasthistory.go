package manage

import (
	"errors"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/forecast"
)

const (
	forecastDir = "forecast"

	// maxHistoryStreams is the most streams that have a history. Each has two series, of up to 13 KB in memory and about
	// as much on disk.
	maxHistoryStreams = 512

	storedSeries   = "disk"     // all that the node stores
	troubledSeries = "troubled" // the same, but only in the steps in which the node did not keep up
)

// history holds the past write rates of this node, from which it learns its forecasts. They are stored on disk. Each
// store has one series for each stream, with a value for each step (five minutes) of the last day, and for each slot
// (half an hour) of a longer time.
type history struct {
	stored   *forecast.Store // bytes a second that each stream stores here
	replicas *forecast.Store // how many replicas of each stream have stored them
	outages  *forecast.Store // 1 in the steps in which a stream could not take publishes
}

// streamSeries returns the name of a stream's series.
func streamSeries(id uint64) string { return "stream/" + strconv.FormatUint(id, 10) }

// streamOf returns the ID of the stream to which a series belongs; 0 if it belongs to none.
func streamOf(series string) uint64 {
	id, _ := strconv.ParseUint(strings.TrimPrefix(series, "stream/"), 10, 64)
	return id
}

// open reads the stores. They can be used in spite of an error.
func (h *history) open(root *os.Root, now time.Time) (all error) {
	all = root.RemoveAll(forecastDir + "/consumers") // stored data may have this directory, and nothing reads it
	stores := map[string]**forecast.Store{"streams": &h.stored, "replicas": &h.replicas, "outages": &h.outages}
	for name, s := range stores {
		var err error
		*s, err = forecast.Open(root, forecastDir+"/"+name, maxHistoryStreams, now)
		all = errors.Join(all, err)
	}
	return all
}

// store saves the rates of the step that has just ended, and forgets the streams that were purged.
func (h *history) store(t *writeTotals, state *catalog.State, now time.Time) error {
	stored := map[string]float64{storedSeries: 0}
	replicas := make(map[string]float64)
	for id, c := range t.streams {
		stored[streamSeries(id)] = c.bytes / t.seconds
		stored[storedSeries] += c.bytes / t.seconds
	}
	if t.troubled {
		stored[troubledSeries] = stored[storedSeries]
	}
	err := h.stored.Add(now, stored)
	names := h.stored.Names()
	for _, name := range names {
		if c, here := t.streams[streamOf(name)]; here {
			replicas[name] = c.replicas()
		}
	}
	for _, name := range h.replicas.Names() {
		if _, kept := slices.BinarySearch(names, name); !kept {
			h.replicas.Remove(name)
		}
	}
	err = errors.Join(err, h.replicas.Add(now, replicas))
	for _, s := range []*forecast.Store{h.stored, h.replicas} {
		for _, name := range s.Names() {
			if id := streamOf(name); id != 0 && state.Streams[id] == nil {
				s.Remove(name)
			}
		}
		err = errors.Join(err, s.Save())
	}
	return err
}

// ratesOf returns a series. step is forecast.Slot for all its rates, or forecast.Step for those of the last day.
func ratesOf(s *forecast.Store, series string, step time.Duration, now time.Time) []float64 {
	if step == forecast.Step {
		return s.Recent(series, now)
	}
	return s.History(series, now)
}

// rescaledRates returns the past rates of the node and of its streams, as if it had always had the replicas that it has
// now. So a move of replicas leaves no jump in them. step is as for ratesOf.
func (h *history) rescaledRates(
	step time.Duration, state *catalog.State, here []*localStream, now time.Time,
) (all []float64, streams map[uint64][]float64) {
	byID := make(map[uint64]*localStream)
	for _, s := range here {
		byID[s.ID] = s
	}
	all = ratesOf(h.stored, storedSeries, step, now)
	streams = make(map[uint64][]float64)
	for _, name := range h.stored.Names() {
		st := state.Streams[streamOf(name)]
		if st == nil || st.Deleted != 0 {
			continue
		}
		// In the sum of the node, replace the recorded rates of the stream with the rescaled ones.
		recorded := ratesOf(h.stored, name, step, now)
		addRates(all, recorded, -1)
		s := byID[st.ID]
		if s == nil {
			continue
		}
		rescaled := rescale(recorded, ratesOf(h.replicas, name, step, now), s.completeReplicas)
		if s.moved {
			sinceCreation := int(now.Sub(time.UnixMilli(st.Created)) / step)
			perDay := int(24 * time.Hour / step)
			rescaled = backfill(rescaled, min(len(all), sinceCreation), perDay)
		}
		addRates(all, rescaled, 1)
		streams[st.ID] = rescaled
	}
	for i := range all {
		all[i] = max(all[i], 0) // stored rates are rounded
	}
	return all, streams
}

// The series below end at the same time. Unknown values are NaN.

// addRates adds the known rates, times sign, to sum.
func addRates(sum, rates []float64, sign float64) {
	for back := 1; back <= min(len(sum), len(rates)); back++ {
		if v := rates[len(rates)-back]; !math.IsNaN(v) {
			sum[len(sum)-back] += sign * v
		}
	}
}

// rescale converts rates to those that this many replicas would have had. counts has the number of replicas behind each
// rate. Where a count is unknown, the next later one applies.
func rescale(rates, counts []float64, replicas float64) []float64 {
	out := slices.Clone(rates)
	replicasThen := max(replicas, 1)
	for back := 1; back <= len(out); back++ {
		if back <= len(counts) && counts[len(counts)-back] > 0 {
			replicasThen = counts[len(counts)-back]
		}
		out[len(out)-back] *= replicas / replicasThen
	}
	return out
}

// backfill estimates the unknown values among the last n rates, from the time when another node stored the stream. It
// takes the rate of a day later, or else the mean. day is the number of values in a day.
func backfill(rates []float64, n, day int) []float64 {
	usual, known := meanOfKnown(rates)
	if !known {
		return rates
	}
	out := append(slices.Repeat([]float64{math.NaN()}, max(n-len(rates), 0)), rates...)
	for i := len(out) - 1; i >= max(len(out)-n, 0); i-- {
		switch {
		case !math.IsNaN(out[i]):
		case i+day < len(out):
			out[i] = out[i+day]
		default:
			out[i] = usual
		}
	}
	return out
}

// meanOfKnown returns the mean of the rates that are not NaN, and whether there are any.
func meanOfKnown(rates []float64) (mean float64, known bool) {
	n := 0.0
	for _, v := range rates {
		if !math.IsNaN(v) {
			mean += v
			n++
		}
	}
	return mean / max(n, 1), n > 0
}

// highest returns the highest rate that the node has stored in a step, and the highest at which it has kept up.
func (h *history) highest(step time.Duration, now time.Time) (ever, untroubled float64) {
	all := ratesOf(h.stored, storedSeries, step, now)
	troubled := ratesOf(h.stored, troubledSeries, step, now)
	for i, v := range all {
		if v > ever { // not for NaN
			ever = v
		}
		at := i - len(all) + len(troubled) // the same step in troubled; both series end now
		keptUp := at < 0 || math.IsNaN(troubled[at])
		if keptUp && v > untroubled {
			untroubled = v
		}
	}
	return ever, untroubled
}
