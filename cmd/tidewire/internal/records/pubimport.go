package records

import (
	"context"
	"errors"
	"fmt"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/imports"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// With --id, the lines are an import. Package imports decides which to send. This file connects it to the command.

type importRun = imports.Run[client.ImportStream]

// startImport begins the import of the lines that f reads.
func (v *pub) startImport(f *feeder) *importRun {
	// Clusters store hashes of this text, so its format must not change. It lacks --header, --ttl and --delay, which a
	// script may compute for each run.
	flags := fmt.Sprintf("%t %q %q %t", v.fromJSON, v.subject, v.key, v.spread)
	if f.fromFlags.Placement == client.ToPartition(v.partition.number) {
		flags += fmt.Sprintf(" %d", v.partition.number)
	}
	return imports.Start(imports.Options{ID: v.id, Flags: flags, ManySubjects: v.subject == "", Timeout: v.Timeout}, f)
}

// Stream implements imports.Publisher.
func (f *feeder) Stream(ctx context.Context, subject string) (client.ImportStream, error) {
	return f.client.ImportStream(ctx, subject)
}

// Send implements imports.Publisher.
func (f *feeder) Send(
	ctx context.Context, to client.ImportStream, partition uint32, line imports.Line, ticket imports.Ticket,
) error {
	done := f.tracker.handOver(line.Number, len(line.Text), len(line.Message.Value), ticket, f.cancel)
	return f.handedOver(ctx, line, to.PublishAsync(ctx, partition, *line.Message, done))
}

// Fetch implements imports.Publisher.
func (f *feeder) Fetch(
	ctx context.Context, from client.ImportStream, partition uint32, offset uint64,
) ([]client.Record, error) {
	options := []client.FetchOption{client.FromOffset(offset), client.Linearizable()}
	if f.fromFlags.Subject != "" { // the user may be allowed to read only this subject
		options = append(options, client.Matching(f.fromFlags.Subject))
	}
	page, err := f.client.Fetch(ctx, from.Name(), partition, options...)
	if err != nil {
		return nil, err
	}
	return page.Records, nil
}

// Skip implements imports.Publisher.
func (f *feeder) Skip(line imports.Line) { f.tracker.skip(len(line.Text), len(line.Message.Value)) }

// addToImport gives a line to the import. If the cluster remembers no imports, the lines have only their ids.
func (f *feeder) addToImport(ctx context.Context, line imports.Line) error {
	err := f.run.Add(ctx, line)
	if err == nil {
		return nil
	}
	if errors.Is(err, imports.ErrNoImports) {
		f.idsOnly = true
		if !f.quiet {
			fmt.Fprintln(f.App.Err, "the cluster does not remember imports yet, so a rerun stores lines twice after "+
				"the --id-window or 262,144 lines; see `tidewire cluster status`")
		}
		return f.publish(ctx, line)
	}
	if ctx.Err() != nil {
		f.tracker.refuse(line.Number)
		return context.Cause(ctx)
	}
	f.subject = line.Message.Subject
	return err
}

// closeImport stores the last checkpoints. A rerun does not need them, so after a failure it waits only briefly.
func (v *pub) closeImport(ctx context.Context, run *importRun) {
	wait := v.Timeout
	if ctx.Err() != nil {
		wait = min(wait, time.Second)
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), wait)
	defer stop()
	run.Close(ctx)
}

// importFate says how to continue an import that err has stopped. known is what the tracker says.
func importFate(run *importRun, known *problem.Fate, err error) *problem.Fate {
	stored := run.Stored()
	if errors.Is(err, imports.ErrReplaced) {
		stored = 0
	}
	fate := &problem.Fate{
		StoredLines: &stored,
		Text:        "run the same command again with the whole input: it stores only the missing lines",
	}
	if stored > 0 {
		fate.Text = linesText(1, stored) + " stored; " + fate.Text
	}
	if known.NextLine > 0 && run.Checked() {
		fate.NextLine = stored + 1
	}
	return fate
}

func isConflict(err error) bool {
	_, differs := errors.AsType[*imports.ConflictError](err)
	_, unchecked := errors.AsType[*imports.UncheckedError](err)
	return differs || unchecked || errors.Is(err, client.ErrSourceConflict) || errors.Is(err, imports.ErrUnreadable)
}

// conflictProblem says that the id belongs to another input.
func (v *pub) conflictProblem(err error, s pubSummary, sent bool) error {
	p := &problem.Error{
		ID:  explain.OtherInput,
		Err: errors.New(err.Error()), // without the number of the node's error
		Todo: "give each input its own --id, such as one with the date; " +
			"to continue an import, use its input and its SUBJECT, --from-json, --key, --partition or --spread",
	}
	if errors.Is(err, client.ErrSourceConflict) {
		p.Err = errors.New("another run with this id has stored other lines at the same time")
	}
	belongs := "belongs"
	if _, unchecked := errors.AsType[*imports.UncheckedError](err); unchecked {
		belongs = "may belong"
		p.Todo = "if it is the same input, run the command with the permission to read its records, " +
			"or publish the missing lines with another --id; otherwise " + p.Todo
	}
	p.What = fmt.Sprintf("the id %q %s to another input: nothing was stored", v.id, belongs)
	if sent {
		p.What = fmt.Sprintf("the id %q %s to another input: not every line was stored", v.id, belongs)
		p.Todo = fmt.Sprintf("look with `tidewire sub`: this run has stored at least %s; then %s",
			prose.Plural(s.Records-s.Duplicates, "record"), p.Todo)
	}
	if c, ok := errors.AsType[*imports.ConflictError](err); ok && c.Difference == imports.DiffersLast && !sent {
		p.Todo = fmt.Sprintf("if the input has grown in the middle of that line, its beginning is stored as a record: "+
			"publish `tail -n +%d` of the input with another --id; otherwise %s", c.Line, p.Todo)
	}
	return p
}
