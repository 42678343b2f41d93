package catalog

import (
	"testing"

	"github.com/tidewire/tidewire/internal/auth"
)

// An older node could not load a rule for a subject with all below it, and would then refuse everything.
func TestFormatOfRules(t *testing.T) {
	for subject, want := range map[string]int{"a.>": 5, "a.**": FormatTeams} {
		cmd := command{Op: opAddRules, Rules: []auth.Rule{{Effect: auth.Allow, Who: "ann", Rights: auth.Rights, Subject: subject}}}
		if got := cmd.format(); got != want {
			t.Errorf("a rule for %s has format %d, want %d", subject, got, want)
		}
	}
}
