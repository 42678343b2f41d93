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

// benchRttCommand returns `tidewire bench rtt`, which measures the latency from a publish to its delivery.
func benchRttCommand(a *cli.App) *cobra.Command {
	var cfg bench.RoundTripConfig
	size := cli.ByteCount(128)
	var r *benchRun
	c := &cobra.Command{
		Use:     "rtt",
		Short:   "Publish at a fixed rate and time each record until a consumer has it",
		Example: "  tidewire bench rtt\n  tidewire bench rtt --rate 20000 --duration 30s",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if cfg.Rate <= 0 {
				return cli.Usage(c, fmt.Errorf("--rate %v is not above 0: a round trip is timed at a fixed rate", cfg.Rate))
			}
			cfg.Size = int(min(size, 1<<30))
			if size == 0 {
				return cli.Usage(c, errors.New("--size 0 is below 16"))
			}
			if cfg.Warmup == 0 {
				cfg.Warmup = -1 // no warm-up; 0 would mean the default
			}
			if err := wire.ValidSubject(cfg.Subject); err != nil {
				return cli.Usage(c, err)
			}
			cfg.Server = r.Address()
			expected := byTime(cfg.Duration + max(cfg.Warmup, 0))
			return r.run(c, expected, func(ctx context.Context, done *atomic.Uint64) (*bench.Result, error) {
				cfg.Progress = done
				cfg.Timeout = r.Timeout
				cfg.Options = r.options()
				return bench.RoundTrip(ctx, cfg)
			})
		},
	}
	r = newBenchRun(a, c)
	f := c.Flags()
	f.StringVar(&cfg.Subject, "subject", "bench-rtt", "`SUBJECT` to use; a stream is created if none captures it, and stays")
	f.Var(&size, "size", "`BYTES` of a value, at least 16")
	f.Float64Var(&cfg.Rate, "rate", 1000, "records a second")
	f.BoolVar(&cfg.AtLeader, "at-leader", false, "receive from the leader, not from a follower")
	f.DurationVar(&cfg.Duration, "duration", 10*time.Second, "how long to measure")
	f.DurationVar(&cfg.Warmup, "warmup", time.Second, "how long to run before that")
	return c
}
