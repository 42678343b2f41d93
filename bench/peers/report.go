package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/term"

	"github.com/tidewire/tidewire/bench"
)

// Report is the result of a whole run.
type Report struct {
	Began   time.Time     `json:"began"`
	Took    time.Duration `json:"took_ns"`
	Quick   bool          `json:"quick"` // the run was too short to quote its figures
	Rounds  int           `json:"rounds"`
	Servers []string      `json:"servers"` // version of each server, as the server prints it, and what was left out or failed
	Machine Machine       `json:"machine"`
	Floors  []Floor       `json:"floors"`
	Rows    []*Row        `json:"rows"`
	Events  []*EventRow   `json:"events,omitempty"`

	CountsSyncs bool `json:"counts_syncs"` // in the steady cases
}

// Machine describes the machine of the run.
type Machine struct {
	Cores  int    `json:"cores"`
	CPU    string `json:"cpu"`
	Kernel string `json:"kernel"`
	Memory string `json:"memory"`
	Go     string `json:"go"`
}

// Floor is a baseline: a latency of the disk or the network alone, without a broker.
type Floor struct {
	Name    string         `json:"name"`
	Latency *bench.Latency `json:"latency"`
}

// newReport starts a report: it records the machine and the versions of the servers, and measures the baselines.
func newReport(in *runner, cases []*Case, quick bool) (*Report, error) {
	r := &Report{
		Began:       time.Now(),
		Quick:       quick,
		Rounds:      in.rounds,
		Machine:     describeMachine(),
		CountsSyncs: in.countsSyncs,
	}
	var err error
	r.Servers, err = versions(cases)
	if err != nil {
		return nil, err
	}
	for _, size := range []int{4 << 10, 64 << 10, 1 << 20} {
		in.showStatus(fmt.Sprintf("write and fdatasync of %d KiB", size>>10))
		d, err := bench.MeasureDisk(in.dir, size)
		if err != nil {
			return nil, err
		}
		r.Floors = append(r.Floors, Floor{Name: fmt.Sprintf("write and fdatasync, %d KiB", size>>10), Latency: d.Latency})
	}
	in.heavyWrites = time.Now()
	in.showStatus("round trip over loopback")
	l, err := loopback(64)
	if err != nil {
		return nil, err
	}
	r.Floors = append(r.Floors, Floor{Name: "round trip over loopback, 64 B", Latency: l})
	return r, nil
}

func describeMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), Go: runtime.Version()}
	field := func(file, key string) string {
		b, _ := os.ReadFile(file) // an unknown value stays empty
		for line := range strings.Lines(string(b)) {
			if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == key {
				return strings.TrimSpace(v)
			}
		}
		return ""
	}
	m.CPU = field("/proc/cpuinfo", "model name")
	m.Memory = field("/proc/meminfo", "MemTotal")
	b, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	m.Kernel = strings.TrimSpace(string(b))
	return m
}

// write writes the report to dir as text, JSON and HTML.
func (r *Report) write(dir string) error {
	writers := map[string]func(io.Writer) error{"results.txt": r.text, "results.json": r.json, "results.html": r.html}
	for name, write := range writers {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if err := write(f); err != nil {
			f.Close()
			return err
		}
		if err := f.Close(); err != nil {
			return err
		}
	}
	return nil
}

func (r *Report) json(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", " ")
	return enc.Encode(r)
}

func (r *Report) text(to io.Writer) error {
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s, up to %d rounds, %d cores, %s, Linux %s, %s\n", r.Began.UTC().Format("2006-01-02 15:04 UTC"),
		r.Rounds, r.Machine.Cores, r.Machine.CPU, r.Machine.Kernel, r.Machine.Go)
	if r.Quick {
		fmt.Fprintln(w, "This was one short round as a test: do not quote its figures.")
	}
	for _, s := range r.Servers {
		fmt.Fprintln(w, s)
	}
	fmt.Fprintln(w)
	for _, f := range r.Floors {
		fmt.Fprintf(w, "%s\tp50 %.0f us\tp99 %.0f us\n", f.Name, micro(f.Latency.P50), micro(f.Latency.P99))
	}
	for _, table := range [][][]string{r.table(), r.steadyTable(), r.eventTable()} {
		for i, line := range table {
			if i == 0 {
				fmt.Fprintln(w)
			}
			fmt.Fprintln(w, strings.Join(line, "\t")+"\t")
		}
	}
	for _, note := range r.eventNotes() {
		fmt.Fprintln(w, note)
	}
	if len(r.Rows) == 0 {
		return w.Flush()
	}
	held, all := r.goalsMet()
	fmt.Fprintf(w,
		"\nThe goals of %d of %d cases hold; it took %s. The first table shows medians, and in brackets the median of tidewire divided by each. All figures:\n",
		held, all, r.Took.Round(time.Second))
	for _, row := range r.Rows {
		fmt.Fprintf(w, "\n%s (%s, %s)\n", row.Name, row.Metric, row.Unit)
		fmt.Fprintln(w,
			"  system\tclient\tfsync\tmedian\tmin - max\truns\ttook s\tp50 us\tp99 us\tp99.9 us\tmax us\tserver us/rec\tclient us/rec\tanon MiB\tRSS MiB\tdevice B/B\tallocs/batch\treaders MB/s\t")
		for i := range row.Entries {
			c := &row.Entries[i]
			run := c.medianRun(row)
			low := ""
			if c.Low {
				low = fmt.Sprintf("worse than %.1f of its known value (%s)", lowFactor, figure(row.known(c.System)))
			}
			l := run.Result.Latency
			if l == nil {
				l = &bench.Latency{}
			}
			fmt.Fprintf(w, "  %s\t%s\t%s\t%s\t%s - %s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%.0f\t%.0f\t%s\t%s\t%s\t%s\n",
				c.System, dash(c.Client), c.Fsync, figure(c.Median), figure(c.Min), figure(c.Max), len(c.Runs),
				dashed(c.Took.Seconds()),
				dashed(micro(l.P50)), dashed(micro(l.P99)), dashed(micro(l.P999)), dashed(micro(l.Max)),
				dashed(run.ServerCPU), dashed(run.ClientCPU),
				float64(run.Anonymous)/(1<<20), float64(run.Resident)/(1<<20), dashed(run.Device), dashed(run.Allocs),
				dashed(run.Read/1e6), low)
		}
		for _, g := range row.Goals {
			fmt.Fprintf(w, "  %s\n", g.describe(row))
		}
	}
	return w.Flush()
}

// table returns a summary of all rows: the median of each system, the ratio of tidewire to it, and whether the goals hold.
func (r *Report) table() [][]string {
	if len(r.Rows) == 0 {
		return nil
	}
	names := []string{"case", "unit"}
	fsync := []string{"", "fsync:"}
	measured := r.systems()
	for _, s := range measured {
		names = append(names, s.Name())
		fsync = append(fsync, s.Fsync())
	}
	lines := [][]string{append(names, "goals"), append(fsync, "")}
	for _, row := range r.Rows {
		line := []string{row.Name, row.Unit}
		mine, err := row.tidewireColumn()
		for _, s := range measured {
			c, notMeasured := row.best(s.Name())
			switch {
			case notMeasured != nil:
				line = append(line, "-")
			case err != nil || c == mine:
				line = append(line, c.figures())
			default:
				line = append(line, fmt.Sprintf("%s (%s x)", c.figures(), figure(mine.Median/c.Median)))
			}
		}
		var verdicts []string
		for _, g := range row.Goals {
			verdicts = append(verdicts, verdict(g.Held))
		}
		lines = append(lines, append(line, strings.Join(verdicts, ", ")))
	}
	return lines
}

// systems returns the systems that at least one row measures.
func (r *Report) systems() []System {
	return slices.DeleteFunc(slices.Clone(systems), func(s System) bool {
		return !slices.ContainsFunc(r.Rows, func(row *Row) bool { _, err := row.best(s.Name()); return err == nil })
	})
}

func verdict(held bool) string {
	if held {
		return "holds"
	}
	return "FALLS SHORT"
}

// goalsMet returns how many rows reach all their goals, and how many rows have goals.
func (r *Report) goalsMet() (held, all int) {
	for _, row := range r.Rows {
		if len(row.Goals) == 0 {
			continue
		}
		all++
		if !slices.ContainsFunc(row.Goals, func(m GoalResult) bool { return !m.Held }) {
			held++
		}
	}
	return held, all
}

// describe returns one line with the goal, the measured value, and whether the goal is met.
func (m GoalResult) describe(row *Row) string {
	bound := "at least"
	if m.AtMost {
		bound = "at most"
	}
	what, unit := m.measured(row)
	return fmt.Sprintf("%s: %s %s %s, goal %s %s", verdict(m.Held), what, figure(m.Ratio), unit, bound, figure(m.Limit))
}

// measured returns what Ratio describes, and its unit.
func (m GoalResult) measured(row *Row) (what, unit string) {
	switch {
	case m.NoGrowth:
		return m.Figure + " of the last load is", "x that of the second"
	case m.VsSystem != "":
		return "tidewire is", "x " + m.VsSystem
	case m.VsVariant != "" && m.Figure != "":
		return m.Figure + " is", "x " + m.VsVariant
	case m.VsVariant != "":
		return "tidewire is", "x " + m.VsVariant
	case m.Figure != "":
		return m.Figure + " is", m.Unit
	}
	return "tidewire is", row.Unit
}

// medianRun returns the run whose metric is nearest to the median.
func (c *Column) medianRun(row *Row) *Run {
	best := c.Runs[0]
	off := func(r *Run) float64 {
		d := row.Case.Metric.Value(r) - c.Median
		return max(d, -d)
	}
	for _, r := range c.Runs {
		if off(r) < off(best) {
			best = r
		}
	}
	return best
}

// figure formats a number with three digits.
func figure(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// dash returns s, or "-" if it is empty.
func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// dashed formats v, or returns "-" if it is 0.
func dashed(v float64) string {
	if v == 0 {
		return "-"
	}
	return figure(v)
}

// short returns the row as one line.
func (r *Row) short() string {
	s := r.Name
	for i := range r.Entries {
		c := &r.Entries[i]
		s += fmt.Sprintf(", %s %s", strings.TrimSpace(c.System+" "+c.Client), figure(c.Median))
	}
	return s + " " + r.Unit
}

// progress returns two functions. showStatus shows on one line of the terminal what is measured now. printLine prints a
// permanent line.
func progress(f *os.File) (showStatus, printLine func(string)) {
	erase := ""
	if term.IsTerminal(int(f.Fd())) {
		erase = "\r\x1b[K"
	}
	showStatus = func(s string) {
		if erase != "" {
			fmt.Fprint(f, erase, s)
		}
	}
	printLine = func(s string) { fmt.Fprintln(f, erase+s) }
	return showStatus, printLine
}
