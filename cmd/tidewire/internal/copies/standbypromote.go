package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// standbyStreamJSON is one stream of `mirror promote --all`.
type standbyStreamJSON struct {
	Name     string     `json:"name" doc:"name of the stream"`
	State    string     `json:"state" doc:"promoted; planned, with --dry-run; writable, with --cancel; missing, if the standby lacks it and the source is lost"`
	Behind   *uint64    `json:"behind_records,omitempty" doc:"at most so many records were still to copy when the command began; absent with --source-lost"`
	Complete *time.Time `json:"complete_time,omitempty" doc:"when the command began, the standby had all that the source had at this time"`
}

// standbyPromotion is `tidewire mirror promote --all`.
type standbyPromotion struct {
	*mirrorSides
	view                   *cli.View
	yes                    *cli.Answer
	sourceLost, targetLost bool
	dryRun, cancel         bool
	drain                  time.Duration

	out promotedJSON
}

func (p *standbyPromotion) flags(c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&p.sourceLost, "source-lost", false,
		"with --all or --streams: promote what the standby has, without asking the source")
	f.BoolVar(&p.dryRun, "dry-run", false, "with --all or --streams: show what would be promoted, and change nothing")
	f.DurationVar(&p.drain, "drain", 10*time.Second, "in a planned move, how long consumers may take to ack what they hold")
	f.BoolVar(&p.cancel, "cancel", false, "with --all or --streams: call off a move, so that the source takes writes again")
	f.BoolVar(&p.targetLost, "target-lost", false,
		"with --cancel: do not ask the standby; you know that it was not promoted")
}

// run checks the flags, and then carries out a planned move, a failover, or the cancellation of a move.
func (p *standbyPromotion) run(c *cobra.Command) error {
	hasSource := p.from != ""
	switch {
	case p.cancel && (!hasSource || p.sourceLost || p.dryRun):
		return cli.Usage(c, errors.New("--cancel needs --from, and takes neither --source-lost nor --dry-run"))
	case hasSource == p.sourceLost: // both or neither
		return cli.Usage(c, errors.New("give either --from for a planned move, which loses nothing, "+
			"or --source-lost after a disaster"))
	case p.targetLost && !p.cancel:
		return cli.Usage(c, errors.New("--target-lost needs --cancel"))
	case p.drain < 0:
		return cli.Usage(c, fmt.Errorf("--drain %v is negative", p.drain))
	}
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	needsSource := !p.sourceLost
	needsTarget := !p.targetLost
	standby, err := p.openStandby(c, ctx, noter(p.target.App, &p.out.Notes), needsSource, needsTarget)
	targetFailed := p.cancel && !p.targetLost && p.source == nil // openStandby connects to the target first
	if e, ok := errors.AsType[*problem.Error](err); ok && targetFailed && e.ID == explain.NotConnected {
		e.Todo = "if the standby is lost, and you know that it was not promoted, add --target-lost"
	}
	if err != nil {
		return err
	}
	p.out.Source = standby.SourceAddress
	p.out.Streams = []standbyStreamJSON{}
	switch {
	case p.cancel:
		return p.cancelMove(c, ctx, standby)
	case p.sourceLost:
		return p.failOver(c, ctx, standby)
	}
	return p.move(c, ctx, standby)
}

const notPromoted = "the standby was not promoted"

// move carries out a planned move: the source becomes read-only, and the standby is promoted once it has caught up.
func (p *standbyPromotion) move(c *cobra.Command, ctx context.Context, standby *mirror.Standby) error {
	a := p.target.App
	plan, alreadyPromoted, err := standby.PlanMove(ctx)
	if err != nil {
		todo := "correct that; if the source is lost, give --source-lost instead of --from"
		if errors.Is(err, mirror.ErrTwoWriters) {
			todo = "fail back now: `tidewire mirror " + p.standbyFlags.asGiven() +
				" --save DIR` in the other direction stops the source, and saves such records"
		}
		return &problem.Error{ID: mirrorID(err), What: notPromoted, Err: messageOnly(err), Todo: todo}
	}
	if len(plan) == 0 {
		return p.nothingToDo(alreadyPromoted)
	}
	p.preview(plan)
	if p.dryRun {
		return p.view.Print(p.out, func() {
			fmt.Fprintf(a.Out, "%s would move; nothing was changed\n", prose.Plural(len(plan), "stream"))
		})
	}
	question := fmt.Sprintf("Make %s read-only at %s, and promote the standby %s?",
		prose.Plural(len(plan), "stream"), standby.SourceAddress, standby.TargetAddress)
	if err := confirmCluster(c, p.protectedSide(ctx), question, *p.yes); err != nil {
		return err
	}
	names, err := standby.Move(ctx, p.drain, func(step string) { fmt.Fprintln(a.Err, step) })
	if err != nil {
		todo := "correct that, and run the same command again to continue"
		if errors.Is(err, mirror.ErrDropped) {
			todo = "delete that stream at the standby with `tidewire stream rm`, copy it again with `tidewire mirror " +
				p.standbyFlags.asGiven() + " --once`, and run the same command again"
		}
		if len(names)+alreadyPromoted == 0 {
			todo += "; if the source is read-only by now, --cancel calls the move off"
		}
		return &problem.Error{ID: mirrorID(err), What: "the move is not complete", Err: messageOnly(err), Todo: todo}
	}
	p.setState(names, "promoted")
	p.out.Missing = new(uint64(0))
	return p.view.Print(p.out, func() {
		fmt.Fprintf(a.Out, "promoted %s at %s; no record and no ack is missing\n",
			prose.Plural(len(names), "stream"), standby.TargetAddress)
		fmt.Fprintf(a.Out, "move your clients there; "+
			"`tidewire mirror %s` in the other direction makes %s the standby\n",
			p.standbyFlags.asGiven(), standby.SourceAddress)
	})
}

func (p *standbyPromotion) nothingToDo(promoted int) error {
	return p.view.Print(p.out, func() {
		fmt.Fprintf(p.target.App.Out, "nothing to do: %s has promoted %s already\n",
			p.target.Address(), prose.Plural(promoted, "stream"))
	})
}

// protectedSide returns the connection on which to ask for confirmation: the source if its context is protected or
// cannot be checked, and otherwise the target.
func (p *standbyPromotion) protectedSide(ctx context.Context) *cli.Connection {
	if name, err := p.source.Protected(ctx); name == "" && err == nil {
		return p.target
	}
	return p.source
}

// failOver promotes the standby with the records that it has, because the source is lost.
func (p *standbyPromotion) failOver(c *cobra.Command, ctx context.Context, standby *mirror.Standby) error {
	a := p.target.App
	plan, alreadyPromoted, err := standby.PlanFailover(ctx)
	if err != nil {
		return &problem.Error{
			ID:   mirrorID(err),
			What: notPromoted,
			Err:  messageOnly(err),
			Todo: "check --to; `tidewire stream ls` shows the standby streams",
		}
	}
	if len(plan) == 0 {
		return p.nothingToDo(alreadyPromoted)
	}
	count, state := summary(plan)
	p.out.Source = plan[0].Source
	p.out.WhyUnknown = "the source is lost"
	p.preview(plan)
	if p.dryRun {
		return p.view.Print(p.out, func() {
			fmt.Fprintf(a.Out, "%s would be promoted, %s; nothing was changed\n", prose.Plural(count, "stream"), state)
		})
	}
	question := fmt.Sprintf("Promote %s, %s? The source must take no more writes.", prose.Plural(count, "stream"), state)
	if err := confirmCluster(c, p.target, question, *p.yes); err != nil {
		return err
	}
	names, err := standby.Failover(ctx)
	if err != nil {
		return &problem.Error{
			ID:   mirrorID(err),
			What: "the failover is not complete",
			Err:  messageOnly(err),
			Todo: "run the same command again: it continues",
		}
	}
	p.setState(names, "promoted")
	return p.view.Print(p.out, func() {
		fmt.Fprintf(a.Out, "promoted %s at %s, %s\n", prose.Plural(len(names), "stream"), standby.TargetAddress, state)
		fmt.Fprintf(a.Out, "when the source returns, "+
			"`tidewire mirror %s --save DIR` in the other direction saves the records that only it has\n",
			p.standbyFlags.asGiven())
	})
}

// summary returns how many streams a failover promotes, and how complete they are.
func summary(plan []mirror.Move) (count int, state string) {
	oldest := plan[0].Complete
	var lacking []string
	for _, m := range plan {
		if m.Lacking {
			lacking = append(lacking, m.Name)
		} else if m.Complete.Before(oldest) {
			oldest = m.Complete
		}
	}
	state = completeText(oldest)
	if lacking != nil {
		state += ", but without " + prose.SomeNames(lacking) + ", which the mirror could not copy"
	}
	return len(plan) - len(lacking), state
}

// completeText says up to which time a standby is complete.
func completeText(at time.Time) string {
	switch {
	case at.IsZero():
		return "without a complete first copy"
	case time.Since(at) > 12*time.Hour:
		return "complete up to " + at.Local().Format(time.DateTime)
	}
	return "complete up to " + at.Local().Format(time.TimeOnly)
}

// cancelMove calls off a planned move, so that the source takes writes again.
func (p *standbyPromotion) cancelMove(c *cobra.Command, ctx context.Context, standby *mirror.Standby) error {
	if p.targetLost {
		question := "Let " + standby.SourceAddress + " take writes again? If the standby was promoted, both take writes."
		if err := confirmCluster(c, p.source, question, *p.yes); err != nil {
			return err
		}
	}
	names, err := standby.Cancel(ctx, p.targetLost)
	if err != nil {
		failure := &problem.Error{
			ID:   explain.MirrorFailed,
			What: "the move was not called off",
			Err:  messageOnly(err),
		}
		if errors.Is(err, mirror.ErrTooLate) {
			failure.Todo = "if the move is not complete, finish it without --cancel; to return, " +
				"mirror in the other direction and move back"
		}
		return failure
	}
	p.setState(names, "writable")
	return p.view.Print(p.out, func() {
		if len(names) == 0 {
			fmt.Fprintf(p.target.App.Out, "nothing to do: no such stream is read-only at %s\n", standby.SourceAddress)
			return
		}
		fmt.Fprintf(p.target.App.Out, "the move is called off: %s takes writes again in %s\n",
			standby.SourceAddress, prose.Plural(len(names), "stream"))
	})
}

// preview shows the plan, and puts it into the result.
func (p *standbyPromotion) preview(plan []mirror.Move) {
	rows := [][]string{{"STREAM", "TO COPY", "STATE"}}
	for _, m := range plan {
		j := standbyStreamJSON{Name: m.Name, State: "planned"}
		behind := "unknown"
		state := completeText(m.Complete)
		if !p.sourceLost {
			j.Behind = &m.Behind
			behind = prose.Count(m.Behind)
		}
		if !m.Complete.IsZero() {
			j.Complete = prose.TimeOf(m.Complete)
		}
		switch {
		case m.Lacking:
			j.State = "missing"
			state = "not mirrored: " + prose.Printable(m.Problem)
		case m.New:
			state = "new"
		case m.Deleted:
			state = "deleted at the source"
		case m.Problem != "":
			state += "; " + prose.Printable(m.Problem)
		}
		p.out.Streams = append(p.out.Streams, j)
		rows = append(rows, []string{m.Name, behind, state})
	}
	if p.view.Is(cli.FormatText) {
		p.target.App.Headed(rows)
	}
}

// setState gives the named streams this state in the result. It drops all other streams from it, except the missing
// ones.
func (p *standbyPromotion) setState(names []string, state string) {
	planned := make(map[string]standbyStreamJSON)
	for _, j := range p.out.Streams {
		planned[j.Name] = j
	}
	p.out.Streams = slices.DeleteFunc(p.out.Streams, func(j standbyStreamJSON) bool { return j.State != "missing" })
	for _, name := range names {
		j := planned[name]
		j.Name = name
		j.State = state
		p.out.Streams = append(p.out.Streams, j)
	}
}
