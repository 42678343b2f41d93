package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// readReports reads the results.json of earlier runs.
func readReports(files []string) (reports []*Report, err error) {
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		r := new(Report)
		if err := json.Unmarshal(b, r); err != nil {
			return nil, fmt.Errorf("%s is not the results.json of a run: %w", name, err)
		}
		reports = append(reports, r)
	}
	return reports, nil
}

// summary writes a Markdown table of several runs of the same cases: the median in each run, and how often the goals held.
func summary(w io.Writer, reports []*Report) error {
	if len(reports) == 0 {
		return fmt.Errorf("-summary needs the results.json of at least one run as an argument")
	}
	first := reports[0]
	names := []string{"case"}
	rule := []string{"---"} // the line below the heading
	measured := first.systems()
	for _, s := range measured {
		names = append(names, s.Name())
		rule = append(rule, "---")
	}
	fmt.Fprintf(w, "| %s | goals, and what was reached |\n| %s | --- |\n",
		strings.Join(names, " | "), strings.Join(rule, " | "))
	for i, row := range first.Rows {
		var rows []*Row
		for _, r := range reports {
			if i >= len(r.Rows) || r.Rows[i].Name != row.Name || len(r.Rows[i].Goals) != len(row.Goals) {
				return fmt.Errorf(
					"the runs of %s and %s have different cases or systems: only runs of the same cases fit in one table",
					r.Began.UTC().Format("15:04"), first.Began.UTC().Format("15:04"))
			}
			rows = append(rows, r.Rows[i])
		}
		cells := []string{row.Name + ", " + row.Unit}
		for _, s := range measured {
			cells = append(cells, medians(rows, s.Name()))
		}
		fmt.Fprintf(w, "| %s | %s |\n", strings.Join(cells, " | "), strings.Join(goalResults(rows), "; "))
	}
	fmt.Fprintln(w)
	for _, r := range reports {
		held, all := r.goalsMet()
		fmt.Fprintf(w, "- %s, up to %d rounds: the goals of %d of %d cases hold.",
			r.Began.UTC().Format("2006-01-02 15:04 UTC"), r.Rounds, held, all)
		for _, f := range r.Floors {
			fmt.Fprintf(w, " %s: p50 %.0f us.", f.Name, micro(f.Latency.P50))
		}
		fmt.Fprintln(w)
	}
	return nil
}

// medians returns a system's median in each run. A star marks a median that is worse than the known value. If the
// system has several clients, their names follow.
func medians(rows []*Row, system string) string {
	var perRun []string
	clients := map[string]bool{}
	several := false
	for _, r := range rows {
		c, err := r.best(system)
		if err != nil {
			return "-"
		}
		s := figure(c.Median)
		if c.Low { // c is the best client of the system
			s += "*"
		}
		if c.P99 > 0 {
			s += ", p99 " + figure(c.P99)
		}
		perRun = append(perRun, s)
		clients[cmp.Or(c.Client, "plain")] = true
		several = several || r.clients(system) > 1
	}
	text := strings.Join(perRun, " / ")
	if several {
		text += " (" + strings.Join(slices.Sorted(maps.Keys(clients)), ", ") + ")"
	}
	return text
}

// goalResults returns the goals of a case, each with its ratio in every run.
func goalResults(rows []*Row) (goals []string) {
	for i, g := range rows[0].Goals {
		var ratios []string
		missed := 0
		for _, r := range rows {
			ratios = append(ratios, figure(r.Goals[i].Ratio))
			if !r.Goals[i].Held {
				missed++
			}
		}
		bound := "≥"
		if g.AtMost {
			bound = "≤"
		}
		what, unit := g.measured(rows[0])
		text := fmt.Sprintf("%s %s, goal %s %s %s", what, strings.Join(ratios, " / "), bound, figure(g.Limit), unit)
		if missed > 0 {
			text += fmt.Sprintf(", **short in %d of %d**", missed, len(rows))
		}
		goals = append(goals, text)
	}
	return goals
}
