package examine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const whyLong = `Explain why nothing arrives, why there is no leader, why something is slow, or why disk space
is not freed. Each finding comes with advice. If nothing is wrong, the command says what
it has checked. It changes nothing. It shows at most three notes; -o wide and --json show all.

NAME is a stream, a consumer, the number or address of a node, or a subject or filter. If the
name is ambiguous, give its KIND first: stream, consumer, node or subject. Without a name, the
command looks at the entire cluster.

Any running node can answer, even if the others are down. The exit code is 0 whatever the
command finds; a script can read the field ok.`

const whyExample = `  tidewire why                     # the entire cluster
  tidewire why orders              # a stream, its consumers and its nodes
  tidewire why consumer billing
  tidewire why node 2
  tidewire why orders.eu.new       # the stream that captures this subject, and its consumers
  tidewire why -o json | jq -e .ok`

// WhyCommand returns `tidewire why`.
func WhyCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "why [[KIND] NAME]",
		Short:   "Explain what is wrong, and how to fix it",
		Long:    whyLong,
		Example: whyExample,
		Args:    cobra.MaximumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			request := new(adminv1.ExamineRequest)
			if len(args) > 0 {
				request.Target = args[len(args)-1]
				if request.Target == "" || !utf8.ValidString(request.Target) {
					return cli.Usage(c, fmt.Errorf("%q is not a name", request.Target))
				}
			}
			if len(args) == 2 {
				request.Kind = args[0]
				if !slices.Contains(diagnose.TargetKinds, request.Kind) {
					return cli.Usage(c, fmt.Errorf("the kind %q is none of %s",
						request.Kind, strings.Join(diagnose.TargetKinds, ", ")))
				}
			}
			got, _, err := cli.Diagnose(c.Context(), cn, cli.Examining(request))
			if err != nil {
				return err
			}
			r := diagnose.ReportOf(got.Report)
			r.Findings.AddFlags(cli.ConnectionFlags(c))
			return v.Print(r, func() { a.ShowReport(r, v.Wide()) })
		},
	}
	cn = a.Connection(c)
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		return completeTargets(cn, c, args)
	}
	v = a.View(c, diagnose.Report{})
	return c
}

// completeTargets completes the arguments of why.
func completeTargets(cn *cli.Connection, c *cobra.Command, args []string) (out []string, _ cobra.ShellCompDirective) {
	if len(args) > 1 || cn.CheckFlags() != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if len(args) == 0 {
		out = slices.Clone(diagnose.TargetKinds)
	}
	// The cluster waits two seconds for a node that hangs.
	ctx, cancel := context.WithTimeout(c.Context(), 3*cli.CompletePatience)
	defer cancel()
	s, err := clusterViewOf(cli.DiagnoseAt(ctx, cn, cli.HostPorts(cn.Address()), examiningAll))
	if err != nil { // after an error, only the kinds can be suggested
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
