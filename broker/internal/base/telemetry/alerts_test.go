package telemetry

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/deploy/monitoring"
)

// exists reports whether a name in a rule or a document is the name of a metric, or of a series of a histogram.
func exists(name string) bool {
	return slices.ContainsFunc(Catalogue(), func(m Metric) bool {
		if m.Kind == histogram {
			for _, suffix := range []string{"_bucket", "_sum", "_count"} {
				if name == m.Name+suffix {
					return true
				}
			}
		}
		return name == m.Name
	})
}

var metricName = regexp.MustCompile(`\btidewire_[a-z0-9_]+`)

// elsewhere are metrics that a node does not serve: `tidewire backup create --metrics-file` writes them.
const elsewhere = "tidewire_backup_"

// Alert rules, dashboards and guides name metrics that exist.
func TestNames(t *testing.T) {
	rules, err := monitoring.Alerts(monitoring.Options{})
	if err != nil {
		t.Fatal(err)
	}
	files, err := monitoring.Dashboards(monitoring.Options{})
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, monitoring.File{Name: "alerts.yaml", Text: rules})
	for _, page := range []string{"guides/monitoring.md", "guides/when-something-is-wrong.md", "runbooks.md",
		"reference/findings.md", "reference/memory.md", "reference/storage.md"} {
		b, err := os.ReadFile("../../../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, monitoring.File{Name: page, Text: string(b)})
	}
	for _, f := range files {
		names := metricName.FindAllString(f.Text, -1)
		if len(names) == 0 && f.Name != "runbooks.md" {
			t.Errorf("%s names no metric", f.Name)
		}
		for _, name := range names {
			if !exists(name) && !strings.HasPrefix(name, elsewhere) {
				t.Errorf("%s names %s, which does not exist", f.Name, name)
			}
		}
	}
}

// The alert rules parse, and each says what to do.
func TestAlerts(t *testing.T) {
	b, err := monitoring.Alerts(monitoring.Options{Job: "a: \"b\" # c"})
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Record, Expr, For string
				Labels, Annotations      map[string]string
			}
		}
	}
	if err := yaml.Load([]byte(b), &file, yaml.WithKnownFields()); err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			if r.Record != "" {
				continue // other rules use its result
			}
			if r.Alert == "" || seen[r.Alert] || r.Annotations["summary"] == "" || r.Annotations["description"] == "" || r.Labels["severity"] == "" {
				t.Errorf("rule %q lacks a part, or is there twice", r.Alert)
			}
			seen[r.Alert] = true
		}
	}
	if len(seen) < 10 {
		t.Errorf("%d rules", len(seen))
	}
}
