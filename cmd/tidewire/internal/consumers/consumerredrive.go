package consumers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// redriveJSON is the result of consumer redrive, as --json prints it.
type redriveJSON struct {
	Published   uint64            `json:"published" doc:"failed jobs and dead letters that were redriven"`
	Republished uint64            `json:"republished,omitempty" doc:"those of them that were published again, and so reach other consumers too"`
	Letters     []deadLettersJSON `json:"letters" doc:"the failed jobs and dead letters that there were before, by reason and subject"`
	Others      []string          `json:"other_consumers,omitempty" doc:"the other consumers that get the letters which are published again"`
}

// publishStep is how many dead letters one request publishes, so that each request ends within the timeout.
const publishStep = 200

// jobStep is how many jobs one request lists, reopens or discards.
const jobStep = 1000

// redrive is a run of consumer redrive.
type redrive struct {
	app   *cli.App
	cn    *cli.Connection
	queue string
	jobFlags
	republish bool

	out    redriveJSON
	found  jobGroups
	hidden uint32 // other consumers that the user may not see
}

func consumerRedriveCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var dryRun bool
	var v *cli.View
	r := redrive{app: a}
	c := &cobra.Command{
		Use:   "redrive NAME",
		Short: "Run the failed jobs and dead letters of a queue again",
		Long: `Give failed jobs and the records of dead letters to their queue again. No other consumer gets
them. The command first shows how many there are and why, and asks.

If the record of a dead letter is gone, only --republish can run it: that publishes the letter
under its original subject, so every consumer of that subject gets it. The command names them.

The queue NAME.redrive remembers which letters were redriven, so you can stop the command and
start it again.`,
		Example: "  tidewire consumer redrive workers --dry-run\n  tidewire consumer redrive workers --reason timeout --count 100\n" +
			"  tidewire consumer redrive workers --key customer-42",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			r.queue = args[0]
			if err := r.check(a, c); err != nil {
				return err
			}
			if err := r.preview(c.Context()); err != nil {
				return err
			}
			all := r.found.failed + r.found.letters
			wanted := r.limit(all - r.spared())
			switch {
			case all == 0:
				return v.Print(r.out, func() { fmt.Fprintln(a.Out, r.none()) })
			case dryRun:
				return v.Print(r.out, func() {
					fmt.Fprintf(a.Out, "%s%s%s would be redriven\n", lettersText(r.out.Letters), r.warning(), r.found.plural(wanted))
				})
			case wanted == 0:
				return r.errSpared()
			}
			fmt.Fprint(a.Err, lettersText(r.out.Letters), r.warning())
			question := fmt.Sprintf("Redrive %s of %s?", r.found.plural(wanted), r.queue)
			if err := r.cn.ConfirmChange(c, "consumer", r.queue, question, yes); err != nil {
				return err
			}
			if err := r.run(c.Context(), wanted); err != nil {
				return err
			}
			err := v.Print(r.out, func() { fmt.Fprintln(a.Out, r.found.done(r.out.Published, "redriven")) })
			reachedCount := r.most > 0 && r.out.Published == r.most
			if err != nil || r.spared() == 0 || reachedCount {
				return err
			}
			return r.errSpared()
		},
	}
	r.cn = a.Connection(c)
	r.add(c, "redrive at most `N`, the oldest of each partition first (default all)")
	c.Flags().BoolVar(&r.republish, "republish", false, "publish the dead letters whose records are gone; other consumers get them too")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say what there is")
	yes.FlagFor(c, "consumer")
	completeConsumers(r.cn, c)
	v = a.View(c, redriveJSON{})
	return c
}

func (r *redrive) failure() string { return "the jobs of " + r.queue + " were not redriven" }

// ask completes a request, and sends it.
func (r *redrive) ask(ctx context.Context, request *adminv1.RedriveConsumerRequest) (got *adminv1.RedriveConsumerResponse, err error) {
	request.Consumer = r.queue
	request.Reason = r.reason
	request.Subject = r.subject
	request.Key = []byte(r.key)
	request.Stream = r.stream
	request.Partition = r.partition
	request.Offset = r.offset
	request.Republish = r.republish
	err = r.cn.Consumers(ctx, r.failure(), func(ctx context.Context, s adminv1.ConsumerServiceClient) (err error) {
		got, err = s.RedriveConsumer(ctx, request)
		return err
	})
	return got, err
}

// preview counts the selected jobs, and finds the other consumers that a republished letter would reach.
func (r *redrive) preview(ctx context.Context) error {
	for token := ""; ; {
		got, err := r.ask(ctx, &adminv1.RedriveConsumerRequest{ValidateOnly: true, PageToken: token})
		if err != nil {
			return err
		}
		if !got.Reopens {
			if r.selectsRecords() {
				return &problem.Error{ID: explain.ConsumerRequest, What: r.failure(),
					Err: errors.New("the node is too old for --key, --stream, --partition and --offset: upgrade it")}
			}
			r.republish = true
			for _, l := range got.Letters {
				l.OnlyLetter = true
			}
		}
		r.found.add(got.Letters)
		r.out.Others = append(r.out.Others, got.OtherConsumers...)
		r.hidden = max(r.hidden, got.HiddenConsumers)
		token = got.NextPageToken
		if token == "" {
			break
		}
	}
	r.out.Letters = r.found.sorted()
	r.out.Others = slices.Compact(slices.Sorted(slices.Values(r.out.Others)))
	return nil
}

// run redrives up to wanted jobs.
func (r *redrive) run(ctx context.Context, wanted uint64) (err error) {
	most := uint32(jobStep)
	if r.republish {
		most = publishStep
	}
	r.out.Published, err = inSteps(wanted, most, func(count uint32, token string) (stepResult, error) {
		got, err := r.ask(ctx, &adminv1.RedriveConsumerRequest{Count: count, PageToken: token})
		r.out.Republished += uint64(got.GetRepublished())
		token = got.GetNextPageToken()
		// A node of 0.3.0 returns no token, so only a call without any result shows its end.
		more := token != "" || !got.GetReopens() && got.GetPublished() > 0
		return stepResult{handled: got.GetPublished(), token: token, more: more}, err
	})
	if err != nil && r.out.Published > 0 {
		fmt.Fprintf(r.app.Err, "%s before this error; the others are still there\n", r.found.done(r.out.Published, "redriven"))
	}
	return err
}

// spared returns the number of dead letters that the redrive leaves, because it would have to publish them.
func (r *redrive) spared() uint64 {
	if r.republish {
		return 0
	}
	return r.found.orphans
}

// others names the other readers that get the letters which are published again.
func (r *redrive) others() string {
	var parts []string
	if len(r.out.Others) > 0 {
		parts = append(parts, prose.SomeNames(r.out.Others))
	}
	if r.hidden > 0 {
		parts = append(parts, prose.Plural(r.hidden, "consumer")+" that you may not see")
	}
	if len(parts) == 0 {
		return "every subscriber of their subjects gets them too"
	}
	return "besides all subscribers of their subjects, these consumers get them too: " + strings.Join(parts, ", and ")
}

// warning returns a line about the letters that have to be published again, or "".
func (r *redrive) warning() string {
	switch n := prose.Plural(r.found.orphans, "dead letter"); {
	case r.found.orphans == 0:
		return ""
	case r.republish:
		return fmt.Sprintf("warning: the redrive publishes %s again; %s\n", n, r.others())
	default:
		return fmt.Sprintf("only --republish redrives %s without a record; %s\n", n, r.others())
	}
}

func (r *redrive) errSpared() error {
	return &problem.Error{
		ID:   explain.ConsumerRequest,
		What: prose.Numbered(r.spared(), "dead letter was", "dead letters were") + " not redriven",
		Err:  errors.New("the queue does not have their records any more, so they have to be published again; " + r.others()),
		Todo: "To publish them, add --republish. To give them up, use `tidewire consumer discard`.",
	}
}
