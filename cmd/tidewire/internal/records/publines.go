package records

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// warnOfLine warns, at most once, if the input lines will be stored differently than the user may expect.
func (v *pub) warnOfLine(number int, line []byte) {
	warning := ""
	switch {
	case v.quiet || v.warned:
		return
	case !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0:
		warning = "line " + prose.Count(number) +
			" is not text in UTF-8. Each line is stored as it is; --whole stores a file as one record"
	case number > 1: // the other checks look only at the first line
		return
	case bytes.IndexByte(bytes.TrimRight(line, "\r"), '\r') >= 0:
		warning = "line 1 contains a CR, but only LF ends a record; if CR ends your lines, convert them with tr '\\r' '\\n'"
	case bytes.HasSuffix(line, []byte("\r")):
		warning = "the lines end in CR LF, and each record keeps its CR"
	case bytes.HasPrefix(line, []byte(`{"stream":`)) && recordjson.Parse(line, &client.Message{}, &client.Message{}) == nil:
		warning = "each line is stored as it is; --from-json publishes the records that `tidewire sub --json` printed"
	default:
		return
	}
	v.warned = true
	fmt.Fprintln(v.App.Err, warning)
}

// publishLines publishes each line of the input, with the other fields of m. A tracker counts the acks, and can say
// after a failure which lines are stored.
func (v *pub) publishLines(ctx context.Context, cl *client.Client, m client.Message) error {
	t := newTracker()
	t.timeout = v.Timeout
	if v.waitsIfThrottled {
		t.throttled = cl.Throttled
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopWatching := t.watch(cancel)
	defer stopWatching()
	bar := v.App.Progress("published", inputSize(v.App.In), t.progress)

	// Read on another goroutine, so that a blocked terminal or pipe cannot keep the command from stopping.
	read := make(chan error, 1)
	input := &stoppableReader{r: inUTF8(v.App.In)}
	limit := recordjson.MaxLineBytes
	if !v.fromJSON {
		limit = wire.MaxRecord
	}
	in := cli.NewLineReader(input, limit)
	f := v.newFeeder(cl, m, t, cancel)
	go func() { read <- f.feed(ctx, in) }()
	var err error
	select {
	case err = <-read:
	case <-ctx.Done():
		err = context.Cause(ctx)
		blockedInRead, midLine := input.stop()
		switch {
		case !blockedInRead || inputSize(v.App.In) > 0: // a read from a file always returns
			<-read // wait until feed has handed over or refused its lines
		case midLine:
			t.refuse(in.Line) // an incomplete line is not published
		}
	}
	// After Ctrl-C, still flush the lines that were read. If ctx has ended for another reason, a record has failed or
	// no ack has come for too long, and waiting again changes nothing.
	interrupted := errors.Is(err, context.Canceled)
	if interrupted {
		err = nil
	}
	if interrupted || ctx.Err() == nil {
		flushErr := v.flush(ctx, cl)
		if err == nil {
			err = flushErr
		}
	}
	if f.run != nil {
		v.closeImport(ctx, f.run)
	}
	_ = cl.Close() // this fails the records that still have no ack
	bar.Stop()
	checked := f.run == nil || f.run.Checked()
	if !checked {
		t.distrustSkipped()
	}
	fate := t.fate()
	if f.run != nil && f.run.Applies() {
		fate = importFate(f.run, fate, err)
	}
	if err == nil {
		err = t.failure()
	}
	if isConflict(err) {
		return v.conflictProblem(err, t.summary(), t.mayHaveStored())
	}
	if s := t.summary(); s.Records > 0 || (err == nil && checked) {
		v.printSummary(s)
	}
	if err != nil {
		return v.linesProblem(v.Blamed(err), fate)
	}
	if interrupted && (t.refused() || !checked) {
		return &problem.Error{
			ID:   explain.NotAllStored,
			What: "interrupted: not every line was stored",
			Todo: fate.Text,
			Fate: fate,
			Code: problem.ExitInterrupted,
		}
	}
	return nil
}

// linesProblem converts the error that has stopped the lines to one that says which are stored.
func (v *pub) linesProblem(err error, fate *problem.Fate) error {
	switch {
	case errors.Is(err, errLaterLinesSkipped):
		return &problem.Error{
			ID:   explain.LineTooLong,
			What: "not every line was stored",
			Err:  err,
			Todo: splitAdvice + "; " + fate.Text,
			Fate: fate,
		}
	case errors.Is(err, recordjson.ErrNoRecord), errors.Is(err, recordjson.ErrNoEvent):
		return &problem.Error{
			ID:   explain.NoRecord,
			What: "not every line was stored",
			Err:  err,
			Todo: "correct the line; " + fate.Text,
			Fate: fate,
		}
	}
	p := &problem.Error{ID: explain.NotAllStored, What: "not every line was stored", Err: v.explainBadName(err), Fate: fate}
	if inner, ok := errors.AsType[*problem.Error](err); ok {
		p.Err = errors.New(inner.Error())
	}
	p.Todo = fate.Text
	if more := v.publishAdvice(err); more != "" {
		p.Todo += "\n" + more
	}
	return p
}

// errLaterLinesSkipped is wrapped by the error for a line that is too long for a record.
var errLaterLinesSkipped = errors.New("the lines after it were not published")

// flush waits for the last acks. If a failed record or a timeout has cancelled ctx meanwhile, it returns that cause.
func (v *pub) flush(ctx context.Context, cl *client.Client) error {
	flushCtx, stop := v.flushContext(ctx)
	err := cl.Flush(flushCtx)
	stop()
	if errors.Is(err, client.ErrSourceFinished) { // another run has stored the line; the tracker has any other error
		return nil
	}
	cause := context.Cause(ctx)
	if err != nil && cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// flushContext returns the context for waiting for the last acks. Until ctx ends, tracker.watch limits that wait.
// After that, --timeout does.
func (v *pub) flushContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), v.Timeout)
}

func (v *pub) printSummary(s pubSummary) {
	if !v.quiet {
		_ = v.view.Print(s, func() { fmt.Fprintln(v.App.Out, s) })
	}
}

// inputSize returns the size of the input if it is a regular file, and otherwise 0.
func inputSize(r io.Reader) int64 {
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return info.Size()
		}
	}
	return 0
}
