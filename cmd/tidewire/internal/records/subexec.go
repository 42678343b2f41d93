package records

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// runner runs the command of --exec for each record. A record reaches it only on stdin and in the environment, so the
// shell never parses one.
type runner struct {
	app        *cli.App
	command    string
	write      func([]byte, *client.Record) []byte // appends a record as the command gets it on stdin
	keyOnStdin bool                                // stdin is JSON, which includes the key
	deliveries *int                                // the delivery count of the current job; nil outside a queue
	input      []byte                              // reused buffer for stdin
}

// jobError says that the command has failed for one record, and may succeed for others.
type jobError struct{ error }

// The exit codes with which sh says that it cannot run a command. Every record would fail.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// mostKeyBytes keeps a variable below the 128 KiB that Linux allows.
const mostKeyBytes = 64 << 10

// signalGrace is how long sub waits for its own signal after the command has failed. Ctrl-C and service managers signal
// both, and the command may be faster.
const signalGrace = 20 * time.Millisecond

func (v *sub) runner(write func([]byte, *client.Record) []byte) *runner {
	return &runner{app: v.App, command: v.exec, write: write, keyOnStdin: v.view.Is(cli.FormatJSON)}
}

// put runs the command for one record. It lets the command finish even if ctx ends, so that a worker stops only
// between two jobs.
func (x *runner) put(ctx context.Context, r *client.Record) error {
	err := x.run(r)
	if err == nil {
		return nil
	}
	if !backoff.Sleep(ctx, signalGrace) {
		return errInterrupted
	}
	return &problem.Error{
		ID:   explain.CommandFailed,
		What: "the record at " + placeOf(r) + " was not processed",
		Err:  err,
	}
}

func (x *runner) run(r *client.Record) error {
	variables, err := x.variables(r)
	if err != nil {
		return jobError{err}
	}
	// Stdin is a file. With a pipe, the command would mistake a partial record for a complete one if sub were killed.
	stdin, err := namelessFile()
	if err != nil {
		return err
	}
	defer stdin.Close()
	x.input = x.write(x.input[:0], r)
	if _, err := stdin.WriteAt(x.input, 0); err != nil {
		return err
	}
	cmd := exec.Command("/bin/sh", "-c", x.command)
	cmd.Env = append(cmd.Environ(), variables...)
	cmd.Stdin = stdin
	cmd.Stdout = cli.Unescaped(x.app.Out)
	cmd.Stderr = cli.Unescaped(x.app.Err)
	err = cmd.Run()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case !exited:
		return err
	case exit.ExitCode() == exitNotFound, exit.ExitCode() == exitNotExecutable:
		return fmt.Errorf("sh cannot run the command of --exec (%v)", exit)
	case pipeBehind(x.app.Out).closed(): // every further job would fail too
		return errReaderGone
	}
	return jobError{fmt.Errorf("the command of --exec has failed (%v)", exit)}
}

// variables returns the environment variables that describe a record to the command.
func (x *runner) variables(r *client.Record) ([]string, error) {
	key := r.Key
	if len(key) > mostKeyBytes || bytes.IndexByte(key, 0) >= 0 {
		if !x.keyOnStdin {
			return nil, errors.New("its key has a zero byte or over 64 KiB, so no variable can hold it: " +
				"with --json, the command gets the key on stdin")
		}
		key = nil
	}
	deliveries := ""
	if x.deliveries != nil {
		deliveries = strconv.Itoa(*x.deliveries)
	}
	return []string{
		"TIDEWIRE_RECORD_SUBJECT=" + r.Subject,
		"TIDEWIRE_RECORD_KEY=" + string(key),
		"TIDEWIRE_RECORD_TIME=" + r.Time().UTC().Format(cli.TimeLayout),
		"TIDEWIRE_RECORD_STREAM=" + r.Stream,
		"TIDEWIRE_RECORD_PARTITION=" + strconv.FormatUint(uint64(r.Partition), 10),
		"TIDEWIRE_RECORD_OFFSET=" + strconv.FormatUint(r.Offset, 10),
		"TIDEWIRE_RECORD_DELIVERIES=" + deliveries,
	}, nil
}

func (x *runner) close(context.Context) error { return nil }

func placeOf(r *client.Record) string {
	return fmt.Sprintf("offset %d of %s", r.Offset, r.PartitionID())
}
