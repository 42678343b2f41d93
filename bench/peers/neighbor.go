package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bench"
)

// neighborCommand is the argument that makes this binary a noisy neighbor: a process that publishes batches to a second
// stream at full speed. It is a separate process, so that it does not delay the goroutines of the measured client.
const neighborCommand = "neighbor"

// runNeighbor runs the job that arg holds as JSON, until its input is closed. It prints the number of acks twice: after
// the first ack, and at the end.
func runNeighbor(ctx context.Context, arg string, in io.Reader, out io.Writer) error {
	var j job
	if err := json.Unmarshal([]byte(arg), &j); err != nil {
		return err
	}
	var acks atomic.Uint64
	ended := make(chan error, 2)
	go func() { ended <- publishBatches(ctx, j, 0, &acks) }()
	go func() {
		for acks.Load() == 0 {
			time.Sleep(time.Millisecond)
		}
		fmt.Fprintln(out, acks.Load())
		_, err := io.Copy(io.Discard, in)
		fmt.Fprintln(out, acks.Load())
		ended <- err
	}()
	return <-ended
}

// publishBatches publishes records to the second stream; if records is 0, until ctx ends. It counts in acks, which may
// be nil.
func publishBatches(ctx context.Context, j job, records uint64, acks *atomic.Uint64) error {
	system, err := systemNamed(j.System)
	if err != nil {
		return err
	}
	spec := fillSpec(j.Spec)
	spec.Client = map[string]string{"jetstream": "fast", "jetstream-always": "atomic"}[j.System] // their fastest
	_, err = bench.Publish(ctx, bench.PublishConfig{
		Subject:    idleStream(0),
		InFlight:   spec.InFlight,
		Size:       spec.Size,
		Partitions: j.Spec.Partitions,
		Records:    records,
		Duration:   24 * time.Hour,
		Warmup:     -1,
		Progress:   acks,
		Timeout:    answerTimeout,
		Dial:       func(ctx context.Context) (bench.Publisher, error) { return system.Publisher(ctx, j.Address, spec) },
	})
	return err
}

// startNeighbor starts the neighbor of a job, if it has one, and waits for its first ack. stop ends it, and returns how
// many acks it has got since then.
func startNeighbor(ctx context.Context, j job) (stop func() (uint64, error), err error) {
	if !j.Spec.Neighbor {
		return func() (uint64, error) { return 0, nil }, nil
	}
	arg, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	cmd := selfCommand(ctx, neighborCommand, string(arg))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	var first, last uint64
	if _, err := fmt.Fscanln(out, &first); err != nil {
		return nil, fmt.Errorf("the neighbor did not start: %w", errors.Join(err, cmd.Wait()))
	}
	return func() (uint64, error) {
		_ = in.Close()
		_, err := fmt.Fscanln(out, &last)
		return last - first, errors.Join(err, cmd.Wait())
	}, nil
}
