package main

import (
	_ "embed"
	"html/template"
	"io"
	"strings"
)

//go:embed page.html
var pageText string

// page is the template of results.html.
var page = template.Must(template.New("page").Funcs(template.FuncMap{
	"figure":     figure,
	"dash":       dash,
	"dashed":     dashed,
	"micro":      micro,
	"mega":       func(v float64) float64 { return v / 1e6 },
	"mib":        func(n int64) float64 { return float64(n) / (1 << 20) },
	"middle":     func(c Column, row *Row) *Run { return c.medianRun(row) },
	"say":        func(m GoalResult, row *Row) string { return m.describe(row) },
	"width":      func(v float64, row *Row) float64 { return 100 * v / row.longest() },
	"isTidewire": func(c Column) bool { return strings.HasPrefix(c.System, "tidewire") },
}).Parse(pageText))

// longest returns the highest value in a row. The bars of the row are drawn in proportion to it.
func (r *Row) longest() (v float64) {
	for _, c := range r.Entries {
		v = max(v, c.Max)
	}
	return v
}

// html writes a single page without external resources.
func (r *Report) html(w io.Writer) error {
	held, all := r.goalsMet()
	return page.Execute(w, struct {
		*Report
		Held, All                 int
		Table, Steady, EventTable [][]string
		EventNotes                []string
	}{
		Report:     r,
		Held:       held,
		All:        all,
		Table:      r.table(),
		Steady:     r.steadyTable(),
		EventTable: r.eventTable(),
		EventNotes: r.eventNotes(),
	})
}
