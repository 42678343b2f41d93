//go:build !race

package cli

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestFindingsText(t *testing.T) {
	var story strings.Builder
	for _, changes := range [][]string{nil, {"ended 2", "node 3 Activity.DiskFull=true", "stream clicks Activity.Subscriptions=0"}, {"cluster Nodes.*.Activity.CatalogOlder=true", "for 1m"}} {
		s := diagnosetest.Planted(changes...)
		fmt.Fprintf(&story, "# %s\n%s\n", strings.Join(changes, ", "), printed(func(a *App) { a.Width = 100; a.ShowReport(s.Why(diagnose.Target{}), false) }))
		fmt.Fprintf(&story, "%s\n", printed(func(a *App) { a.Width = 100; a.ShowVerdict(s.CanStop(s.Node(1), false), false) }))
	}
	clitest.Golden(t, "why.txt", story.String())
}

// The text has only a few findings of each kind, unless it is wide.
func TestManyFindings(t *testing.T) {
	s := diagnosetest.Healthy()
	for i := range 8 {
		s.Consumers = append(s.Consumers, &adminv1.Consumer{Name: fmt.Sprint("c", i), Lag: &adminv1.Lag{Records: 1},
			MostIdle: &adminv1.ConsumerPartition{Idle: durationpb.New(time.Minute)}})
	}
	r := s.Why(diagnose.Target{})
	few, all := printed(func(a *App) { a.ShowReport(r, false) }), printed(func(a *App) { a.ShowReport(r, true) })
	if got := []int{strings.Count(few, "problem:"), strings.Count(all, "problem:")}; !slices.Equal(got, []int{5, 8}) || !strings.Contains(few, "and 3 more findings") {
		t.Errorf("the texts have %v findings:\n%s", got, few)
	}
}

func TestThreeNotes(t *testing.T) {
	r := &diagnose.Report{Findings: diagnose.Findings{{Level: diagnose.LevelProblem, What: "P"}}}
	for _, what := range []string{"A1", "A2", "A3", "A4", "B1"} {
		note := diagnose.Note(what[:1], "cluster")
		note.What = what
		r.Findings = append(r.Findings, note)
	}
	const few = "problem: P note: A1 note: A2 note: B1 and 2 more notes; tidewire why with -o wide shows all"
	if got := printed(func(a *App) { a.ShowReport(r, false) }); !strings.HasSuffix(strings.Join(strings.Fields(got), " "), few) {
		t.Error(got)
	}
	if got := printed(func(a *App) { a.ShowReport(r, true) }); strings.Count(got, "note:") != 5 {
		t.Error(got)
	}
}

func TestNotesAreNotNothing(t *testing.T) {
	r := diagnosetest.Planted("node 3 Drained=true").Why(diagnose.Target{})
	if got := printed(func(a *App) { a.ShowReport(r, false) }); !strings.HasPrefix(got, "cluster: no problem or warning, 1 note\n") {
		t.Error(got)
	}
}

// printed returns what show prints.
func printed(show func(*App)) string {
	var out bytes.Buffer
	show(&App{Out: &out})
	return out.String()
}
