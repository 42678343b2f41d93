//go:build !race

package monitoring

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	alertName  = regexp.MustCompile(`(?m)^      - alert: (\w+)$`)
	runbookURL = regexp.MustCompile(`(?m)^          runbook_url: (\S+)$`)
)

// Each alert has a link to its own chapter of docs/runbooks.md. deploy/packages/check.sh checks that it is installed.
func TestRunbooks(t *testing.T) {
	page, err := os.ReadFile("../../docs/runbooks.md")
	if err != nil {
		t.Fatal(err)
	}
	chapters := strings.Split(string(page), "\n## ")[1:]
	names, links := alertName.FindAllStringSubmatch(alerts, -1), runbookURL.FindAllStringSubmatch(alerts, -1)
	if len(names) != len(links) || len(names) != len(chapters) || len(names) == 0 {
		t.Fatalf("%d alerts, %d links, %d chapters", len(names), len(links), len(chapters))
	}
	for i, name := range names {
		if want := Runbooks + "#" + strings.ToLower(name[1]); links[i][1] != want {
			t.Errorf("%s links to %s, not %s", name[1], links[i][1], want)
		}
		title, text, _ := strings.Cut(chapters[i], "\n")
		if title != name[1] {
			t.Errorf("the chapter of %s is about %s: the chapters have the order of the alerts", name[1], title)
		}
		for _, part := range []string{"- **Meaning:**", "- **Users notice:**", "- **Look at:**", "- **Do:**"} {
			if strings.Count(text, part) != 1 {
				t.Errorf("the chapter %s lacks %s", title, part)
			}
		}
	}
}

// The rule for all other findings leaves out exactly the kinds that have an alert. Otherwise a finding would raise two alerts, or none.
func TestEveryKindHasAnAlert(t *testing.T) {
	kinds := func(matcher string) (all []string) {
		for _, found := range regexp.MustCompile(matcher+`"([^"]+)"`).FindAllStringSubmatch(alerts, -1) {
			all = append(all, strings.Split(found[1], "|")...)
		}
		slices.Sort(all)
		return slices.Compact(all)
	}
	named, leftOut := kinds(`kind=~?`), kinds(`kind!~`)
	if len(named) == 0 || !slices.Equal(named, leftOut) {
		t.Errorf("these kinds have alerts:\n%v\nbut the rule for the others leaves out:\n%v", named, leftOut)
	}
	reference, err := os.ReadFile("../../docs/reference/findings.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range named {
		if !strings.Contains(string(reference), "`"+kind+"`") {
			t.Errorf("an alert waits for the kind %s, which the reference does not list", kind)
		}
	}
}

func TestAlertOptions(t *testing.T) {
	plain, err := Alerts(Options{})
	if err != nil || plain != alerts {
		t.Errorf("without options, the rules differ from alerts.yaml: %v", err)
	}
	got, err := Alerts(Options{Job: `a "b".*\d`, ClusterLabel: "namespace", Runbooks: "http://wiki/tidewire"})
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		`up{job=~"a \"b\".*\\d"}`: true, "by (namespace, about)": true, "on (namespace, instance)": true, "$labels.namespace": true, "http://wiki/tidewire#tidewiredown": true,
		"(job": false, "$labels.job": false, "github.com": false, DefaultJob: false,
	} {
		if strings.Contains(got, text) != want {
			t.Errorf("%s: found %v", text, !want)
		}
	}
	for _, bad := range []Options{{Job: "("}, {Job: "a\nb"}, {ClusterLabel: "a-b"}, {ClusterLabel: `x="`}, {Runbooks: "a b"}, {Runbooks: "a#b"}} {
		if _, err := Alerts(bad); err == nil {
			t.Errorf("%+v is accepted", bad)
		}
		if _, err := Dashboards(bad); err == nil {
			t.Errorf("%+v is accepted", bad)
		}
	}
}

// Every panel says what it shows, and every query selects the cluster.
func TestDashboards(t *testing.T) {
	files, err := Dashboards(Options{ClusterLabel: "namespace"})
	if err != nil || len(files) != 3 {
		t.Fatalf("%d dashboards, %v", len(files), err)
	}
	for _, f := range files {
		var d struct {
			Panels []struct {
				Type, Title, Description string
				GridPos                  struct{ X, Y, W, H int }
				Targets                  []struct{ Expr string }
			}
		}
		if err := json.Unmarshal([]byte(f.Text), &d); err != nil {
			t.Fatal(err)
		}
		taken := make(map[[2]int]string)
		for _, p := range d.Panels {
			if p.Type != "row" && (len(p.Description) < 15 || len(p.Targets) == 0) {
				t.Errorf("%s: %s lacks a text or a query", f.Name, p.Title)
			}
			for _, q := range p.Targets {
				if metrics := strings.Count(q.Expr, "tidewire_"); strings.Count(q.Expr, `{namespace="$cluster"`) < max(metrics, 1) {
					t.Errorf("%s: %s shows other clusters too: %s", f.Name, p.Title, q.Expr)
				}
			}
			for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
				for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
					if other := taken[[2]int{x, y}]; other != "" || x >= columns {
						t.Fatalf("%s: %s overlaps %s", f.Name, p.Title, other)
					}
					taken[[2]int{x, y}] = p.Title
				}
			}
		}
	}
}
