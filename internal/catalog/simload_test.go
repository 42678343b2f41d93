package catalog

import (
	"encoding/csv"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/internal/testing/testenv"
)

const (
	simDay    = 24 * time.Hour
	slotsADay = int(simDay / forecast.Slot)
)

// simLoad is what publishers send to one stream, and what its retention keeps.
type simLoad struct {
	rates []float64 // bytes a second in each forecast.Slot
	sums  []float64 // bytes before each slot
	keeps time.Duration
	simBacklog
}

// newLoad returns a load with the course of a series, which repeats if it is too short. Its rates have no unit yet.
func newLoad(rng *rand.Rand, series [][]float64, slots int) *simLoad {
	l := &simLoad{rates: make([]float64, slots), keeps: time.Duration(1+rng.IntN(3)) * simDay}
	y := generatedSeries(rng, slots)
	if len(series) > 0 {
		y = series[rng.IntN(len(series))]
	}
	first, weight, sum := rng.IntN(len(y)), 0.5+rng.Float64(), 0.0
	for _, v := range y {
		sum += v
	}
	for i := range l.rates {
		l.rates[i] = y[(first+i)%len(y)] / sum * float64(len(y)) * weight
	}
	l.change(func(_ int, rate float64) float64 { return rate })
	return l
}

// change sets the rate of each slot.
func (l *simLoad) change(to func(slot int, rate float64) float64) {
	l.sums = make([]float64, len(l.rates)+1)
	for i, rate := range l.rates {
		l.rates[i] = to(i, rate)
		l.sums[i+1] = l.sums[i] + l.rates[i]*forecast.Slot.Seconds()
	}
}

func (l *simLoad) rate(at time.Duration) float64 { return l.rates[at/forecast.Slot] }

// written returns the bytes until a time.
func (l *simLoad) written(at time.Duration) float64 {
	if at <= 0 {
		return 0
	}
	return l.sums[at/forecast.Slot] + l.rate(at)*(at%forecast.Slot).Seconds()
}

// size returns the bytes that retention keeps at a time.
func (l *simLoad) size(at time.Duration) float64 {
	return l.written(at) - l.held(at) - l.written(at-l.keeps) + l.held(at-l.keeps)
}

// generatedSeries returns rates with a daily cycle, noise and jumps.
func generatedSeries(rng *rand.Rand, slots int) []float64 {
	y, swing, level := make([]float64, slots), 0.8*rng.Float64(), 1.0
	for i := range y {
		if rng.IntN(5*slotsADay) == 0 {
			level = 0.5 + rng.Float64()
		}
		y[i] = level * (1 + swing*math.Sin(2*math.Pi*float64(i)/float64(slotsADay))) * math.Exp(0.2*rng.NormFloat64())
	}
	return y
}

// realSeries returns the half-hour means of the series.
func realSeries(t *testing.T) (all [][]float64) {
	for _, name := range testenv.SeriesFiles(t) {
		all = append(all, readSeries(t, name))
	}
	return all
}

// readSeries reads a file of the Numenta Anomaly Benchmark. It leaves out half hours without a value.
func readSeries(t *testing.T, name string) (y []float64) {
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	var slot time.Time
	count := 0.0
	for _, row := range rows {
		at, err := time.Parse(time.DateTime, row[0])
		value, wrong := strconv.ParseFloat(row[1], 64)
		if err != nil || wrong != nil {
			continue
		}
		if at = at.Truncate(forecast.Slot); !at.Equal(slot) {
			y, slot, count = append(y, 0), at, 0
		}
		count++
		y[len(y)-1] += (value - y[len(y)-1]) / count
	}
	if len(y) == 0 || slices.Max(y) <= 0 {
		t.Fatalf("%s has no rates", name)
	}
	return y
}
