package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// promotedJSON is the result of mirror promote.
type promotedJSON struct {
	Stream     string  `json:"stream" doc:"name of the stream; empty with --all or --streams"`
	Source     string  `json:"source" doc:"where the mirror has copied it from"`
	Missing    *uint64 `json:"missing_records,omitempty" doc:"the source has at most so many records after the last one of the target; absent if that is not known"`
	WhyUnknown string  `json:"unknown,omitempty" doc:"why it is not known how many records are missing"`
	// OversizeLocation is where the mirror has saved the records that are too large or otherwise unfit for a stream.
	OversizeLocation string   `json:"oversize,omitempty" doc:"the target also lacks records that no stream can store, and the mirror has saved them here"`
	Sealed           bool     `json:"sealed,omitempty" doc:"the stream is sealed, as its source is"`
	Notes            []string `json:"notes,omitempty" doc:"what else differs from the source, such as consumers that were not copied"`

	Streams []standbyStreamJSON `json:"streams,omitzero" doc:"with --all or --streams: the streams that the command has changed, or would change"`
}

// mirrorPromoteCommand returns `tidewire mirror promote`. The command has two forms: mirrorSides.promote handles one
// STREAM, and standbyPromotion handles --all and --streams.
func mirrorPromoteCommand(a *cli.App) *cobra.Command {
	var sides *mirrorSides
	var yes cli.Answer
	var v *cli.View
	clusterPromotion := &standbyPromotion{yes: &yes}
	c := &cobra.Command{
		Use:   "promote STREAM",
		Short: "End a mirror, or fail over to a standby cluster",
		Long: `End a mirror, so that its stream takes publishes. This cannot be undone. Stop the applications that
use the source first.

With --from, the command copies the last records and committed offsets. After the promotion it
asks the source how many records are missing. If the source does not answer, or without --from,
it promotes what the target has, and says that it does not know. A mirror that still runs ends by
itself.

With --all or --streams instead of STREAM, the command promotes a standby cluster. With --from,
that is a planned move, and applications may keep running. The source becomes read-only, its
consumers ack what they hold, and the standby is promoted when it has every record and ack. If
the command is interrupted, run it again, or add --cancel to let the source take writes again.
With --source-lost, the command promotes what the standby has, and says how old that is.

The exit code is 0 if the stream is promoted. A script can read the fields missing_records and
oversize.`,
		Example: "  tidewire mirror promote ORDERS --from nats://old:4222 --to-nats 127.0.0.1:4222\n" +
			"  tidewire mirror promote --all --from production --to standby --dry-run\n" +
			"  tidewire mirror promote --all --to standby --source-lost",
		RunE: func(c *cobra.Command, args []string) error {
			defer sides.close()
			standbyOnly := []string{"source-lost", "target-lost", "dry-run", "cancel", "drain"}
			if err := sides.standbyFlags.check(c, args, standbyOnly...); err != nil {
				return err
			}
			if sides.standbyFlags.chosen() {
				return clusterPromotion.run(c)
			}
			out, err := sides.promote(c, args[0], yes)
			if err != nil {
				return err
			}
			return v.Print(out, func() { printPromoted(a, &out) })
		},
	}
	sides = newMirrorSides(a, c)
	yes.Flag(c)
	sides.target.CompleteStreams(c)
	v = a.View(c, promotedJSON{})
	clusterPromotion.mirrorSides = sides
	clusterPromotion.view = v
	c.Args = sides.standbyFlags.args
	clusterPromotion.flags(c)
	return c
}

// printPromoted prints the result of promoting one stream.
func printPromoted(a *cli.App, out *promotedJSON) {
	state := "takes publishes"
	if out.Sealed {
		state = "is sealed, as its source is"
	}
	fmt.Fprintf(a.Out, "stream %s has stopped mirroring %s, and %s\n", out.Stream, out.Source, state)
	if out.OversizeLocation != "" {
		fmt.Fprintf(a.Out, "missing: the records that no stream can store, which are saved in %s\n",
			prose.Printable(out.OversizeLocation))
	}
	switch {
	case out.Missing == nil:
		fmt.Fprintf(a.Out, "it is not known how many records are missing: %s\n", out.WhyUnknown)
	case *out.Missing == 0 && out.OversizeLocation != "":
		fmt.Fprintln(a.Out, "no other record is missing")
	case *out.Missing == 0:
		fmt.Fprintln(a.Out, "no record is missing")
	default:
		fmt.Fprintf(a.Out, "missing: up to %s that the source has after the last one here\n",
			prose.Plural(*out.Missing, "record"))
	}
}

// promote ends the mirror of one stream. It copies the last records if the source answers, asks for confirmation,
// and promotes the stream.
func (s *mirrorSides) promote(c *cobra.Command, stream string, yes cli.Answer) (out promotedJSON, err error) {
	ctx := c.Context()
	failed := "stream " + stream + " was not promoted"
	note := noter(s.target.App, &out.Notes)
	m, err := s.openTarget(c, ctx, stream, note)
	if err != nil {
		return out, err
	}
	out.Source, err = m.Find(ctx)
	if err != nil {
		return out, &problem.Error{
			ID:   mirrorID(err),
			What: failed,
			Err:  err,
			Todo: "check --to; `tidewire stream show` says whether a stream is a mirror",
		}
	}
	var connectErr error
	if s.from != "" {
		_, connectErr = s.openSource(ctx, m)
		// Promote without the source only if it is down. After any other error, such as a wrong password, it may have
		// more records that the user can still copy.
		if p, ok := errors.AsType[*problem.Error](connectErr); ok && !isDown(p.Err) {
			return out, connectErr
		}
	}
	var unreachable string // why the source cannot be asked; empty as long as it answers
	catchUp := func() error {
		unreachableErr, err := m.CatchUp(ctx)
		if err != nil {
			return catchUpProblem(failed, err)
		}
		if why := cmp.Or(connectErr, unreachableErr); why != nil {
			unreachable = why.Error()
			note("the last records and committed offsets were not copied: " + unreachable)
		}
		return nil
	}
	if err := catchUp(); err != nil {
		return out, err
	}
	question := fmt.Sprintf("Promote stream %s? It will get no more records from %s.", stream, out.Source)
	if err := s.target.Confirm(c, stream, question, yes); err != nil {
		return out, err
	}
	// The source may have got new records while the command waited for the user's answer.
	prompted := yes == "" // --yes was not given
	if prompted && unreachable == "" {
		if err := catchUp(); err != nil {
			return out, err
		}
	}
	promotion, err := m.Promote(ctx)
	if err != nil {
		return out, mirrorProblem(failed, err)
	}
	out.Stream = m.Name
	out.Sealed = promotion.Sealed
	out.OversizeLocation = promotion.OversizeLocation
	if promotion.CountErr == nil {
		out.Missing = &promotion.Missing
	} else {
		out.WhyUnknown = cmp.Or(unreachable, promotion.CountErr.Error())
	}
	return out, nil
}

// catchUpProblem explains to the user why the last records could not be copied from a source that answers.
func catchUpProblem(what string, err error) error {
	remedy := "correct that"
	if errors.Is(err, mirror.ErrDropped) {
		remedy = "give the stream more room at the source, delete it at the target and mirror it again"
	}
	return &problem.Error{
		ID:   mirrorID(err),
		What: what,
		Err:  messageOnly(err),
		Todo: remedy + ", or leave out --from to promote what the target has",
	}
}

// isDown reports whether a connection has failed because nothing answers, and not because of an address or credentials
// that are wrong.
func isDown(err error) bool {
	op, isNetwork := errors.AsType[*net.OpError](err)
	noAnswer := isNetwork && (op.Op == "dial" || op.Timeout())
	return noAnswer || errors.Is(err, nats.ErrNoServers) || errors.Is(err, context.DeadlineExceeded)
}
