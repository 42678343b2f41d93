package records

import (
	"context"
	"errors"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// sink is the destination of the records that sub reads: stdout, or the command of --exec. It returns
// errRedelivered, errInterrupted, or an error that is ready to show to the user.
type sink interface {
	put(ctx context.Context, r *client.Record) error
	close(ctx context.Context) error
}

var (
	errRedelivered = errors.New("the job has failed, and the queue delivers it again") // reading continues
	errInterrupted = errors.New("the user has ended the command before a record was taken")
)

// sink returns a sink that may buffer, for reading without a consumer. write formats one record.
func (v *sub) sink(write func([]byte, *client.Record) []byte) sink {
	if v.exec != "" {
		return v.runner(write)
	}
	v.App.ExactIfPiped()
	return &printer{out: cli.NewOutput(v.App.Out), write: write}
}

// directSink returns a sink that buffers nothing, and the pipe behind it, which may be nil.
func (v *sub) directSink(write func([]byte, *client.Record) []byte) (sink, *pipe) {
	if v.exec != "" {
		return v.runner(write), nil
	}
	v.App.ExactIfPiped()
	to := v.App.Out
	piped := pipeBehind(to)
	if piped != nil {
		to = piped
	}
	out := cli.NewOutput(to)
	out.Direct = true
	return &printer{out: out, write: write}, piped
}

// printer writes records to the output.
type printer struct {
	out   *cli.Output
	write func([]byte, *client.Record) []byte
}

func (p *printer) put(_ context.Context, r *client.Record) error {
	return outputFailed(p.out.Append(func(b []byte) []byte { return p.write(b, r) }))
}

func (p *printer) close(context.Context) error { return outputFailed(p.out.Close()) }

// outputFailed wraps an error of the output for the user. It returns nil for nil.
func outputFailed(err error) error {
	if err == nil {
		return nil
	}
	return &problem.Error{ID: explain.OutputFailed, What: "writing the records failed", Err: err}
}
