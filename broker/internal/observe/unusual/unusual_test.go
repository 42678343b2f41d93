package unusual

import (
	"math"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

const (
	hourSteps = 2 * stepsInSlot
	daySteps  = day * stepsInSlot
)

// trace is a rate for each step since 1970, and the means of its slots.
type trace struct{ steps, slots []float64 }

func traceOf(steps []float64) *trace {
	t := &trace{steps: steps}
	for i := stepsInSlot; i <= len(steps); i += stepsInSlot {
		t.slots = append(t.slots, mean(steps[i-stepsInSlot:i]))
	}
	return t
}

func mean(rates []float64) float64 {
	var sum, n float64
	for _, v := range rates {
		if !math.IsNaN(v) {
			sum, n = sum+v, n+1
		}
	}
	return sum / n
}

func timeOf(step int) time.Time { return time.Unix(0, 0).Add(time.Duration(step) * forecast.Step) }

// after returns what a store has after n steps.
func (t *trace) after(n int) *Series {
	return &Series{t.slots[:n/stepsInSlot], t.steps[max(n-daySteps, 0):n], timeOf(n)}
}

func generate(n int, busy func(step int) bool) []float64 {
	steps := make([]float64, n)
	for i := range steps {
		if busy(i) {
			steps[i] = 6000
		}
	}
	return steps
}

func always(int) bool { return true }

func office(i int) bool {
	return i/daySteps%7 < 5 && i%daySteps >= 9*hourSteps && i%daySteps < 17*hourSteps
}

func every(steps int) func(int) bool { return func(i int) bool { return i%steps == 0 } }

func TestSchedulesAreUsual(t *testing.T) {
	for name, busy := range map[string]func(int) bool{
		"office": office, "20 minutes": every(4), "45 minutes": every(9), "hourly": every(hourSteps), "daily": every(daySteps),
		"idle":        func(int) bool { return false },
		"weekly":      func(i int) bool { return i%(7*daySteps)/hourSteps == 30 },
		"summer time": func(i int) bool { return office(i + i/(9*daySteps)*hourSteps) },
	} {
		tr := traceOf(generate(15*daySteps, busy))
		for n := 0; n < len(tr.steps); n += 7 {
			if r, _ := tr.after(n).Detect(); r.Silent || r.Flood || r.Learned != (n > 7*daySteps) {
				t.Fatalf("%s, after %d steps: %+v", name, n, r)
			}
		}
	}
}

func TestDetect(t *testing.T) {
	const start = 14*daySteps + 12*hourSteps // a Monday at noon
	type part struct {
		steps int
		rate  float64
	}
	silent := Result{Silent: true, Low: 6000, High: 6000, Since: timeOf(start)}
	flood := Result{Flood: true, Rate: 60000, Low: 6000, High: 6000, Since: timeOf(start)}
	long := flood
	long.Long = true
	unknown := math.NaN()
	for _, c := range []struct {
		name string
		busy func(int) bool
		then []part
		want Result
	}{
		{"a short pause", always, []part{{tuned.silentSteps - 1, 0}}, Result{}},
		{"a silence", always, []part{{tuned.silentSteps, 0}}, silent},
		{"with an election and a restart", always, []part{{2, 0}, {1, 1}, {2, 0}, {2, unknown}}, silent},
		{"for six days", always, []part{{6 * daySteps, 0}}, silent},
		{"for eight days", always, []part{{8 * daySteps, 0}}, Result{}},
		{"it has ended", always, []part{{50, 0}, {1, 6000}}, Result{}},
		{"in office hours", office, []part{{tuned.silentSteps, 0}}, silent},
		{"into the night", office, []part{{12 * hourSteps, 0}}, Result{Silent: true, Since: timeOf(start)}},
		{"an hourly job", every(hourSteps), []part{{3 * hourSteps, 0}}, Result{Silent: true, High: 1000, Since: timeOf(start - 11)}},
		{"an outage", always, []part{{50, unknown}, {1, 0}}, Result{}},
		{"a burst", always, []part{{tuned.fastSteps - 1, 60000}}, Result{}},
		{"a flood", always, []part{{tuned.fastSteps, 60000}}, flood},
		{"not long yet", always, []part{{tuned.longSteps - 1, 60000}}, flood},
		{"a long flood", always, []part{{tuned.longSteps, 60000}}, long},
		{"for a day", always, []part{{daySteps, 60000}}, long},
		{"a restart does not count", always, []part{{12, 60000}, {2, unknown}, {tuned.longSteps - 13, 60000}}, flood},
		{"nor does it end the warning", always, []part{{tuned.longSteps, 60000}, {2, unknown}, {1, 60000}}, long},
		{"a long flood has ended", always, []part{{tuned.longSteps, 60000}, {1, 6000}}, Result{}},
		{"a long backlog is no warning", always, []part{{12, unknown}, {tuned.longSteps + 11, 60000}},
			Result{Flood: true, Rate: 60000, Low: 6000, High: 6000, Since: timeOf(start + 12)}},
		{"a backlog", always, []part{{108, unknown}, {12, 60000}}, Result{}},
		{"a few records in an idle stream", every(2 * start), []part{{50, 100}}, Result{}},
	} {
		steps := generate(start, c.busy)
		for _, p := range c.then {
			for range p.steps {
				steps = append(steps, p.rate)
			}
		}
		got, _ := traceOf(steps).after(len(steps)).Detect()
		if got.Learned, got.Quiet = false, 0; !got.Silent && !got.Flood {
			got = Result{}
		}
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}
