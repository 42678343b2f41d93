package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// lagFactor is how many times longer than other loads the lag is measured, because each copy cycle of a mirror is slow.
const lagFactor = 10

var (
	perRoundTrip = Metric{
		Name:  "copied in a round trip",
		Unit:  "MiB",
		Value: func(r *Run) float64 { return r.PerRoundTrip / (1 << 20) },
	}
	lag = Metric{
		Name:         "lag p99",
		Unit:         "ms",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return milli(r.Result.Latency.P99) },
	}
)

// mirrorCases returns the cases for `tidewire mirror` between two clusters with the given number of replicas. Each has
// variants with a network delay to the source and to the target.
func mirrorCases(prefix string, replicas int) []Case {
	// delays returns two variants for each round trip: the mirror's process is far from the source, or from the target.
	delays := func(roundTrips ...time.Duration) (all []Variant) {
		for _, d := range roundTrips {
			all = append(all,
				Variant{
					Name: fmt.Sprintf("%d ms from the source", d.Milliseconds()),
					Vary: func(s *Spec) { s.ToSource = d },
				},
				Variant{
					Name: fmt.Sprintf("%d ms from the target", d.Milliseconds()),
					Vary: func(s *Spec) { s.ToTarget = d },
				})
		}
		return all
	}
	return []Case{
		{
			Name:     prefix + "mirror of 1 partition",
			Spec:     Spec{Kind: catchUp, Size: 1 << 10, Replicas: replicas},
			Fill:     500_000,
			Metric:   perRoundTrip,
			Entries:  []Entry{{System: "tidewire"}},
			Goals:    []Goal{{Limit: 4}},
			Variants: delays(50*time.Millisecond, 150*time.Millisecond),
		},
		{
			Name:     prefix + "mirror of 100 partitions at 2,000/s",
			Spec:     Spec{Kind: follow, Size: 1 << 10, Replicas: replicas, Partitions: 100, Keys: 10_000, Rate: 2000},
			Metric:   lag,
			Entries:  []Entry{{System: "tidewire"}},
			Goals:    []Goal{{Limit: 1000}},
			Variants: delays(50 * time.Millisecond),
		},
	}
}

// delayMirrorTraffic simulates a round-trip time between the nodes and a mirror's process, until ctx ends. Other
// clients have no delay.
func delayMirrorTraffic(ctx context.Context, nodes []node, roundTrip time.Duration) (err error) {
	for i := 0; i < len(nodes) && roundTrip > 0; i++ {
		nodes[i].mirrorAddress, err = freeAddress()
		if err != nil {
			return err
		}
		l, err := net.Listen("tcp", nodes[i].forMirror())
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { l.Close() })
		go relay(ctx, l, roundTrip/2)
	}
	return nil
}

// forMirror returns the address at which a mirror's process reaches the node.
func (n node) forMirror() string {
	if n.mirrorAddress == "" {
		return n.address
	}
	return strings.Replace(n.mirrorAddress, nearHost, farHost, 1)
}

// mirror starts a second server of the same kind, and measures `tidewire mirror` from s to it.
func (in *runner) mirror(ctx context.Context, s **server, spec Spec) (*Run, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	source := *s
	dir := filepath.Join(source.dir, "standby")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	nodes, err := newNodes(dir, len(source.nodes))
	if err == nil {
		err = delayMirrorTraffic(ctx, nodes, spec.ToTarget)
	}
	if err != nil {
		return nil, err
	}
	target, err := startServer(ctx, source.system, dir, nodes)
	if err != nil {
		return nil, err
	}
	defer target.kill()
	t := source.system.(tidewire)
	// The creation of a replicated stream succeeds only once all nodes have joined.
	err = retryWhileForming(ctx, spec, func() error {
		return t.create(ctx, target, client.StreamConfig{Name: idleStream(0), Replicas: spec.Replicas})
	})
	if err != nil {
		return nil, err
	}
	reader, err := client.Connect(ctx, target.address)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	ended := make(chan struct{})
	defer func() { fail(nil); <-ended }()
	go func() {
		defer close(ended)
		fail(t.runCLI(ctx, source, "mirror", "--streams", streamName, "--from", source.nodes[0].forMirror(),
			"--to", nodes[0].forMirror()))
	}()
	run := new(Run)
	if spec.Kind == follow {
		run.Result, err = in.measureLag(ctx, source, reader, spec)
	} else {
		run.Result, err = measureCatchUp(ctx, reader, spec)
		if err == nil {
			run.PerRoundTrip = run.Result.BytesPerSecond() * (spec.ToSource + spec.ToTarget).Seconds()
		}
	}
	return run, cmp.Or(context.Cause(ctx), err)
}

// awaitCopy waits until the target has at least the given number of records, and returns how many it has.
func awaitCopy(ctx context.Context, target *client.Client, records uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	for {
		st, err := target.Stream(ctx, streamName)
		has := uint64(0)
		for _, p := range st.Partitions {
			has += p.HighWatermark
		}
		if has >= records {
			return has, nil
		}
		if ended := sleep(ctx, 10*time.Millisecond); ended != nil {
			return 0, errors.Join(ended, err)
		}
	}
}

// measureCatchUp measures from the first records at the target to the last one.
func measureCatchUp(ctx context.Context, target *client.Client, spec Spec) (*bench.Result, error) {
	first, err := awaitCopy(ctx, target, 1)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	_, err = awaitCopy(ctx, target, spec.Records)
	records := spec.Records - first
	return &bench.Result{
		Workload: catchUp,
		Size:     spec.Size,
		Records:  records,
		Bytes:    records * uint64(spec.Size),
		Took:     time.Since(began),
	}, err
}

// measureLag measures from the planned time of each publish at the source until a subscriber of the target has the record.
func (in *runner) measureLag(ctx context.Context, source *server, target *client.Client, spec Spec) (*bench.Result, error) {
	out, err := client.Connect(ctx, source.address)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	if _, err := out.Publish(ctx, message(spec.Size)); err != nil {
		return nil, err
	}
	if _, err := awaitCopy(ctx, target, 1); err != nil { // the mirror has started
		return nil, err
	}
	return bench.RoundTrip(ctx, bench.RoundTripConfig{
		Subject:  subject,
		Size:     spec.Size,
		Rate:     spec.Rate,
		Keys:     spec.Keys,
		Warmup:   explicitNone(lagFactor * in.length.warmup),
		Duration: lagFactor * in.length.measured,
		Timeout:  answerTimeout,
		Open: func(ctx context.Context) (*bench.Route, error) {
			sub, err := target.Subscribe(ctx, subject, client.FromFirst())
			if err != nil {
				return nil, err
			}
			return &bench.Route{
				Out:   out,
				Close: func() { _ = sub.Close() },
				Values: func(yield func([]byte, error) bool) {
					for r, err := range sub.All(ctx) {
						if !yield(r.Value, err) {
							return
						}
					}
				},
			}, nil
		},
	})
}
