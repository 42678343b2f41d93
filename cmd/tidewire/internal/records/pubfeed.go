package records

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/imports"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// feeder turns the lines of the input into records, and gives them to the client.
type feeder struct {
	*pub
	client    *client.Client
	tracker   *tracker
	cancel    context.CancelCauseFunc
	fromFlags client.Message // the fields that the command line sets for every record
	message   client.Message // of the current line

	run     *importRun // nil without --id
	idsOnly bool       // the cluster remembers no imports, so run gets no lines
}

func (v *pub) newFeeder(cl *client.Client, fromFlags client.Message, t *tracker, cancel context.CancelCauseFunc) *feeder {
	f := &feeder{pub: v, client: cl, tracker: t, cancel: cancel, fromFlags: fromFlags, message: fromFlags}
	f.message.Headers = slices.Clone(fromFlags.Headers) // recordjson.Parse writes over them
	if v.id != "" {
		f.run = v.startImport(f)
		t.answered = f.run.Answer
	}
	return f
}

// feed publishes one input line after the other, without waiting for the acks.
func (f *feeder) feed(ctx context.Context, in *cli.LineReader) error {
	plain := !f.fromJSON && !f.events
	for {
		text, err := in.Next()
		importing := f.run != nil && !f.idsOnly
		line := imports.Line{Number: in.Line, Text: text}
		switch {
		case errors.Is(err, io.EOF) && importing:
			return f.run.End(ctx)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil: // handled below
		case !plain && len(bytes.TrimSpace(text)) == 0:
			continue
		default:
			line.Message, err = f.Parse(in.Line, text)
		}
		if err != nil {
			f.tracker.refuse(in.Line)
			return f.lineError(ctx, in, err)
		}
		if plain {
			f.warnOfLine(in.Line, text)
		}
		if importing {
			err = f.addToImport(ctx, line)
		} else {
			err = f.publish(ctx, line)
		}
		if err != nil {
			return err
		}
	}
}

// Parse returns the message of a line, which is valid until the next call.
func (f *feeder) Parse(number int, text []byte) (m *client.Message, err error) {
	m = &f.message
	if f.id != "" {
		f.fromFlags.ID = imports.LineID(f.id, number)
	}
	switch {
	case f.events:
		err = recordjson.ParseEvent(text, &f.fromFlags, m)
	case f.fromJSON:
		err = recordjson.Parse(text, &f.fromFlags, m)
	default:
		m.Value = text
		m.ID = f.fromFlags.ID
	}
	return m, err
}

// publish publishes a line that is not part of an import.
func (f *feeder) publish(ctx context.Context, line imports.Line) error {
	done := f.tracker.handOver(line.Number, len(line.Text), len(line.Message.Value), noTicket, f.cancel)
	return f.handedOver(ctx, line, f.client.PublishAsync(ctx, *line.Message, done))
}

// handedOver takes the result of PublishAsync for a line, and returns the error for the user.
func (f *feeder) handedOver(ctx context.Context, line imports.Line, err error) error {
	if err == nil {
		return nil
	}
	f.tracker.takeBack(line.Number)
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	f.subject = line.Message.Subject
	if errors.Is(err, client.ErrTooLarge) && !f.fromJSON {
		return fmt.Errorf("line %s is too long: %s; %w",
			prose.Count(line.Number), prose.Unprefixed(err, client.ErrTooLarge.Error()), errLaterLinesSkipped)
	}
	return err
}

// lineError explains why the current line of in is not published.
func (v *pub) lineError(ctx context.Context, in *cli.LineReader, err error) error {
	at := "line " + prose.Count(in.Line)
	switch {
	case errors.Is(err, errStopped):
		return context.Cause(ctx)
	case recordjson.MayBeEvent(err):
		return fmt.Errorf("%s %w; if the lines are plain events, give SUBJECT and --events instead of --from-json", at, err)
	case errors.Is(err, recordjson.ErrNoRecord), errors.Is(err, recordjson.ErrNoEvent):
		return fmt.Errorf("%s %w", at, err)
	case errors.Is(err, cli.ErrLongLine) && v.fromJSON:
		return fmt.Errorf("%s %w: %w", at, recordjson.ErrNoRecord, err)
	case errors.Is(err, cli.ErrLongLine):
		return fmt.Errorf("%s is %w; %w", at, errTooLong, errLaterLinesSkipped)
	}
	return &problem.Error{ID: explain.InputFailed, What: "reading stopped at " + at, Err: err}
}
