package diagnose_test

import (
	"os"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
)

// Each trouble has exactly its findings, each finding has a remedy, and the guide lists its kind.
func TestFindings(t *testing.T) {
	guide, err := os.ReadFile("../../docs/guides/when-something-is-wrong.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range diagnosetest.Troubles() {
		s := diagnosetest.Healthy()
		x.Plant(s)
		r := s.Why(x.About)
		var kinds []string
		for _, f := range r.Findings {
			kinds = append(kinds, f.Kind)
			if !strings.Contains(string(guide), "`"+f.Kind+"`") {
				t.Errorf("the guide lacks the kind %s", f.Kind)
			}
			if len(f.Do) == 0 {
				t.Errorf("%s: %s has no remedy", x.Name, f.Kind)
			}
		}
		if got := strings.Join(kinds, " "); got != x.Kinds {
			t.Errorf("%s: why finds %q, want %q", x.Name, got, x.Kinds)
		}
	}
}
