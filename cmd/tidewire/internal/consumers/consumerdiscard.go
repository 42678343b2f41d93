package consumers

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// discardJSON is the result of consumer discard, as --json prints it.
type discardJSON struct {
	Discarded uint64            `json:"discarded" doc:"failed jobs and dead letters that were discarded"`
	Jobs      []deadLettersJSON `json:"jobs" doc:"the failed jobs and dead letters that there were before, by reason and subject"`
}

func consumerDiscardCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var selected jobFlags
	var dryRun bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "discard NAME",
		Short: "Give up failed jobs and dead letters of a queue",
		Long: `Give up failed jobs and dead letters of a queue, so that no redrive runs them. The command first
shows how many there are and why, and asks.

It deletes no record: the jobs and the letters stay in their streams until retention does.`,
		Example: "  tidewire consumer discard workers --reason 'no such customer'\n  tidewire consumer discard workers --key customer-42",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if err := selected.check(a, c); err != nil {
				return err
			}
			ask := func(r *adminv1.DiscardFailedJobsRequest) (got *adminv1.DiscardFailedJobsResponse, err error) {
				r.Consumer = args[0]
				r.Reason = selected.reason
				r.Subject = selected.subject
				r.Key = []byte(selected.key)
				r.Stream = selected.stream
				r.Partition = selected.partition
				r.Offset = selected.offset
				err = cn.AdminCall(c.Context(), explain.ConsumerRequest, "the jobs of "+args[0]+" were not discarded",
					func(ctx context.Context, conn *grpc.ClientConn) (err error) {
						got, err = adminv1.NewQueueServiceClient(conn).DiscardFailedJobs(ctx, r)
						return err
					})
				return got, err
			}
			var found jobGroups
			for token, more := "", true; more; more = token != "" {
				got, err := ask(&adminv1.DiscardFailedJobsRequest{ValidateOnly: true, PageToken: token})
				if err != nil {
					return err
				}
				found.add(got.Jobs)
				token = got.NextPageToken
			}
			out := discardJSON{Jobs: found.sorted()}
			wanted := selected.limit(found.failed + found.letters)
			switch {
			case wanted == 0:
				return v.Print(out, func() { fmt.Fprintln(a.Out, selected.none()) })
			case dryRun:
				return v.Print(out, func() {
					fmt.Fprintf(a.Out, "%s%s would be discarded\n", lettersText(out.Jobs), found.plural(wanted))
				})
			}
			fmt.Fprint(a.Err, lettersText(out.Jobs))
			question := fmt.Sprintf("Discard %s of %s?", found.plural(wanted), args[0])
			if err := cn.ConfirmChange(c, "consumer", args[0], question, yes); err != nil {
				return err
			}
			out.Discarded, err = inSteps(wanted, jobStep, func(count uint32, token string) (stepResult, error) {
				got, err := ask(&adminv1.DiscardFailedJobsRequest{Count: count, PageToken: token})
				token = got.GetNextPageToken()
				return stepResult{handled: got.GetDiscarded(), token: token, more: token != ""}, err
			})
			if err != nil && out.Discarded > 0 {
				fmt.Fprintf(a.Err, "%s before this error; the others are still there\n", found.done(out.Discarded, "discarded"))
			}
			if err != nil {
				return err
			}
			return v.Print(out, func() { fmt.Fprintln(a.Out, found.done(out.Discarded, "discarded")) })
		},
	}
	cn = a.Connection(c)
	selected.add(c, "discard at most `N`, the oldest of each partition first (default all)")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say what there is")
	yes.FlagFor(c, "consumer")
	completeConsumers(cn, c)
	v = a.View(c, discardJSON{})
	return c
}
