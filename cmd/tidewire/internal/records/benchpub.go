package records

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/proto/wire"
)

// benchPubCommand returns `tidewire bench pub`, which measures the throughput and ack latency of publishing.
func benchPubCommand(a *cli.App) *cobra.Command {
	var cfg bench.PublishConfig
	size := cli.ByteCount(128)
	var r *benchRun
	c := &cobra.Command{
		Use:   "pub",
		Short: "Publish and time the acks",
		Example: `  tidewire bench pub                                     # flat out, 500 records a batch
  tidewire bench pub --batch 1 --in-flight 64            # a record a frame
  tidewire bench pub --in-flight 1                       # one after the other: what a single ack takes
  tidewire bench pub --rate 50000 --duration 30s         # latency at a fixed rate
  tidewire bench pub --connections 16 --size 1024 --disk ./tidewire-data`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			f := c.Flags()
			cfg.Size = int(min(size, 1<<30))
			if size == 0 {
				return cli.Usage(c, errors.New("--size 0 is below 1"))
			}
			for _, name := range []string{"connections", "in-flight", "batch"} {
				if n, err := f.GetInt(name); err == nil && n < 1 {
					return cli.Usage(c, fmt.Errorf("--%s %d is below 1", name, n))
				}
			}
			if f.Changed("records") && cfg.Records == 0 {
				return cli.Usage(c, errors.New("--records 0 measures nothing: give 1 or more, or --duration"))
			}
			if f.Changed("records") && !f.Changed("duration") {
				cfg.Duration = 0
			}
			countsAllRecords := f.Changed("records") && !f.Changed("warmup") // --records 1000 stores exactly 1000
			if cfg.Warmup == 0 || countsAllRecords {
				cfg.Warmup = -1 // no warm-up; 0 would mean the default
			}
			if err := cfg.Validate(); err != nil {
				return cli.Usage(c, err)
			}
			if err := wire.ValidSubject(cfg.Subject); err != nil {
				return cli.Usage(c, err)
			}
			cfg.Server = r.Address()
			expected := byTime(cfg.Duration + max(cfg.Warmup, 0))
			if cfg.Duration == 0 {
				expected = byCount(cfg.Records)
			}
			return r.run(c, expected, func(ctx context.Context, done *atomic.Uint64) (*bench.Result, error) {
				cfg.Progress = done
				cfg.Timeout = r.Timeout
				cfg.Options = r.options()
				return bench.Publish(ctx, cfg)
			})
		},
	}
	r = newBenchRun(a, c)
	f := c.Flags()
	f.StringVar(&cfg.Subject, "subject", "bench",
		"`SUBJECT` to publish to; a stream is created if none captures it, and stays")
	f.IntVar(&cfg.Partitions, "partitions", 0, "of that stream (default as it is, or 1)")
	f.IntVar(&cfg.Connections, "connections", 1, "each sends from a goroutine of its own")
	f.IntVar(&cfg.InFlight, "in-flight", 20_000, "calls without an answer, on each connection; 1 waits for each ack")
	f.IntVar(&cfg.Batch, "batch", 500, "most records in a batch; 1 sends each in a frame of its own")
	f.Var(&size, "size", "`BYTES` of a value")
	f.Uint64Var(&cfg.Records, "records", 0, "measure `N` records instead of a time")
	f.DurationVar(&cfg.Duration, "duration", 10*time.Second,
		"how long to measure; a run that falls behind --rate takes longer")
	f.DurationVar(&cfg.Warmup, "warmup", time.Second, "how long to publish before that; with --records only if it is given")
	f.Float64Var(&cfg.Rate, "rate", 0, "records a second, over all connections (default flat out)")
	return c
}
