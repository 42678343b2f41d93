package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// The levels of a finding.
const (
	LevelProblem = "problem" // something does not work
	levelWarning = "warning" // something works badly, or will stop working
	levelNote    = "note"    // something may explain what the user sees, and may be intended
)

var levels = []string{LevelProblem, levelWarning, levelNote}

// Finding is one problem, warning or note that an examination of the cluster has found.
type Finding struct {
	Level string   `json:"level" doc:"problem: something does not work; warning: it works badly, or will stop working; note: it may be intended"`
	Kind  string   `json:"kind" doc:"what was found, such as consumer-stuck; the guide 'When something is wrong' lists all kinds"`
	About string   `json:"about" doc:"cluster, or a kind and a name, such as 'node 2' or 'stream orders'"`
	What  string   `json:"what" doc:"what was found, in a sentence"`
	Why   string   `json:"why,omitempty" doc:"the cause and the consequences, as far as they are known"`
	Do    []Remedy `json:"do" doc:"what helps; often these are alternatives"`

	Streams []string `json:"streams,omitempty" doc:"the streams that a finding about the cluster concerns"`
	Nodes   []uint64 `json:"nodes,omitempty" doc:"the nodes, if the finding stands for one cause on several nodes"`

	gracePeriod time.Duration // the finding counts only when it has lasted this long, because a burst can cause it
	variant     string        // a change of this value restarts the grace period
	refusal     *Cause        // the refusal that the finding names as its cause, or nil
	sharedID    bool          // the finding says that members fence each other
	early       bool          // during the grace period, the finding is a note instead of being left out
	unsettles   bool          // cluster status --wait waits until the finding ends
	fullAfter   time.Duration // for a filling disk: the time until it is full
	common      common        // see Findings.merged
}

// Findings are the results of an examination.
type Findings []Finding

// add adds a finding, and returns it so that the caller can complete it before the next add.
func (all *Findings) add(level, kind, about, format string, args ...any) *Finding {
	*all = append(*all, Finding{
		Level: level,
		Kind:  kind,
		About: about,
		What:  prose.Printable(fmt.Sprintf(format, args...)),
		Do:    []Remedy{},
	})
	return &(*all)[len(*all)-1]
}

// Note returns an empty finding of the lowest level.
func Note(kind, about string) Finding {
	return Finding{Level: levelNote, Kind: kind, About: about, Do: []Remedy{}}
}

// because adds sentences to the explanation.
func (f *Finding) because(format string, args ...any) *Finding {
	f.Why = strings.TrimSpace(f.Why + " " + prose.Printable(fmt.Sprintf(format, args...)))
	return f
}

// do adds a remedy; see Advice.
func (f *Finding) do(text string, args ...any) *Finding {
	f.Do = append(f.Do, Advice(text, args...))
	return f
}

// unsettling marks a finding that means that the cluster has not settled: `cluster status --wait` waits until it ends.
func (f *Finding) unsettling() *Finding {
	f.unsettles = true
	return f
}

// Text is the whole finding in one paragraph.
func (f *Finding) Text() string {
	parts := []string{f.What, f.Why}
	for _, do := range f.Do {
		parts = append(parts, do.Text)
		if do.Command != "" {
			parts = append(parts, "`"+do.Command+"`.")
		}
	}
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
}

// sorted returns the findings, the most serious first. Within a level, the findings about the target come first, and
// findings of one kind stay together.
func (all Findings) sorted(target string) Findings {
	place := make(map[string]int) // of the first finding of each kind
	for i, f := range slices.Backward(all) {
		place[f.Kind] = i
	}
	rank := func(f *Finding) []int {
		other := 1
		if f.About == target {
			other = 0
		}
		return []int{slices.Index(levels, f.Level), other, place[f.Kind]}
	}
	out := append(Findings{}, all...)
	slices.SortStableFunc(out, func(a, b Finding) int { return slices.Compare(rank(&a), rank(&b)) })
	return out
}

// Serious returns the findings that are more than notes.
func (all Findings) Serious() Findings {
	return slices.DeleteFunc(slices.Clone(all), func(f Finding) bool { return f.Level == levelNote })
}

// WithFewNotes returns the findings in their order, with at most maxNotes notes. It prefers the first note of each kind.
func (all Findings) WithFewNotes(maxNotes int) Findings {
	var firsts, others []int
	seen := make(map[string]bool)
	for i, f := range all {
		switch {
		case f.Level != levelNote:
		case seen[f.Kind]:
			others = append(others, i)
		default:
			seen[f.Kind] = true
			firsts = append(firsts, i)
		}
	}
	notes := slices.Concat(firsts, others)
	kept := notes[:min(len(notes), maxNotes)]
	var few Findings
	for i, f := range all {
		if f.Level != levelNote || slices.Contains(kept, i) {
			few = append(few, f)
		}
	}
	return few
}

// Unsettling returns the findings about nodes and replicas that keep `cluster status --wait` waiting.
func (all Findings) Unsettling() Findings {
	return slices.DeleteFunc(all.Serious().byNode(), func(f Finding) bool { return !f.unsettles })
}

// Summary counts the problems and warnings.
func (all Findings) Summary() string {
	var parts []string
	for _, level := range []string{LevelProblem, levelWarning} {
		if of := slices.DeleteFunc(slices.Clone(all), func(f Finding) bool { return f.Level != level }); len(of) > 0 {
			parts = append(parts, prose.Plural(len(of), level))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing is wrong")
}

// Report is the answer of why, as --json prints it.
type Report struct {
	About    string   `json:"about" doc:"what was examined: cluster, or a kind and a name"`
	OK       bool     `json:"ok" doc:"there is no problem and no warning"`
	State    string   `json:"state" doc:"what it does now, in a line"`
	Findings Findings `json:"findings" doc:"what was found, the most serious first"`
	Checked  []string `json:"checked" doc:"what the command has looked at"`
}
