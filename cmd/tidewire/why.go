package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/mattn/go-runewidth"
	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const whyLong = `Explain why nothing arrives, why there is no leader, why something is slow, or why disk space
is not freed. Each finding comes with what helps. If nothing is wrong, the command says what
it has checked. It changes nothing.

NAME is a stream, a consumer, the number or address of a node, or a subject or filter. If the
name is ambiguous, give its KIND first: stream, consumer, node or subject. Without a name, the
command looks at the whole cluster.

Any node that runs can answer, also if the others are down. The exit code is 0 whatever the
command finds; a script can read the field ok.`

const whyExample = `  tidewire why                     # the whole cluster
  tidewire why orders              # a stream, its consumers and its nodes
  tidewire why consumer billing
  tidewire why node 2
  tidewire why orders.eu.new       # which stream takes this subject, and who reads it
  tidewire why -o json | jq -e .ok`

func (a *app) whyCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use: "why [[KIND] NAME]", Short: "Explain what is wrong, and what helps", Long: whyLong, Example: whyExample, Args: cobra.MaximumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			request := new(adminv1.ExamineRequest)
			if len(args) > 0 {
				if request.Target = args[len(args)-1]; request.Target == "" || !utf8.ValidString(request.Target) {
					return usage(c, fmt.Errorf("%q is no name", request.Target))
				}
			}
			if len(args) == 2 {
				if request.Kind = args[0]; !slices.Contains(diagnose.TargetKinds, request.Kind) {
					return usage(c, fmt.Errorf("the kind %q is none of %s", request.Kind, strings.Join(diagnose.TargetKinds, ", ")))
				}
			}
			got, _, err := judged(c.Context(), cn, examining(request))
			if err != nil {
				return err
			}
			r := diagnose.ReportOf(got.Report)
			r.Findings.AddFlags(connectionFlags(c))
			return v.print(r, func() { a.showReport(r, v.wide()) })
		},
	}
	cn = a.connection(c)
	c.ValidArgsFunction = cn.completeTargets
	v = a.view(c, diagnose.Report{})
	return c
}

// connectionFlags returns the flags with which the user has chosen the cluster, each with its value.
func connectionFlags(c *cobra.Command) (flags [][2]string) {
	for _, name := range []string{"server", "context", "certs", "token-file"} {
		if f := c.Flags().Lookup(name); f.Changed {
			flags = append(flags, [2]string{"--" + name, prose.QuoteArg(f.Value.String())})
		}
	}
	return flags
}

// mostOfKind is how many findings of one kind the text has, unless it is wide.
const mostOfKind = 5

// showReport prints a report as text. With all, it leaves out no findings.
func (a *app) showReport(r *diagnose.Report, all bool) {
	fmt.Fprintf(a.out, "%s: %s\n", r.About, r.Findings.Summary())
	a.paragraph("", r.State)
	a.showFindings(r.Findings, all)
	if len(r.Findings.Serious()) == 0 || all {
		fmt.Fprintln(a.out)
		label := "checked:"
		for _, check := range r.Checked {
			a.paragraph(label, check)
			label = " "
		}
	}
}

// showFindings prints findings, each after an empty line.
func (a *app) showFindings(found diagnose.Findings, all bool) {
	shown, more := make(map[string]int), 0
	for i := range found {
		f := &found[i]
		if shown[f.Kind]++; shown[f.Kind] > mostOfKind && !all {
			more++
			continue
		}
		fmt.Fprintln(a.out)
		a.paragraph(f.Level+":", f.What)
		a.paragraph("  why:", f.Why)
		if i > 0 && len(f.Do) > 0 && found[i-1].Kind == f.Kind && slices.Equal(found[i-1].Do, f.Do) {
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
	if label == diagnose.LevelProblem+":" {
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

// completeTargets completes the arguments of why.
func (cn *connection) completeTargets(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
	if len(args) > 1 || cn.checkFlags() != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if len(args) == 0 {
		out = slices.Clone(diagnose.TargetKinds)
	}
	ctx, cancel := context.WithTimeout(c.Context(), 3*completePatience) // the cluster waits two seconds for a node that hangs
	defer cancel()
	s, err := sightingOf(judgedAt(ctx, cn, hostPorts(cn.address()), examiningAll))
	if err != nil { // an error is no completion
		return out, cobra.ShellCompDirectiveNoFileComp
	}
	for _, t := range s.Targets() {
		if len(args) == 0 || args[0] == t.Kind {
			out = append(out, cobra.CompletionWithDesc(t.Name, t.Kind))
		}
	}
	if len(args) == 1 && args[0] == diagnose.KindSubject {
		for _, st := range s.Streams {
			out = append(out, st.Subjects...)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
