//go:build !race

package diagnose_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
)

var update = flag.Bool("update", false, "write the texts of the findings into the scripts; the kinds after => stay")

// TestScripts runs the scripts in testdata. An empty line parts them. Each has a title, changes to a healthy cluster (diagnosetest.Planted), and
// questions with the answers that they must get:
//
//	? why [KIND NAME] => the kinds of the findings
//	? state => the first line of why
//	? can-stop NODE [few] => yes, no or never
//	? wait => the kinds for whose end cluster status --wait waits
//	? condition NODE => what the autopilot learns of the node
//	? at-risk => how many partitions stop if one more replica fails
//
// After why, and after any can-stop but a plain yes, follow the texts of the findings, indented.
func TestScripts(t *testing.T) {
	reference, err := os.ReadFile("../../docs/reference/findings.md")
	if err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("there are no scripts")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var all []string
		for script := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
			got := run(t, script, string(reference))
			if all = append(all, got); got != script && !*update {
				t.Errorf("%s: the texts differ; -update writes them\n%s\nwant\n%s", file, got, script)
			}
		}
		if *update {
			if err := os.WriteFile(file, []byte(strings.Join(all, "\n\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// run returns a script with the texts of the findings. A finding must have a remedy, and the reference must list its kind.
func run(t *testing.T, script, reference string) string {
	t.Helper()
	lines := slices.DeleteFunc(strings.Split(script, "\n"), func(line string) bool { return strings.HasPrefix(line, "    ") })
	out := lines[:1:1]
	var changes []string
	for _, line := range lines[1:] {
		out = append(out, line)
		question, want, asks := strings.Cut(line, " =>")
		if !asks {
			changes = append(changes, line)
			continue
		}
		got, found := ask(diagnosetest.Planted(changes...), strings.Fields(question)[1:])
		if got != strings.TrimSpace(want) {
			t.Errorf("%s\n%s => %s, want%s", lines[0], question, got, want)
		}
		for _, f := range found {
			if !strings.Contains(reference, "`"+f.Kind+"`") || len(f.Do) == 0 {
				t.Errorf("%s: the reference lacks the kind %s, or it has no remedy", lines[0], f.Kind)
			}
			if len(f.Do) > 0 && destroys(&f, f.Do[0].Command) {
				t.Errorf("%s: the first advice of %s destroys something: %s", lines[0], f.Kind, f.Do[0].Command)
			}
			if withoutZone.MatchString(f.Text()) {
				t.Errorf("%s: a time lacks its zone: %s", lines[0], f.Text())
			}
			out = append(out, fmt.Sprintf("    %s, %s: %s", f.Level, f.About, f.What))
			if f.Why != "" {
				out = append(out, "      why: "+f.Why)
			}
			for _, do := range f.Do {
				if out = append(out, "      do:  "+do.Text); do.Command != "" {
					out = append(out, "           $ "+do.Command)
				}
			}
		}
	}
	return strings.Join(out, "\n")
}

// withoutZone matches a time of day that neither UTC nor Z follows.
var withoutZone = regexp.MustCompile(`[ T]\d\d:\d\d(:\d\d)?([^ :Z]| [^U]|$)`)

var destructive = regexp.MustCompile(`^tidewire \w+ (rm|remove|purge|seek|reject|recover|revoke) `)

// destroys reports whether a command deletes or skips something. A finding about a consumer only raises limits.
func destroys(f *diagnose.Finding, command string) bool {
	return destructive.MatchString(command) || strings.Contains(command, " --max-") && !strings.HasPrefix(f.Kind, "consumer-")
}

func ask(s *diagnose.Snapshot, words []string) (answer string, shown diagnose.Findings) {
	switch words[0] {
	case "wait":
		return kinds(s.Why(diagnose.Target{}).Findings.Unsettling()), nil
	case "state":
		return s.Why(diagnose.Target{}).State, nil
	case "at-risk":
		return strconv.Itoa(s.AtRisk()), nil
	case "condition":
		id, _ := strconv.ParseUint(words[1], 10, 64)
		return describe(s.Condition(s.Node(id))), nil
	case "can-stop":
		id, _ := strconv.ParseUint(words[1], 10, 64)
		v := s.CanStop(s.Node(id), len(words) > 2)
		shown = slices.DeleteFunc(v.Findings, func(f diagnose.Finding) bool { return !v.OK && f.Kind != "node-needed" && f.Kind != "few-replicas" })
		return map[[2]bool]string{{true, false}: "yes", {false, false}: "no", {false, true}: "never"}[[2]bool{v.OK, v.Lasting}], shown
	}
	var target diagnose.Target
	if len(words) > 1 {
		target = diagnose.Target{Kind: words[1], Name: words[2]}
	}
	shown = diagnose.ReportOf(s.Why(target).Proto()).Findings
	return kinds(shown), shown
}

func kinds(found diagnose.Findings) string {
	var all []string
	for _, f := range found {
		all = append(all, f.Kind)
	}
	return strings.Join(all, " ")
}

func describe(c diagnose.Condition) string {
	var all []string
	for word, is := range map[string]bool{"down": c.Down, "hangs": c.Hangs, "slow": c.Slow, "full": c.Full, "unclear": c.Unclear} {
		if is {
			all = append(all, word)
		}
	}
	slices.Sort(all)
	said := cmp.Or(strings.Join(all, ", "), "well")
	if c.FullAfter > 0 {
		said += ", full after " + c.FullAfter.String()
	}
	return said
}
