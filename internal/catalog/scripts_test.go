package catalog

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var updateScripts = flag.Bool("update", false, "write the sentences of the steps into the scripts; the answers after => stay")

// TestScripts runs the scripts in testdata. An empty line parts them. Each has a title, changes (see script.change), and questions with the answers
// that they must get:
//
//	? decide => status, kind and node of each step
//	? act => the same; the catalog then applies the steps that are due
//	? plan => the moves of PlanWith, which the catalog then applies, and "balanced"
//	? too-full => the nodes of TooFull
//	? create PARTITIONS REPLICAS => the nodes of each partition of a new stream
//	? votes => the nodes that shall vote in the catalog
//
// After decide and act follow the sentences and the shifts of the steps, indented.
func TestScripts(t *testing.T) {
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
		for want := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
			got := runScript(t, want)
			if all = append(all, got); got != want && !*updateScripts {
				t.Errorf("%s: the texts differ; -update writes them\n%s\nwant\n%s", file, got, want)
			}
		}
		if *updateScripts {
			if err := os.WriteFile(file, []byte(strings.Join(all, "\n\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// runScript returns a script with the sentences of the steps.
func runScript(t *testing.T, text string) string {
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return strings.HasPrefix(line, "    ") })
	s, out := newScript(t), lines[:1:1]
	for _, line := range lines[1:] {
		out = append(out, line)
		question, want, asks := strings.Cut(line, " =>")
		if !asks {
			s.change(line)
			continue
		}
		got, details := s.ask(strings.Fields(question)[1:])
		if out = append(out, details...); strings.Join(got, "; ") != strings.TrimSpace(want) {
			t.Errorf("%s\n%s => %s, want%s", lines[0], question, strings.Join(got, "; "), want)
		}
	}
	return strings.Join(out, "\n")
}

// ask answers a question of a script.
func (s *script) ask(words []string) (answer, details []string) {
	o := s.observe()
	switch words[0] {
	case "decide", "act":
		steps := Decide(s.State, o, s.now)
		if again := Decide(s.State, o, s.now); !reflect.DeepEqual(again, steps) {
			s.Errorf("two decisions for one state:\n%v\n%v", steps, again)
		}
		for _, step := range steps {
			answer, details = append(answer, fmt.Sprint(step.Status, " ", step.Kind, " ", step.Node)), append(details, "    "+step.Reason+" "+step.Change)
			for _, sh := range step.Shifts {
				details = append(details, fmt.Sprintf("      group %d: %s to %s", sh.Group, idList(sh.From), idList(sh.To)))
			}
			if words[0] == "act" && step.Status == StatusDue {
				s.must(command{Op: opAct, Action: &step.Action})
			}
		}
	case "plan":
		moves, _, balanced := s.PlanWith(o, s.now, MovesAtOnce, s.down()...)
		s.must(command{Op: opMoveReplicas, Moves: moves})
		for _, m := range moves {
			answer = append(answer, fmt.Sprintf("%d to %s", m.Group, idList(slices.Sorted(slices.Values(m.Target)))))
		}
		if balanced {
			answer = append(answer, "balanced")
		}
	case "too-full":
		answer = []string{idList(s.TooFull(o, s.now))}
	case "create":
		cmd := s.creation(s.number(words[1]), s.number(words[2]))
		s.addPlacementHints(&cmd, s.down(), s.TooFull(o, s.now))
		for _, p := range s.must(cmd).stream.Partitions {
			answer = append(answer, idList(slices.Sorted(slices.Values(p.Nodes))))
		}
	case "votes":
		voters, _ := s.servers(s.raftMembers(), s.now)
		s.voters = nil
		for _, server := range voters {
			s.voters = append(s.voters, s.number(strings.TrimSuffix(string(server), ".1")))
		}
		answer = []string{idList(slices.Sorted(slices.Values(s.voters)))}
	default:
		s.Fatalf("unknown question %v", words)
	}
	return answer, details
}

func idList(ids []uint64) string { return strings.ReplaceAll(nodeNumbers(ids), " ", "") }

func (s *script) number(word string) uint64 {
	n, err := strconv.ParseUint(word, 10, 64)
	if err != nil {
		s.Fatal(err)
	}
	return n
}

func (s *script) numbers(word string) (all []uint64) {
	for one := range strings.SplitSeq(word, ",") {
		all = append(all, s.number(one))
	}
	return all
}

func (s *script) duration(word string) time.Duration {
	d, err := time.ParseDuration(word)
	if err != nil {
		s.Fatal(err)
	}
	return d
}

// bytes reads a number of GiB.
func (s *script) bytes(word string) int64 {
	gib, err := strconv.ParseFloat(word, 64)
	if err != nil {
		s.Fatal(err)
	}
	return int64(gib * (1 << 30))
}
