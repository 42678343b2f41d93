package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// checkShared checks the flags --as and --queue.
func (v *sub) checkShared(c *cobra.Command) error {
	name, flag := v.as, "--as"
	if c.Flags().Changed("queue") {
		name, flag = v.queue, "--queue"
	}
	switch {
	case !c.Flags().Changed("as") && !c.Flags().Changed("queue"):
		return nil
	case c.Flags().Changed("as") && c.Flags().Changed("queue"):
		return errors.New("--as and --queue exclude each other")
	case v.partition.text != "" || c.Flags().Changed("until"):
		return fmt.Errorf("%s shares all partitions with the other members, so it excludes --partition and --until", flag)
	case v.last > 0 || v.noFollow:
		return fmt.Errorf("%s continues where the other members stopped, so it excludes --last and --no-follow", flag)
	}
	return wire.ValidConsumerName(name)
}

// readShared prints records as a member of a consumer or queue.
func (v *sub) readShared(ctx context.Context, cl *client.Client, filter string, start client.Start, write func([]byte, *client.Record) []byte) error {
	asking, cancel := v.Request(ctx)
	defer cancel()
	var err error
	if offset, number := strconv.ParseUint(v.from, 10, 64); number == nil {
		var streams []client.Stream
		if streams, err = v.servedStreams(asking, cl, filter); err == nil {
			err = checkOffset(streams, filter, offset)
		}
	}
	if err == nil {
		err = v.checkFilter(asking, cl, filter)
	}
	var records iter.Seq2[client.Record, error]
	var leave func() error
	var changed string
	if err == nil && v.queue != "" {
		var q *client.Queue
		if q, err = cl.Queue(asking, v.queue, filter, start); err == nil {
			records, leave, changed = v.worked(ctx, q), q.Close, q.Changed()
		}
	} else if err == nil {
		var of *client.Consumer
		if of, err = cl.Consumer(asking, v.as, filter, start); err == nil {
			records, leave, changed = v.consumed(ctx, of), of.Close, of.Changed()
		}
	}
	if _, worded := errors.AsType[*problem.Error](err); worded {
		return err
	}
	if err != nil {
		return &problem.Error{ID: explain.ReadingStopped, What: "cannot read " + filter, Err: err}
	}
	if changed != "" { // checkFilter got no answer, or another program was faster
		fmt.Fprintln(v.App.Err, "note:", changed)
	}
	v.sayIfNone(asking, cl, filter)
	err = v.read(ctx, filter, records, write)
	if left := leave(); err == nil && left != nil {
		return &problem.Error{ID: explain.ReadingStopped, What: "some of these records may be redelivered", Err: left}
	}
	return err
}

// checkFilter refuses another filter than that of a consumer that exists, because the filter would change for all programs that use it.
func (v *sub) checkFilter(ctx context.Context, cl *client.Client, filter string) error {
	name := cmp.Or(v.as, v.queue)
	one, err := v.Consumer(ctx, "", name)
	if err != nil || slices.Equal(one.Filters, []string{filter}) {
		return nil // the node says what else is wrong
	}
	if len(one.Streams) > 1 && slices.Contains(one.Filters, filter) { // the other filters may be those of another team
		if streams, err := cl.Streams(ctx); err != nil || !sharesStream(filter, one.Filters, streams) {
			return err
		}
	}
	reads, todo := strings.Join(one.Filters, " and "), "give another name: this command takes only one filter"
	if len(one.Filters) == 1 {
		todo = "give " + reads + ", or another name"
	}
	return &problem.Error{ID: explain.ConsumerRequest, What: "cannot read " + filter, Todo: todo,
		Err: fmt.Errorf("the %s %s reads %s, also for other clients", kindNames[one.Kind], name, reads)}
}

// sharesStream reports whether filter and another one of all select the same stream.
func sharesStream(filter string, all []string, streams []client.Stream) bool {
	return slices.ContainsFunc(streams, func(st client.Stream) bool {
		return captures(&st, filter) && slices.ContainsFunc(all, func(f string) bool { return f != filter && captures(&st, f) })
	})
}

var kindNames = map[string]string{"positions": "consumer group", "queue": "queue"}

// written reports whether everything was written to the output so far.
func (v *sub) written() bool {
	out, ok := v.App.Out.(*cli.SafeOutput)
	return !ok || out.Failed() == nil
}

// worked yields the records of a queue, and acknowledges each after it was written.
func (v *sub) worked(ctx context.Context, q *client.Queue) iter.Seq2[client.Record, error] {
	return func(yield func(client.Record, error) bool) {
		for d, err := range q.All(ctx) {
			more := yield(d.Record, err)
			if err == nil && v.written() {
				d.Ack()
			}
			if !more {
				return
			}
		}
	}
}

// consumed yields the records of a consumer. Asking for the next record commits one; the last one needs a call.
func (v *sub) consumed(ctx context.Context, c *client.Consumer) iter.Seq2[client.Record, error] {
	return func(yield func(client.Record, error) bool) {
		for r, err := range c.All(ctx) {
			if yield(r, err) {
				continue
			}
			if err == nil && v.written() {
				asking, cancel := v.Request(context.WithoutCancel(ctx))
				defer cancel()
				_ = c.CommitAll(asking) // Close says whether it is stored
			}
			return
		}
	}
}
