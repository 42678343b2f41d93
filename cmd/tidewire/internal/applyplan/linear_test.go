//go:build !race

package applyplan

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

var teams = flag.Int("teams", 3, "the size of the cluster in TestUnchangedCluster")

// Each team has a stream, a rule, a quota and two consumers. One of these has the same name in all teams.
func TestUnchangedCluster(t *testing.T) {
	now := &State{Rules: auth.DefaultRules()}
	audit := &adminv1.Consumer{Name: "audit", Filters: []string{">"}}
	var workers []*adminv1.Consumer
	for i := range *teams {
		name := fmt.Sprint("team", i)
		now.Streams = append(now.Streams, &adminv1.Stream{Name: name, Partitions: 1, Replicas: 1,
			Subjects: []string{name + ".jobs.>", "*.events." + name, "dead." + name}})
		now.Consumers = append(now.Consumers, &adminv1.Consumer{Name: name, Streams: []string{name}, Filters: []string{"*.events." + name}})
		workers = append(workers, &adminv1.Consumer{Name: "workers", Streams: []string{name}, Filters: []string{name + ".jobs.*"},
			Queue: &adminv1.QueueSettings{DeadLetter: "dead." + name}})
		audit.Streams = append(audit.Streams, name)
		now.Rules = append(now.Rules, auth.Rule{Effect: auth.Allow, Who: name, Rights: []auth.Right{"read"}, Subject: name + ".>"})
		now.Quotas = append(now.Quotas, auth.Quota{Who: name, Limits: auth.Amounts{auth.Streams: 1}})
	}
	now.Consumers = append(append(now.Consumers, audit), workers...)
	exported, notes := Export(now)
	if got := steps(parsed(t, exported.Text()), now); got != "" || len(notes) > 0 {
		t.Errorf("the export has the notes %q, and needs the steps %s", notes, got)
	}
	if got := Lacking(parsed(t, "streams:\nconsumers:"), now); len(got) != 2**teams+2 {
		t.Errorf("an empty file lacks %v", got)
	}
}

// The counters of a coverage build tell how many statements of this package TestUnchangedCluster executes.
func TestWorkIsLinear(t *testing.T) {
	binary, profile := filepath.Join(t.TempDir(), "test"), filepath.Join(t.TempDir(), "profile")
	run := func(name string, args ...string) {
		if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}
	run("go", "test", "-c", "-vet=off", "-covermode=count", "-o", binary)
	counts := func(teams string) map[string]int {
		run(binary, "-test.run=TestUnchangedCluster", "-test.coverprofile="+profile, "-teams="+teams)
		text, err := os.ReadFile(profile)
		all := map[string]int{}
		for line := range strings.Lines(string(text)) {
			var block string
			var statements, count int
			if _, err := fmt.Sscan(line, &block, &statements, &count); err == nil {
				all[block] = count
			}
		}
		if len(all) == 0 {
			t.Fatalf("the profile has no counter: %v", err)
		}
		return all
	}
	few := counts("50")
	for block, many := range counts("200") {
		if many > 5*few[block] {
			t.Errorf("%s runs %d times for 50 teams, and %d times for 200", block, few[block], many)
		}
	}
}
