package consumers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// redriveJSON is the result of consumer redrive, as --json prints it.
type redriveJSON struct {
	Published uint64            `json:"published" doc:"dead letters that were published again"`
	Letters   []deadLettersJSON `json:"letters" doc:"the dead letters that there were before, by reason and subject"`
}

type deadLettersJSON struct {
	Reason  string `json:"reason" doc:"what the last worker said"`
	Subject string `json:"subject" doc:"the subject of the records, under which they are published again"`
	Count   uint64 `json:"count" doc:"number of dead letters"`
}

// redriveStep is how many dead letters one request publishes, so that each request ends within the timeout.
const redriveStep = 200

func consumerRedriveCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var reason, subject string
	var most uint64
	var dryRun bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "redrive NAME",
		Short: "Publish the dead letters of a queue again",
		Long: `Publish the dead letters of a queue again, each under the subject that it had before. The
command first shows how many there are and why, and asks.

Each letter is published once, also if several people do this, or if the command is stopped
and started again. The queue NAME.redrive remembers them.`,
		Example: "  tidewire consumer redrive workers --dry-run\n  tidewire consumer redrive workers --reason timeout --count 100",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if subject != "" {
				if err := wire.ValidFilter(subject); err != nil {
					return cli.Usage(c, err)
				}
				a.WarnOfComma(subject, cli.UseWildcard)
			}
			if c.Flags().Changed("count") && most == 0 {
				return cli.Usage(c, errors.New("--count 0 would publish nothing"))
			}
			failed := "the dead letters of " + args[0] + " were not published"
			ask := func(r *adminv1.RedriveConsumerRequest) (got *adminv1.RedriveConsumerResponse, err error) {
				r.Consumer = args[0]
				r.Reason = reason
				r.Subject = subject
				err = cn.Consumers(c.Context(), failed,
					func(ctx context.Context, s adminv1.ConsumerServiceClient) (err error) {
						got, err = s.RedriveConsumer(ctx, r)
						return err
					})
				return got, err
			}
			found, err := ask(&adminv1.RedriveConsumerRequest{ValidateOnly: true})
			if err != nil {
				return err
			}
			out := redriveJSON{Letters: []deadLettersJSON{}}
			all := uint64(0)
			for _, l := range found.Letters {
				out.Letters = append(out.Letters, deadLettersJSON{Reason: l.Reason, Subject: l.Subject, Count: l.Count})
				all += l.Count
			}
			wanted := all
			if most > 0 {
				wanted = min(wanted, most)
			}
			if dryRun || wanted == 0 {
				return v.Print(out, func() {
					if wanted == 0 {
						fmt.Fprintln(a.Out, "there are no dead letters to publish again")
						return
					}
					fmt.Fprintf(a.Out, "%s%s would be published again\n",
						lettersText(out.Letters), prose.Plural(wanted, "dead letter"))
				})
			}
			fmt.Fprint(a.Err, lettersText(out.Letters))
			question := fmt.Sprintf("Publish %s of %s again?", prose.Plural(wanted, "dead letter"), args[0])
			if err := cn.ConfirmChange(c, "consumer", args[0], question, yes); err != nil {
				return err
			}
			for out.Published < wanted {
				got, err := ask(&adminv1.RedriveConsumerRequest{Count: uint32(min(wanted-out.Published, redriveStep))})
				if err != nil && out.Published > 0 {
					fmt.Fprintf(a.Err, "%s published again before this error; the others are still there\n",
						prose.Numbered(out.Published, "dead letter was", "dead letters were"))
				}
				if err != nil {
					return err
				}
				if got.Published == 0 { // somebody else has published the others, or retention has deleted them
					break
				}
				out.Published += uint64(got.Published)
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "%s published again\n",
					prose.Numbered(out.Published, "dead letter was", "dead letters were"))
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringVar(&reason, "reason", "", "only dead letters whose reason contains `TEXT`")
	f.StringVar(&subject, "subject", "", "only dead letters whose subject was one that `FILTER` matches")
	f.Uint64Var(&most, "count", 0, "publish at most `N`, the oldest of each partition first (default all)")
	f.BoolVar(&dryRun, "dry-run", false, "only say what there is")
	yes.FlagFor(c, "consumer")
	completeConsumers(cn, c)
	v = a.View(c, redriveJSON{})
	return c
}

// lettersText lists the dead letters by subject and reason, the largest group first.
func lettersText(all []deadLettersJSON) string {
	var s strings.Builder
	for i, l := range all {
		if i == cli.MostParts {
			fmt.Fprintf(&s, "  and %s more\n", prose.Plural(len(all)-cli.MostParts, "reason"))
			break
		}
		fmt.Fprintf(&s, "  %s with subject %s: %s\n",
			prose.Plural(l.Count, "dead letter"), l.Subject, cmp.Or(l.Reason, "no reason given"))
	}
	return s.String()
}
