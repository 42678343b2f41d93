package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The text of each trouble is in a golden file, and the commands that it suggests exist.
func TestFindingsText(t *testing.T) {
	var story strings.Builder
	for _, x := range diagnosetest.Troubles() {
		s := diagnosetest.Healthy()
		x.Plant(s)
		r := s.Why(x.About)
		for _, f := range r.Findings {
			for _, do := range f.Do {
				checkCommand(t, do.Command)
			}
		}
		if x.Kinds != "" || story.Len() == 0 {
			fmt.Fprintf(&story, "# %s\n%s\n", x.Name, printed(func(a *app) { a.width = 100; a.showReport(r, false) }))
		}
	}
	golden(t, "why.txt", story.String())
}

// checkCommand fails unless tidewire takes the flags and the number of arguments of a command line.
func checkCommand(t *testing.T, line string) {
	t.Helper()
	if line == "" {
		return
	}
	args := strings.Fields(strings.NewReplacer("SIZE", "1GiB", "DURATION", "1h", "WHERE", "1h", "'", "").Replace(line))[1:]
	c, rest, err := (&app{getenv: func(string) string { return "" }}).root().Find(args)
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	if err != nil || c.HasSubCommands() {
		t.Errorf("%s is no command: %v", line, err)
	}
}

// The text has only a few findings of each kind, unless it is wide.
func TestManyFindings(t *testing.T) {
	s := diagnosetest.Healthy()
	for i := range 8 {
		s.Consumers = append(s.Consumers, &adminv1.Consumer{Name: fmt.Sprint("c", i), Lag: &adminv1.Lag{Records: 1}})
	}
	r := s.Why(diagnose.Target{})
	few, all := printed(func(a *app) { a.showReport(r, false) }), printed(func(a *app) { a.showReport(r, true) })
	if got := []int{strings.Count(few, "problem:"), strings.Count(all, "problem:")}; !slices.Equal(got, []int{mostOfKind, 8}) || !strings.Contains(few, "and 3 more findings") {
		t.Errorf("the texts have %v findings:\n%s", got, few)
	}
}
