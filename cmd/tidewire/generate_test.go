//go:build !race

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestGenerate(t *testing.T) {
	c := newCLI(t, nil)
	dir := filepath.Join(t.TempDir(), "new")
	for _, what := range []string{"alerts", "dashboards"} {
		for path := range strings.FieldsSeq(c.ok("generate", what, dir)) {
			if b, err := os.ReadFile(path); err != nil || len(b) == 0 {
				t.Errorf("%s: %d bytes, %v", path, len(b), err)
			}
		}
	}
	b, err := os.ReadFile(filepath.Join(dir, "tidewire-alerts.yaml"))
	if err != nil || c.ok("generate", "alerts", "-") != string(b) {
		t.Errorf("the printed rules differ from the file: %v", err)
	}

	for _, what := range []string{"alerts", "dashboards"} {
		var object struct {
			APIVersion, Kind string
			Metadata         struct {
				Name   string
				Labels map[string]string
			}
			Spec struct{ Groups []any }
			Data map[string]string
		}
		text := c.ok("generate", what, "--format", "kubernetes", "--label", "grafana_dashboard=1", "--label", "a/b=c=d", "-")
		if err := yaml.Unmarshal([]byte(text), &object); err != nil {
			t.Fatal(err)
		}
		if l := object.Metadata.Labels; l["grafana_dashboard"] != "1" || l["a/b"] != "c=d" || len(object.Spec.Groups)+len(object.Data) != 3 {
			t.Errorf("%s: %s %s with labels %v", what, object.Kind, object.Metadata.Name, l)
		}
	}

	c.fails(problem.ExitUsage, []string{"generate", "dashboards", "-"}, "directory")
	c.fails(problem.ExitUsage, []string{"generate", "alerts", "--label", "a=b", "-"}, "--format kubernetes")
	c.fails(problem.ExitUsage, []string{"generate", "alerts", "--format", "kubernetes", "--label", "a", "-"}, "NAME=VALUE")
	c.fails(problem.ExitUsage, []string{"generate", "alerts", "--job", "(", "-"}, "regular expression")
	c.fails(problem.ExitUsage, []string{"generate", "alerts", "a", "b"})
	c.fails(1, []string{"generate", "alerts", filepath.Join(dir, "tidewire-alerts.yaml")}, "TW-6033")
}
