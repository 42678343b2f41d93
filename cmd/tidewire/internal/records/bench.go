package records

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const benchLong = `Measure a node from outside, as a client sees it.

pub  publishes, at a fixed --rate or as fast as it goes, and times the acks
sub  replays what is stored under a filter and checks every CRC and every offset
rtt  publishes at a fixed rate and times each record until a consumer has it

At a fixed rate latency counts from the time a record was meant to be sent, so that a
stalled node cannot hide what it did to the records that had to wait. What happens in the
warm-up is in none of the figures. Client and node share this machine if the node runs on it.`

// BenchCommand returns `tidewire bench`.
func BenchCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure how fast a node is",
		Long:  benchLong,
		Example: `  tidewire bench pub --disk ./tidewire-data
  tidewire bench sub
  tidewire bench rtt --rate 1000`,
	}
	c.AddCommand(benchPubCommand(a), benchSubCommand(a), benchRttCommand(a))
	return c
}

// benchRun has the connection, flags and output that the three workloads share.
type benchRun struct {
	*cli.Connection
	disk string
	view *cli.View
}

func newBenchRun(a *cli.App, c *cobra.Command) *benchRun {
	r := &benchRun{Connection: a.Connection(c)}
	c.Flags().StringVar(&r.disk, "disk", "", "first measure 4 KiB write+fdatasync in `DIR`, the node's data directory say")
	a.ProgressFlags(c)
	r.view = a.View(c, benchJSON{})
	return r
}

// benchJSON is the result of bench, as --json prints it.
type benchJSON struct {
	*bench.Result
	PerSecond    float64     `json:"records_per_s" doc:"throughput"`
	MiBPerSecond float64     `json:"mib_per_s" doc:"throughput"`
	Durability   string      `json:"durability" doc:"what every ack rests on; empty for sub"`
	Disk         *bench.Disk `json:"disk,omitempty" doc:"with --disk"`
	Node         string      `json:"node" doc:"its address"`
	CPUs         int         `json:"cpus" doc:"of the machine of the client"`
	Go           string      `json:"go" doc:"version of Go"`
	Platform     string      `json:"platform" doc:"operating system and processor"`
	Version      string      `json:"version" doc:"of this binary"`
}

// run measures the disk if --disk asks for that, runs the workload work and prints the result. work counts its
// records in the atomic that it gets. expected comes from byTime or byCount, and drives the progress bar.
func (r *benchRun) run(
	c *cobra.Command,
	expected func(done uint64, took time.Duration) (total int64),
	work func(context.Context, *atomic.Uint64) (*bench.Result, error),
) error {
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	if err := r.checkReachable(ctx); err != nil {
		return err
	}
	var disk *bench.Disk
	if r.disk != "" {
		var err error
		disk, err = bench.MeasureDisk(r.disk, 4<<10)
		if err != nil {
			return &problem.Error{
				ID:   explain.DiskNotMeasured,
				What: "the disk could not be measured",
				Err:  err,
				Todo: "give --disk a directory that you may write to",
			}
		}
	}
	var done atomic.Uint64
	began := time.Now()
	bar := r.App.Progress(c.Name(), expected(0, 0), func() (int64, string) {
		n := done.Load()
		progress := expected(n, time.Since(began))
		rate := prose.Rate(float64(n) / time.Since(began).Seconds())
		return progress, fmt.Sprintf("%s, %s", prose.Plural(n, "record"), rate)
	})
	res, err := work(ctx, &done)
	bar.Stop()
	interrupted := ctx.Err() != nil
	switch {
	case interrupted && (res == nil || res.Records == 0):
		return r.noResultError(done.Load(), time.Since(began))
	case interrupted:
		fmt.Fprintln(r.App.Err, "interrupted; this is what was measured until then")
	case err != nil:
		return &problem.Error{ID: explain.BenchUnfinished, What: "the benchmark did not finish", Err: r.Blamed(err)}
	}
	result := benchJSON{
		Result:       res,
		PerSecond:    res.PerSecond(),
		MiBPerSecond: res.BytesPerSecond() / (1 << 20),
		Durability:   durability(res),
		Disk:         disk,
		Node:         r.Address(),
		CPUs:         runtime.NumCPU(),
		Go:           runtime.Version(),
		Platform:     runtime.GOOS + "/" + runtime.GOARCH,
		Version:      r.App.Version,
	}
	return r.view.Print(result, func() { r.print(res, disk) })
}

// options returns the client options for a benchmark that publishes. Close may be brief, because the benchmark has
// waited for its acks before.
func (r *benchRun) options() []client.Option {
	return append(r.Proof.Options(), client.WithFailFast(true), client.WithCloseTimeout(100*time.Millisecond))
}

// noResultError explains why an interrupted run has no result. answered counts the records of the warm-up.
func (r *benchRun) noResultError(answered uint64, took time.Duration) error {
	p := &problem.Error{
		ID:   explain.BenchInterrupted,
		What: fmt.Sprintf("interrupted after %s: nothing was measured", prose.Span(took)),
	}
	if answered > 0 {
		p.Err = fmt.Errorf("%s came back, all of the warm-up", prose.Plural(answered, "record"))
		return p
	}
	p.Err = errors.New("nothing was acknowledged or read")
	p.Todo = "if it was longer than --warmup, see with `tidewire health` what keeps the node from it"
	if why := r.Trouble(); why != nil {
		p.Err = fmt.Errorf("nothing was acknowledged: %w", why)
		p.Todo = ""
	}
	return p
}

// checkReachable returns an error unless a node answers within --timeout.
func (r *benchRun) checkReachable(ctx context.Context) error {
	cl, err := r.Connect(ctx)
	if err != nil {
		return err
	}
	return cl.Close()
}

func durability(r *bench.Result) string {
	if r.Voters == 0 {
		return ""
	}
	return "every ack: " + cli.RestsOn(r.Quorum, r.Voters)
}

// print writes the result as text. disk may be nil.
func (r *benchRun) print(res *bench.Result, disk *bench.Disk) {
	shape := fmt.Sprintf("%s of %s on %s, %s", prose.Plural(res.Records, "record"), prose.Size(res.Bytes/res.Records),
		res.Subject, prose.Plural(res.Partitions, "partition"))
	load := prose.Plural(res.Connections, "connection")
	if res.InFlight > 0 {
		load += fmt.Sprintf(", %s in flight on each", prose.Count(res.InFlight))
	}
	switch {
	case res.Batch == 1:
		load += ", a record a batch"
	case res.Batch == 65535:
		load += ", batches of what has queued"
	case res.Batch > 0:
		load += fmt.Sprintf(", batches of up to %s records", prose.Count(res.Batch))
	}
	if res.Rate > 0 {
		load += ", at " + prose.Rate(res.Rate)
	} else if res.Workload == "pub" {
		load += ", flat out"
	}
	rows := [][]string{{"workload", shape}, {"", load}}
	if d := durability(res); d != "" {
		rows = append(rows, []string{"durability", d})
	} else {
		gaps := "none"
		if res.Gaps > 0 {
			gaps = prose.Plural(res.Gaps, "offset") + " passed over by the filter"
		}
		rows = append(rows, []string{"checked", "CRC of every batch, offset of every record; gaps: " + gaps})
	}
	throughput := fmt.Sprintf("%s, %s/s, in %s",
		prose.Rate(res.PerSecond()), prose.Size(uint64(res.BytesPerSecond())), prose.Span(res.Took))
	rows = append(rows, []string{"throughput", throughput})
	if l := res.Latency; l != nil {
		latency := "p50 " + prose.Span(l.P50) + "  p90 " + prose.Span(l.P90) + "  p99 " + prose.Span(l.P99) +
			"  p99.9 " + prose.Span(l.P999) + "  max " + prose.Span(l.Max)
		rows = append(rows, []string{"latency", latency}, []string{"", "from " + res.From})
	}
	if disk != nil {
		syncs := fmt.Sprintf("4 KiB write+fdatasync p50 %s  p99 %s  in %s, just before",
			prose.Span(disk.Latency.P50), prose.Span(disk.Latency.P99), disk.Dir)
		rows = append(rows, []string{"disk", syncs})
	}
	host, _ := os.Hostname()
	machine := fmt.Sprintf("%s, %s, %s, node %s",
		prose.OrDash(host), prose.Plural(runtime.NumCPU(), "CPU"), runtime.Version(), r.Address())
	rows = append(rows, []string{"machine", machine})
	if res.Stream != "" {
		cleanup := fmt.Sprintf("stream %s keeps what was published; `tidewire stream rm %s --purge` removes the stream",
			res.Stream, res.Stream)
		rows = append(rows, []string{"cleanup", cleanup})
	}
	r.App.Details(rows)
}

// byTime returns a function that measures a run's progress in milliseconds. Called with an elapsed time of 0, the
// function returns the total.
func byTime(total time.Duration) func(uint64, time.Duration) int64 {
	return func(_ uint64, took time.Duration) int64 {
		if took == 0 {
			return total.Milliseconds()
		}
		return min(took, total).Milliseconds()
	}
}

// byCount returns a function that measures a run's progress in records. Called with an elapsed time of 0, the
// function returns the total, which is 0 if it is not known.
func byCount(total uint64) func(uint64, time.Duration) int64 {
	return func(done uint64, took time.Duration) int64 {
		if took == 0 {
			return int64(total)
		}
		return int64(done)
	}
}
