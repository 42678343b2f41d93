package copies

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// mirrorJSON is a line of the progress of a mirror.
type mirrorJSON struct {
	Time          time.Time  `json:"time" doc:"when the line was printed"`
	Stream        string     `json:"stream" doc:"name of the stream; empty with --all or --streams"`
	Streams       *int       `json:"streams,omitempty" doc:"with --all or --streams: number of streams; the other fields are their sums, or those of the oldest"`
	Copied        uint64     `json:"copied" doc:"records that this command has copied"`
	Behind        *uint64    `json:"behind_records,omitempty" doc:"at most so many records were missing at the target when the source last answered; absent until that is known"`
	BehindSeconds float64    `json:"behind_s" doc:"the target has everything that the source had so many seconds ago; until that is known, the time since the command began"`
	Complete      *time.Time `json:"complete_time,omitempty" doc:"the target has the records and consumers that the source had at this time; absent until the first copy is complete"`
	Consumers     int        `json:"consumers" doc:"consumers whose committed offsets are copied"`
	Problem       string     `json:"problem,omitempty" doc:"why the last attempt has failed; the command tries again"`
}

// mirroring has the flags and the state of `tidewire mirror`.
type mirroring struct {
	*mirrorSides
	view     *cli.View
	once     bool
	replicas int
	interval time.Duration
	metrics  string
	hosts    []string // the host names under which the metrics are served
	save     string
	yes      cli.Answer

	name    string // of the stream; empty for a standby
	job     mirrorJob
	streams func() map[string]mirror.Progress
	began   time.Time

	mu   sync.Mutex // guards last and the output
	last mirrorJSON
}

// mirrorJob is a mirror.Mirror or a mirror.Standby.
type mirrorJob interface {
	Run(ctx context.Context, pause time.Duration, after func()) error
	Once(ctx context.Context) error
	Progress() mirror.Progress
}

// MirrorCommand returns `tidewire mirror`.
func MirrorCommand(a *cli.App) *cobra.Command {
	v := new(mirroring)
	c := &cobra.Command{
		Use:   "mirror STREAM --from SOURCE",
		Short: "Keep a standby cluster, or copy a stream from Kafka, NATS or a cluster",
		Long: `Copy a topic of Kafka, or a stream of a NATS server or another Tidewire cluster, and keep the
copy up to date until you stop the command. The copy has the same name, settings, offsets, times
and headers, and the consumers with their committed offsets. The offset of a NATS message is its
sequence minus 1. From Kafka, the command copies the committed records and the offsets of
groups; for groups, the target needs the setting kafka.enabled.

The copy takes no publishes until "tidewire mirror promote" ends the mirror. The command
changes no record and no committed offset at the source. Once it runs, it waits while a side is
down. If it is stopped or killed, run it again: it continues without duplicates.

Records that the source deletes, purges or erases after they were copied stay at the target,
until its own retention deletes them. From Kafka or NATS, only the offset of a consumer's first
unacked record is copied, so later records are redelivered.

With --all or --streams instead of STREAM, the target becomes a standby of a Tidewire cluster.
It follows new streams, their settings and their consumers, and no client can use those
consumers before the promotion. A stream that the source deletes stays at the target.

After a promotion, the same command in the other direction is the failback. It shows how many
records only the old primary has, asks, makes that cluster read-only, saves those records in
--save, and then replaces their streams. Other streams continue without a full copy.

The command copies records of up to 16 MiB, and stops at a larger one. With --oversize, it saves
that record in files, and continues after it.

A NATS source gets credentials from the URL, from NATS_USER and NATS_PASSWORD, from NATS_TOKEN,
or from the --nats flags. A Kafka source gets them from the URL, from KAFKA_USER and
KAFKA_PASSWORD, or from the --kafka flags; kafka+tls:// or --kafka-ca turns TLS on. --certs and
--token-file are for the target.

The exit code is 0 after Ctrl-C, after a promotion, and with --once when all is copied.`,
		Example: "  tidewire mirror orders --from kafka://old1:9092,old2:9092 --to 127.0.0.1:7420\n" +
			"  tidewire mirror ORDERS --from nats://old:4222 --to 127.0.0.1:7420 --to-nats 127.0.0.1:4222\n" +
			"  tidewire mirror orders --from production --to standby --json\n" +
			"  tidewire mirror --all --access --from production --to standby\n" +
			"  tidewire mirror --all --from standby --to production --save rescued   # the failback",
		Annotations: map[string]string{cli.CountsArguments: "yes"},
		RunE:        func(c *cobra.Command, args []string) error { return v.run(c, args) },
	}
	v.mirrorSides = newMirrorSides(a, c)
	c.Args = v.standbyFlags.args
	f := c.Flags()
	f.StringVar(&v.save, "save", "", "in a failback, save the records that only the target has in `DIR`")
	v.yes.FlagFor(c, "context")
	f.BoolVar(&v.once, "once", false, "copy what the source has, and exit; the copy stays a mirror")
	f.IntVar(&v.replicas, "replicas", 0, "keep a new mirror on `N` nodes; default: 3, or all nodes if there are fewer")
	f.DurationVar(&v.interval, "interval", time.Second,
		"pause before asking the source for more; 200ms with --all or --streams")
	f.StringVar(&v.metrics, "metrics", "", "serve the lag for Prometheus at `ADDRESS`, without TLS")
	f.StringSliceVar(&v.hosts, "metrics-hosts",
		nil, "host `NAMES` for --metrics, besides its own, localhost and IP addresses")
	v.target.CompleteStreams(c)
	v.view = a.View(c, mirrorJSON{}, cli.FormatText, cli.FormatJSON)
	c.AddCommand(mirrorPromoteCommand(a))
	return c
}

func (v *mirroring) run(c *cobra.Command, args []string) error {
	if err := v.standbyFlags.check(c, args, "save", "yes"); err != nil {
		return err
	}
	switch {
	case v.from == "":
		return cli.Usage(c, errors.New("--from is missing: give a kafka:// or nats:// URL, a context, "+
			"or the address of a node"))
	case v.replicas < 0 || v.replicas > 255:
		return cli.Usage(c, fmt.Errorf("--replicas %d is not 1 to 255", v.replicas))
	case v.interval < time.Millisecond:
		return cli.Usage(c, fmt.Errorf("--interval %v is below 1ms", v.interval))
	}
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	defer v.close()
	v.began = time.Now()
	if v.standbyFlags.chosen() {
		return v.runStandby(c, ctx)
	}
	return v.runStream(c, ctx, args[0])
}

// note prints a note for the user. Several goroutines may call it.
func (v *mirroring) note(text string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fmt.Fprintln(v.target.App.Err, "note: "+text)
}

// runStream runs the mirror of a single stream.
func (v *mirroring) runStream(c *cobra.Command, ctx context.Context, stream string) error {
	a := v.target.App
	m, err := v.openTarget(c, ctx, stream, v.note)
	if err != nil {
		return err
	}
	source, err := v.openSource(ctx, m)
	if err != nil {
		return err
	}
	v.name = m.Name
	v.job = m
	v.streams = func() map[string]mirror.Progress { return map[string]mirror.Progress{m.Name: m.Progress()} }
	if err := v.serveMetrics(); err != nil {
		return err
	}
	created, err := m.Create(ctx, source, v.replicas)
	if errors.Is(err, mirror.ErrNeedsNATS) {
		return cli.Usage(c, fmt.Errorf("%w: give --to-nats with the NATS address of the target, or --no-consumers", err))
	} else if errors.Is(err, mirror.ErrNoMirror) {
		return v.takenProblem(ctx, m, "stream "+stream+" is not mirrored", err)
	} else if err != nil {
		return mirrorProblem("stream "+stream+" is not mirrored", err)
	}
	if created {
		fmt.Fprintf(a.Err, "created stream %s as a mirror of %s\n", stream, source)
		fmt.Fprintln(a.Err, "note: "+mirror.RemovalsStay)
	}
	err = v.follow(ctx)
	switch {
	case ctx.Err() != nil && v.once:
		return problem.Silent(problem.ExitInterrupted)
	case ctx.Err() != nil:
		fmt.Fprintf(a.Err, "stopped; stream %s is still a mirror, and the same command continues\n", stream)
	case err != nil:
		return mirrorProblem("the mirror of stream "+stream+" has stopped", err)
	case v.once:
		v.printProgress()
	default:
		fmt.Fprintf(a.Err, "stream %s was promoted: the mirror has ended\n", stream)
	}
	return nil
}

// follow runs the job, and prints its progress.
func (v *mirroring) follow(ctx context.Context) error {
	reporting, done := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	defer reporter.Wait()
	defer done()
	reporter.Go(func() { v.reportUntil(reporting) })
	if v.once {
		return v.job.Once(ctx)
	}
	return v.job.Run(ctx, v.interval, v.printProgressIfDue)
}

// mirrorProblem wraps an error of package mirror for the user.
func mirrorProblem(what string, err error) error {
	return &problem.Error{ID: mirrorID(err), What: what, Err: messageOnly(err)}
}

// messageOnly returns an error with the text of err, which wraps nothing. If cli.App.Report found a known cause in the
// chain, it would print only that cause, and drop the words that name the side or the stream that has failed.
func messageOnly(err error) error { return errors.New(err.Error()) }

// mirrorID returns the error number for an error of package mirror.
func mirrorID(err error) explain.ID {
	switch {
	case errors.Is(err, mirror.ErrAnew), errors.Is(err, mirror.ErrDiverged):
		return explain.MirrorAnew
	case errors.Is(err, mirror.ErrNoMirror):
		return explain.MirrorTaken
	}
	return explain.MirrorFailed
}

// state returns the mirror's current progress.
func (v *mirroring) state() mirrorJSON {
	p := v.job.Progress()
	j := mirrorJSON{
		Time:          time.Now().UTC(),
		Stream:        v.name,
		Copied:        p.Copied,
		BehindSeconds: v.secondsBehind(p),
		Consumers:     p.Consumers,
	}
	if v.name == "" { // a standby
		j.Streams = new(len(v.streams()))
	}
	if !p.Complete.IsZero() {
		j.Complete = prose.TimeOf(p.Complete)
	}
	if p.Known {
		j.Behind = &p.Behind
	}
	if p.Err != nil {
		j.Problem = p.Err.Error()
	}
	return j
}

func (v *mirroring) secondsBehind(p mirror.Progress) float64 {
	return time.Since(cmp.Or(p.AsOf, v.began)).Round(time.Millisecond).Seconds()
}

// reportUntil prints the progress until ctx ends, so that the user also sees it during a long round.
func (v *mirroring) reportUntil(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if time.Since(v.began) >= cli.LineInterval {
				v.printProgressIfDue()
			}
		case <-ctx.Done():
			return
		}
	}
}

// printProgress prints a line of progress now.
func (v *mirroring) printProgress() { v.report(true) }

// printProgressIfDue prints a line of progress if one is due: see report.
func (v *mirroring) printProgressIfDue() { v.report(false) }

// report prints a line of progress if always is set, if the mirror has just failed or recovered, or if a standby
// has just completed its first copy. Otherwise it prints one every few seconds, and in the text format only while
// the mirror is busy.
func (v *mirroring) report(always bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	j := v.state()
	last := &v.last
	normalLag := (v.interval + cli.LineInterval).Seconds()
	late := j.BehindSeconds > normalLag
	changed := j.Copied != last.Copied || j.Consumers != last.Consumers
	wasBehind := last.BehindSeconds > normalLag || last.Behind == nil || *last.Behind > 0
	busy := changed || j.Problem != "" || late || wasBehind
	failedOrRecovered := (j.Problem == "") != (last.Problem == "")
	firstCopyDone := j.Streams != nil && j.Complete != nil && last.Complete == nil
	tooSoon := j.Time.Sub(last.Time) < cli.LineInterval
	idleText := !busy && v.view.Is(cli.FormatText)
	due := always || failedOrRecovered || firstCopyDone || (!tooSoon && !idleText)
	if !due {
		return
	}
	*last = j
	out := v.target.App.Out
	if v.view.Is(cli.FormatJSON) {
		_ = json.NewEncoder(out).Encode(j) // the mirror continues even if nobody reads its output
		return
	}
	label := j.Stream
	if j.Streams != nil {
		label = prose.Plural(*j.Streams, "stream")
	}
	text := fmt.Sprintf("%s: copied %s and %s",
		label, prose.Plural(j.Copied, "record"), prose.Plural(j.Consumers, "consumer"))
	lag := prose.Span(time.Duration(j.BehindSeconds * float64(time.Second)))
	switch {
	case j.Problem != "":
		text += fmt.Sprintf("; lag %s; trying again: %s", lag, j.Problem)
	case j.Behind == nil:
		text += "; waiting for an answer"
	case j.Streams != nil && j.Complete != nil:
		text += "; " + completeText(*j.Complete)
	case j.Streams != nil && *j.Behind == 0:
		text += "; the first copy is under way"
	case *j.Behind > 0:
		text += fmt.Sprintf("; lag up to %s and %s", prose.Plural(*j.Behind, "record"), lag)
	case late:
		text += fmt.Sprintf("; has what the source had %s ago", lag)
	default:
		text += "; up to date"
	}
	fmt.Fprintln(out, text)
}
