package copies

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
)

// mirrorJSON is a line of the progress of a mirror.
type mirrorJSON struct {
	Time          time.Time `json:"time" doc:"when the line was printed"`
	Stream        string    `json:"stream" doc:"name of the stream"`
	Copied        uint64    `json:"copied" doc:"records that this command has copied"`
	Behind        *uint64   `json:"behind_records,omitempty" doc:"at most so many records were missing at the target when the source last answered; absent until that is known"`
	BehindSeconds float64   `json:"behind_s" doc:"the target has everything that the source had so many seconds ago; until that is known, the time since the command began"`
	Consumers     int       `json:"consumers" doc:"consumers whose committed offsets are copied"`
	Problem       string    `json:"problem,omitempty" doc:"why the last attempt has failed; the command tries again"`
}

// mirroring is the command mirror.
type mirroring struct {
	*mirrorSides
	view     *cli.View
	once     bool
	replicas int
	interval time.Duration
	metrics  string

	mirror *mirror.Mirror
	began  time.Time

	mu   sync.Mutex // guards last and the output
	last mirrorJSON
}

// MirrorCommand returns `tidewire mirror`.
func MirrorCommand(a *cli.App) *cobra.Command {
	v := new(mirroring)
	c := &cobra.Command{
		Use:   "mirror STREAM --from SOURCE",
		Short: "Copy a stream from Kafka, NATS or another cluster, and follow it",
		Long: `Copy a topic of Kafka, or a stream of a NATS server or another Tidewire cluster, and keep the
copy up to date until you stop the command. The copy has the same name, settings, offsets, times
and headers, and the consumers with their committed offsets. The offset of a NATS message is its
sequence minus 1. From Kafka, the command copies the committed records and the offsets of
groups; for groups, the target needs the setting kafka.enabled.

The copy takes no publishes until "tidewire mirror promote" ends the mirror. The command
changes no record and no committed offset at the source. It waits while a side is down. If it is
stopped or killed, run it again: it continues without duplicates.

Records that the source deletes, purges or erases after they were copied stay at the target,
until its own retention deletes them. For each consumer, only the offset of its first unacked
record is copied, so later records are redelivered.

The command copies records of up to 16 MiB, and stops at a larger one. With --oversize, it saves
that record in files, and continues after it.

A NATS source gets credentials from the URL, from NATS_USER and NATS_PASSWORD, from NATS_TOKEN,
or from the --nats flags. A Kafka source gets them from the URL, from KAFKA_USER and
KAFKA_PASSWORD, or from the --kafka flags; kafka+tls:// or --kafka-ca turns TLS on. --certs and
--token-file are for the target.

The exit code is 0 after Ctrl-C, after a promotion, and with --once when all is copied.`,
		Example: "  tidewire mirror orders --from kafka://old1:9092,old2:9092 --to 127.0.0.1:7420\n" +
			"  tidewire mirror ORDERS --from nats://old:4222 --to 127.0.0.1:7420 --to-nats 127.0.0.1:4222\n" +
			"  tidewire mirror orders --from production --to standby --json\n  tidewire mirror promote orders --from production --to standby",
		Args:        cobra.ExactArgs(1),
		Annotations: map[string]string{cli.CountsArguments: "yes"},
		RunE:        func(c *cobra.Command, args []string) error { return v.run(c, args[0]) },
	}
	v.mirrorSides = newMirrorSides(a, c)
	f := c.Flags()
	f.BoolVar(&v.once, "once", false, "copy what the source has, and exit; the copy stays a mirror")
	f.IntVar(&v.replicas, "replicas", 0, "keep a new mirror on `N` nodes; default: 3, or all nodes if there are fewer")
	f.DurationVar(&v.interval, "interval", time.Second, "how long to wait before asking the source for more")
	f.StringVar(&v.metrics, "metrics", "", "serve the lag for Prometheus at `ADDRESS`, without TLS")
	v.target.CompleteStreams(c)
	v.view = a.View(c, mirrorJSON{}, cli.FormatText, cli.FormatJSON)
	c.AddCommand(mirrorPromoteCommand(a))
	return c
}

func (v *mirroring) run(c *cobra.Command, stream string) (err error) {
	a := v.target.App
	switch {
	case v.from == "":
		return cli.Usage(c, errors.New("--from is missing: give a kafka:// or nats:// URL, a context, or the address of a node"))
	case v.replicas < 0 || v.replicas > 255:
		return cli.Usage(c, fmt.Errorf("--replicas %d is not 1 to 255", v.replicas))
	case v.interval < time.Millisecond:
		return cli.Usage(c, fmt.Errorf("--interval %v is below 1ms", v.interval))
	}
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	defer v.close()
	v.began = time.Now()
	if v.mirror, err = v.openTarget(c, ctx, stream, func(text string) { fmt.Fprintln(a.Err, "note: "+text) }); err != nil {
		return err
	}
	source, err := v.openSource(ctx, v.mirror)
	if err != nil {
		return err
	}
	if err := v.serveMetrics(); err != nil {
		return &problem.Error{ID: explain.MirrorFailed, What: "cannot serve metrics at " + v.metrics, Err: err, Todo: "give --metrics a free address, such as 127.0.0.1:9420"}
	}
	created, err := v.mirror.Create(ctx, source, v.replicas)
	if errors.Is(err, mirror.ErrNeedsNATS) {
		return cli.Usage(c, fmt.Errorf("%w: give --to-nats with the NATS address of the target, or --no-consumers", err))
	} else if err != nil {
		return mirrorProblem("stream "+stream+" is not mirrored", err)
	}
	if created {
		fmt.Fprintf(a.Err, "created stream %s as a mirror of %s\n", stream, source)
		fmt.Fprintln(a.Err, "note: "+mirror.RemovalsStay)
	}
	reporting, done := context.WithCancel(ctx)
	var reporter sync.WaitGroup
	reporter.Go(func() { v.reportUntil(reporting) })
	if v.once {
		err = v.mirror.Once(ctx)
	} else {
		err = v.mirror.Run(ctx, v.interval, func() { v.report(false) })
	}
	done()
	reporter.Wait()
	switch {
	case ctx.Err() != nil && v.once:
		return problem.Silent(problem.ExitInterrupted)
	case ctx.Err() != nil:
		fmt.Fprintf(a.Err, "stopped; stream %s is still a mirror, and the same command continues\n", stream)
	case err != nil:
		return mirrorProblem("the mirror of stream "+stream+" has stopped", err)
	case v.once:
		v.report(true)
	default:
		fmt.Fprintf(a.Err, "stream %s was promoted: the mirror has ended\n", stream)
	}
	return nil
}

func mirrorProblem(what string, err error) error {
	return &problem.Error{ID: mirrorID(err), What: what, Err: errors.New(err.Error())} // the words for a client's error would hide the side
}

func mirrorID(err error) explain.ID {
	switch {
	case errors.Is(err, mirror.ErrAnew), errors.Is(err, mirror.ErrDiverged):
		return explain.MirrorAnew
	case errors.Is(err, mirror.ErrNoMirror):
		return explain.MirrorTaken
	}
	return explain.MirrorFailed
}

// state returns how far the mirror is.
func (v *mirroring) state() mirrorJSON {
	p := v.mirror.Progress()
	if p.AsOf.IsZero() {
		p.AsOf = v.began
	}
	j := mirrorJSON{Time: time.Now().UTC(), Stream: v.mirror.Name, Copied: p.Copied, BehindSeconds: time.Since(p.AsOf).Round(time.Millisecond).Seconds(), Consumers: p.Consumers}
	if p.Known {
		j.Behind = &p.Behind
	}
	if p.Err != nil {
		j.Problem = p.Err.Error()
	}
	return j
}

// reportUntil reports during rounds that take long.
func (v *mirroring) reportUntil(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if time.Since(v.began) >= cli.LineInterval {
				v.report(false)
			}
		case <-ctx.Done():
			return
		}
	}
}

// report prints a line: always, or if the mirror has begun, failed or recovered. Otherwise it prints one every few seconds, and as text
// only while something happens.
func (v *mirroring) report(always bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	j, last := v.state(), &v.last
	usual := (v.interval + cli.LineInterval).Seconds()
	late := j.BehindSeconds > usual
	busy := j.Copied != last.Copied || j.Consumers != last.Consumers || j.Problem != "" || late || last.BehindSeconds > usual || last.Behind == nil || *last.Behind > 0
	if !always && (j.Problem == "") == (last.Problem == "") && (j.Time.Sub(last.Time) < cli.LineInterval || !busy && v.view.Is(cli.FormatText)) {
		return
	}
	*last = j
	out := v.target.App.Out
	if v.view.Is(cli.FormatJSON) {
		_ = json.NewEncoder(out).Encode(j) // the mirror goes on without its reader
		return
	}
	text := fmt.Sprintf("%s: copied %s and %s", j.Stream, prose.Plural(j.Copied, "record"), prose.Plural(j.Consumers, "consumer"))
	lag := prose.Span(time.Duration(j.BehindSeconds * float64(time.Second)))
	switch {
	case j.Problem != "":
		text += fmt.Sprintf("; lag %s; trying again: %s", lag, j.Problem)
	case j.Behind == nil:
		text += "; waiting for an answer"
	case *j.Behind > 0:
		text += fmt.Sprintf("; lag up to %s and %s", prose.Plural(*j.Behind, "record"), lag)
	case late:
		text += fmt.Sprintf("; has what the source had %s ago", lag)
	default:
		text += "; up to date"
	}
	fmt.Fprintln(out, text)
}

// serveMetrics serves the lag until the command ends, if --metrics says so.
func (v *mirroring) serveMetrics() error {
	if v.metrics == "" {
		return nil
	}
	l, err := net.Listen("tcp", v.metrics)
	if err != nil {
		return err
	}
	all := prometheus.NewRegistry()
	gauge := func(name, help string, value func() float64) {
		all.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"stream": v.mirror.Name}}, value))
	}
	gauge("tidewire_mirror_behind_seconds", "The target has everything that the source had so many seconds ago.", func() float64 { return v.state().BehindSeconds })
	gauge("tidewire_mirror_behind_records", "At most so many records were missing at the target when the source last answered.",
		func() float64 { return float64(v.mirror.Progress().Behind) })
	server := &http.Server{Handler: promhttp.HandlerFor(all, promhttp.HandlerOpts{}), ReadHeaderTimeout: v.target.Timeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // it ends with Close
	v.closers = append(v.closers, func() { _ = server.Close(); serving.Wait() })
	return nil
}
