package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"

	"github.com/tidewire/tidewire/internal/prose"
)

// The levels of a finding.
const (
	levelProblem = "problem" // something does not work
	levelWarning = "warning" // something works badly, or will stop working
	levelNote    = "note"    // something may explain what the user sees, and may be intended
)

var levels = []string{levelProblem, levelWarning, levelNote}

// finding is one thing that why has noticed.
type finding struct {
	Level string   `json:"level" doc:"problem: something does not work; warning: it works badly, or will stop working; note: it may be intended"`
	Kind  string   `json:"kind" doc:"what was found, such as consumer-stuck; the guide 'When something is wrong' lists all kinds"`
	About string   `json:"about" doc:"cluster, or a kind and a name, such as 'node 2' or 'stream orders'"`
	What  string   `json:"what" doc:"what was found, in a sentence"`
	Why   string   `json:"why,omitempty" doc:"the cause and the consequences, as far as they are known"`
	Do    []remedy `json:"do" doc:"what helps; often these are alternatives"`
}

type remedy struct {
	Text    string `json:"text" doc:"what to do"`
	Command string `json:"command,omitempty" doc:"a command that does it; words in capitals stand for values that you choose"`
}

// findings are the results of an examination.
type findings []finding

// add adds a finding, and returns it so that the caller can complete it before the next add.
func (all *findings) add(level, kind, about, format string, args ...any) *finding {
	*all = append(*all, finding{Level: level, Kind: kind, About: about, What: prose.Printable(fmt.Sprintf(format, args...)), Do: []remedy{}})
	return &(*all)[len(*all)-1]
}

// because adds sentences to the explanation.
func (f *finding) because(format string, args ...any) *finding {
	f.Why = strings.TrimSpace(f.Why + " " + prose.Printable(fmt.Sprintf(format, args...)))
	return f
}

// do adds a remedy. args are those of a tidewire command, if there is one for it.
func (f *finding) do(text string, args ...any) *finding {
	r := remedy{Text: prose.Printable(text)}
	if len(args) > 0 {
		r.Command = "tidewire"
		for _, arg := range args {
			r.Command += " " + prose.QuoteArg(prose.Printable(fmt.Sprint(arg)))
		}
	}
	f.Do = append(f.Do, r)
	return f
}

// sorted returns the findings, the most serious first. Within a level, those about first come first, and those of a kind stay together.
func (all findings) sorted(first string) findings {
	place := make(map[string]int) // of the first finding of each kind
	for i, f := range slices.Backward(all) {
		place[f.Kind] = i
	}
	rank := func(f *finding) []int {
		other := 1
		if f.About == first {
			other = 0
		}
		return []int{slices.Index(levels, f.Level), other, place[f.Kind]}
	}
	out := append(findings{}, all...)
	slices.SortStableFunc(out, func(a, b finding) int { return slices.Compare(rank(&a), rank(&b)) })
	return out
}

// serious returns the findings that are more than notes.
func (all findings) serious() findings {
	return slices.DeleteFunc(slices.Clone(all), func(f finding) bool { return f.Level == levelNote })
}

// summary counts the problems and warnings.
func (all findings) summary() string {
	var parts []string
	for _, level := range []string{levelProblem, levelWarning} {
		n := 0
		for i := range all {
			if all[i].Level == level {
				n++
			}
		}
		if n > 0 {
			parts = append(parts, prose.Plural(n, level))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing is wrong")
}

// report is the answer of why, as --json prints it.
type report struct {
	About    string   `json:"about" doc:"what was examined: cluster, or a kind and a name"`
	OK       bool     `json:"ok" doc:"there is no problem and no warning"`
	State    string   `json:"state" doc:"what it does at present, in a line"`
	Findings findings `json:"findings" doc:"what was found, the most serious first"`
	Checked  []string `json:"checked" doc:"what the command has looked at"`
}

// mostOfKind is how many findings of one kind the text has, unless it is wide.
const mostOfKind = 5

// showReport prints a report as text. With all, it leaves out no findings.
func (a *app) showReport(r *report, all bool) {
	fmt.Fprintf(a.out, "%s: %s\n", prose.Printable(r.About), r.Findings.summary())
	a.paragraph("", r.State)
	shown, more := make(map[string]int), 0
	for i := range r.Findings {
		f := &r.Findings[i]
		if shown[f.Kind]++; shown[f.Kind] > mostOfKind && !all {
			more++
			continue
		}
		fmt.Fprintln(a.out)
		a.paragraph(f.Level+":", f.What)
		a.paragraph("  why:", f.Why)
		if i > 0 && len(f.Do) > 0 && r.Findings[i-1].Kind == f.Kind && slices.Equal(r.Findings[i-1].Do, f.Do) {
			a.paragraph("  do:", "The same as above.")
			continue
		}
		for _, do := range f.Do {
			a.paragraph("  do:", do.Text)
			if do.Command != "" { // on one line, so that it can be copied
				fmt.Fprintf(a.out, "%*s%s\n", labelWidth+2, "", do.Command)
			}
		}
	}
	if more > 0 {
		fmt.Fprintf(a.out, "\nand %s of the same kinds; tidewire why -o wide shows all\n", prose.Numbered(more, "more finding", "more findings"))
	}
	if len(r.Findings.serious()) == 0 || all {
		fmt.Fprintln(a.out)
		label := "checked:"
		for _, check := range r.Checked {
			a.paragraph(label, check)
			label = " "
		}
	}
}

// labelWidth is the column in which the text after a label begins.
const labelWidth = len("problem: ")

// paragraph prints text after a label, if there is one. On a terminal it breaks lines between words.
func (a *app) paragraph(label, text string) {
	if text == "" {
		return
	}
	margin := ""
	if label != "" {
		margin = strings.Repeat(" ", labelWidth)
	}
	line := label + margin[len(label):]
	if label == levelProblem+":" {
		line = a.bad(line)
	}
	used := len(margin)
	for i, word := range strings.Fields(text) {
		width := runewidth.StringWidth(word)
		switch {
		case i == 0:
		case a.width > 0 && used+1+width > a.width:
			line, used = line+"\n"+margin, len(margin)
		default:
			line, used = line+" ", used+1
		}
		line, used = line+word, used+width
	}
	fmt.Fprintln(a.out, line)
}
