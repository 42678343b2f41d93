//go:build !race

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestFindingsText(t *testing.T) {
	var story strings.Builder
	for _, changes := range [][]string{nil, {"ended 2", "node 3 Activity.DiskFull=true", "stream clicks Activity.Subscriptions=0"}, {"cluster Nodes.*.Activity.Sync=200ms", "for 1m"}} {
		s := diagnosetest.Planted(changes...)
		fmt.Fprintf(&story, "# %s\n%s\n", strings.Join(changes, ", "), printed(func(a *app) { a.width = 100; a.showReport(s.Why(diagnose.Target{}), false) }))
		fmt.Fprintf(&story, "%s\n", printed(func(a *app) { a.width = 100; a.showVerdict(s.CanStop(s.Node(1), false), false) }))
	}
	golden(t, "why.txt", story.String())
}

// The commands that findings suggest exist.
func TestCommandsOfFindings(t *testing.T) {
	files, _ := filepath.Glob("../../internal/diagnose/testdata/*.txt")
	checked := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if command, ok := strings.CutPrefix(strings.TrimSpace(line), "$ "); ok {
				checkCommand(t, command)
				checked++
			}
		}
	}
	if checked == 0 {
		t.Error("the scripts of the judge have no commands")
	}
}

// checkCommand fails unless tidewire takes the flags and the number of arguments of a command line.
func checkCommand(t *testing.T, line string) {
	t.Helper()
	args := strings.Fields(strings.NewReplacer("SIZE", "1GiB", "DURATION", "1h", "WHERE", "1h", " N", " 5", "'", "").Replace(line))[1:]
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
