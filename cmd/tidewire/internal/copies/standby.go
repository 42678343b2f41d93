package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// standbyInterval is the default of --interval for a standby.
const standbyInterval = 200 * time.Millisecond

// standbyFlags choose the streams of a standby cluster, instead of the argument STREAM.
type standbyFlags struct {
	all, access bool
	streams     []string
}

func (f *standbyFlags) add(c *cobra.Command) {
	c.Flags().BoolVar(&f.all, "all", false, "all streams of a Tidewire cluster, also new ones, instead of STREAM")
	c.Flags().StringSliceVar(&f.streams, "streams",
		nil, "like --all, but only the streams that match a `PATTERN`, such as 'orders*,payments'")
	c.Flags().BoolVar(&f.access, "access", false, "with --all or --streams: also copy ACLs, quotas and revocations")
}

// chosen reports whether the user has given --all or --streams.
func (f *standbyFlags) chosen() bool { return f.all || f.streams != nil }

// asGiven returns the flag that has chosen the streams.
func (f *standbyFlags) asGiven() string {
	if f.all {
		return "--all"
	}
	return "--streams " + prose.QuoteArg(strings.Join(f.streams, ","))
}

// args checks the number of arguments.
func (f *standbyFlags) args(c *cobra.Command, args []string) error {
	if f.chosen() && len(args) <= 1 { // check has a better message for one argument too many
		return nil
	}
	return cobra.ExactArgs(1)(c, args)
}

// check refuses flags that do not fit the form of the command: for one STREAM, or for a standby. own are the
// command's flags that only the form for a standby has.
func (f *standbyFlags) check(c *cobra.Command, args []string, own ...string) error {
	refused := append(own, "access")
	why := "needs --all or --streams"
	if f.chosen() {
		refused = []string{"to-nats", "no-consumers", "oversize"}
		why = "is only for one STREAM"
	}
	err := mirror.CheckPatterns(f.streams)
	switch i := slices.IndexFunc(refused, c.Flags().Changed); {
	case f.chosen() && len(args) > 0, f.all && f.streams != nil:
		err = errors.New("give STREAM, --all or --streams, but only one of them")
	case f.streams != nil && len(f.streams) == 0:
		err = errors.New("--streams is empty: give a pattern, or --all")
	case i >= 0:
		err = fmt.Errorf("--%s %s", refused[i], why)
	case err == nil:
		return nil
	}
	return cli.Usage(c, err)
}

// openStandby connects to the source cluster, the target cluster or both, as source and target say.
func (s *mirrorSides) openStandby(
	c *cobra.Command, ctx context.Context, note func(string), source, target bool,
) (_ *mirror.Standby, err error) {
	if strings.Contains(s.from, "://") {
		return nil, cli.Usage(c, errors.New("a standby follows a Tidewire cluster, "+
			"so --from is a context or the address of a node; from Kafka or NATS, mirror one STREAM at a time"))
	}
	standby := &mirror.Standby{Patterns: s.standbyFlags.streams, Access: s.standbyFlags.access, Note: note}
	if s.standbyFlags.all {
		standby.Patterns = []string{"*"}
	}
	if target {
		standby.Target, err = s.targetCluster(c, ctx)
		if err != nil {
			return nil, err
		}
		standby.TargetAddress = s.target.Address()
	}
	if source {
		standby.Source, err = s.sourceCluster(ctx)
		if err != nil {
			return nil, err
		}
		standby.SourceAddress = s.source.Address()
	}
	if source && target {
		if err := standby.Check(ctx); err != nil {
			return nil, mirrorProblem("there is no standby", err)
		}
	}
	return standby, nil
}

// confirmCluster asks before a command changes the role of streams. A protected context needs its own name as the answer.
func confirmCluster(c *cobra.Command, cn *cli.Connection, question string, yes cli.Answer) error {
	protected, err := cn.Protected(c.Context())
	if err != nil {
		return err
	}
	return cn.ConfirmChange(c, "cluster", cmp.Or(protected, cn.Context, cn.Address()), question, yes)
}

// runStandby is `tidewire mirror --all`.
func (v *mirroring) runStandby(c *cobra.Command, ctx context.Context) error {
	a := v.target.App
	if !c.Flags().Changed("interval") {
		v.interval = standbyInterval
	}
	const needsSource, needsTarget = true, true
	standby, err := v.openStandby(c, ctx, v.note, needsSource, needsTarget)
	if err != nil {
		return err
	}
	standby.Replicas = v.replicas
	v.job = standby
	v.streams = standby.Streams
	if err := v.failBack(c, ctx, standby); err != nil {
		return err
	}
	if err := v.serveMetrics(); err != nil {
		return err
	}
	err = v.follow(ctx)
	switch {
	case ctx.Err() != nil && v.once:
		return problem.Silent(problem.ExitInterrupted)
	case ctx.Err() != nil:
		fmt.Fprintln(a.Err, "stopped; the streams are still standbys, and the same command continues")
	case errors.Is(err, mirror.ErrPromoted):
		fmt.Fprintf(a.Err, "%v: the mirror has ended; to fail back, swap --from and --to\n", err)
	case err != nil:
		return mirrorProblem("the standby is not up to date", err)
	case v.once:
		v.printProgress()
	}
	return nil
}

// failBack turns existing streams of the target into standbys, after the user has confirmed that. It does nothing
// if there are no such streams.
func (v *mirroring) failBack(c *cobra.Command, ctx context.Context, standby *mirror.Standby) error {
	const failed = "the failback is not complete"
	a := v.target.App
	plan, leftovers, err := standby.PlanFailback(ctx)
	if err != nil {
		return mirrorProblem("there is no standby", err)
	}
	if len(plan) == 0 {
		return nil
	}
	failsBack := slices.ContainsFunc(plan, func(t mirror.Takeover) bool { return t.Relation == mirror.Superseded })
	unattended := v.yes == "" && !a.Typed
	if unattended && !failsBack { // nobody can confirm, but the mirror must still copy the other streams
		for _, t := range plan {
			v.note(fmt.Sprintf("stream %s exists at the target; with --yes, it becomes a standby", t.Name))
		}
		return nil
	}
	var onlyAtTarget uint64 // records
	for _, t := range plan {
		onlyAtTarget += t.Records
		fmt.Fprintf(a.Err, "%s: %s\n", t.Name, describeTakeover(t))
		if len(t.Settings) > 0 {
			fmt.Fprintf(a.Err, "%s: it gets the settings of the source: %s; to keep a value, "+
				"set it at the source first\n", t.Name, strings.Join(t.Settings, ", "))
		}
	}
	for _, l := range leftovers {
		fmt.Fprintf(a.Err, "%s: the source has no successor of this stream, so it stays as it is, with up to %s\n",
			l.Name, prose.Plural(l.Records, "record"))
	}
	var store objects.Store
	if v.save != "" {
		store, err = openStore(c, v.save)
		if err != nil {
			return err
		}
	} else if onlyAtTarget > 0 {
		return &problem.Error{
			ID:   explain.MirrorUnsaved,
			What: "nothing was changed",
			Code: problem.ExitUsage,
			Err:  fmt.Errorf("only %s keeps %s", standby.TargetAddress, prose.Plural(onlyAtTarget, "acknowledged record")),
			Todo: "add --save DIR, and the command saves them there before it changes their streams",
		}
	}
	question := fmt.Sprintf("Make %s at %s a read-only standby of %s?",
		prose.Plural(len(plan), "stream"), standby.TargetAddress, standby.SourceAddress)
	if err := confirmCluster(c, v.target, question, v.yes); err != nil {
		return err
	}
	err = standby.Failback(ctx, plan, store, func(t mirror.Takeover) {
		planned := slices.IndexFunc(plan, func(p mirror.Takeover) bool { return p.Name == t.Name })
		if plan[planned].Replaced != t.Replaced {
			fmt.Fprintf(a.Err, "%s has changed meanwhile: %s\n", t.Name, describeTakeover(t))
		}
		if t.File != "" {
			file := strings.TrimSuffix(store.String(), "/") + "/" + t.File
			fmt.Fprintf(a.Err, "%s: saved %s in %s; `tidewire pub --from-json` publishes them\n",
				t.Name, prose.Plural(t.Records, "record"), file)
		}
		if t.Doubtful {
			fmt.Fprintf(a.Err, "%s: the source has also erased or purged records, and does not know which: "+
				"check the file for them\n", t.Name)
		}
	})
	switch {
	case errors.Is(err, mirror.ErrUnsaved):
		return &problem.Error{
			ID:   explain.MirrorUnsaved,
			What: failed,
			Code: problem.ExitError,
			Err:  messageOnly(err),
			Todo: "run the command again, with a --save DIR that takes the file; " +
				"until then the stream is read-only, and has all its records",
		}
	case err != nil:
		return mirrorProblem(failed, err)
	}
	return nil
}

// describeTakeover tells the user what the failback will do to one stream.
func describeTakeover(t mirror.Takeover) string {
	const adopted = "it is a mirror, and continues as a standby; the consumers of the source replace its own"
	next := "the stream is deleted and copied again"
	switch {
	case t.Relation == mirror.Adoptable && t.Records == 0:
		return adopted
	case t.Relation == mirror.Adoptable:
		next = "the mirror continues as a standby, and the consumers of the source replace its own"
	case t.Replaced == "" && t.Records == 0:
		return "no record is only at the target; it continues without a full copy"
	case t.Replaced == "":
		next = "the stream continues without a full copy"
	case t.Records == 0:
		return "no record is only at the target; it is deleted and copied again, because " + t.Replaced
	}
	var reasons []string
	if aboveFork := t.Records - min(t.Shared, t.Records); aboveFork > 0 {
		reasons = append(reasons, "only the target has "+prose.Plural(aboveFork, "record"))
	}
	if t.Shared > 0 {
		belowFork := prose.Plural(t.Shared, "record")
		reasons = append(reasons, "the source has dropped or is about to drop "+belowFork+" that the target keeps")
	}
	return fmt.Sprintf("%s; after saving them, %s", strings.Join(reasons, ", and "), next)
}

// takenProblem returns the error for a mirror whose name is taken at the target, by a stream that is no mirror. That
// stream may have the only copy of some records, so the advice is never just to delete it.
func (v *mirroring) takenProblem(ctx context.Context, m *mirror.Mirror, what string, err error) error {
	records, superseded, known := m.OnlyAtTarget(ctx)
	p := &problem.Error{ID: explain.MirrorTaken, What: what, Err: err}
	if known {
		p.Err = fmt.Errorf("%w; it has %s that the source lacks", err, prose.Plural(records, "record"))
	}
	if superseded {
		p.Todo = fmt.Sprintf("to fail back, give --streams %s --save DIR instead of STREAM: "+
			"that saves such records first", m.Name)
	}
	return p
}
