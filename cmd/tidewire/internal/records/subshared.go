package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// checkShared checks the flags --as and --queue, with which sub shares the records with other members of a consumer
// group or a queue.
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

// readShared prints records as a member of a consumer or queue. The filters are sorted.
func (v *sub) readShared(
	ctx context.Context, cl *client.Client, filters []string, start client.Start,
	write func([]byte, *client.Record) []byte,
) error {
	existing := v.existingConsumer(ctx, cl, filters)
	asking, cancel := v.Request(ctx)
	defer cancel()
	filtersText := strings.Join(filters, " and ")
	err := v.checkSharedOffset(asking, cl, filters)
	if err == nil {
		err = checkFilters(existing, filters)
	}
	var joined member
	if err == nil {
		joined, err = v.join(asking, cl, filters, start)
	}
	if _, isProblem := errors.AsType[*problem.Error](err); isProblem {
		return err
	}
	if err != nil {
		return &problem.Error{ID: explain.ReadingStopped, What: "cannot read " + filtersText, Err: v.Blamed(err)}
	}
	v.notePause(existing)
	for _, filter := range filters {
		v.noteIfNoStream(asking, cl, filter)
	}
	// With this, a write to a closed pipe fails and does not end the process, which still has to commit and leave.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	out, piped := v.directSink(write)
	records, out := joined.serve(ctx, out, piped)
	err = v.read(ctx, filtersText, records, out)
	closeErr := joined.Close()
	if err == nil && closeErr != nil {
		return &problem.Error{
			ID:   explain.ReadingStopped,
			What: "some of these records may be redelivered",
			Err:  v.WithTrouble(closeErr),
		}
	}
	return err
}

// member is a member of a consumer group or a queue.
type member interface {
	// serve returns the records, and a sink that passes them to out. The member commits or acks a record once out has
	// accepted it and the next process has read it from the pipe.
	serve(ctx context.Context, out sink, piped *pipe) (iter.Seq2[client.Record, error], sink)
	Close() error
}

// join joins the consumer group of --as, or the queue of --queue.
func (v *sub) join(ctx context.Context, cl *client.Client, filters []string, start client.Start) (member, error) {
	more := client.MoreFilters(filters[1:]...)
	if v.as != "" {
		c, err := cl.Consumer(ctx, v.as, filters[0], more, start, client.AsStored(), client.ManualCommit())
		return &groupMember{Consumer: c}, err
	}
	options := []client.QueueOption{more, start, client.AsStored()}
	if v.exec != "" { // a prefetched job would wait for the command while other workers are idle
		options = append(options, client.OnDemand())
	}
	q, err := cl.Queue(ctx, v.queue, filters[0], options...)
	return &queueWorker{Queue: q, app: v.App}, err
}

// checkSharedOffset checks the offset of --from against the streams of all filters, if --from is an offset.
func (v *sub) checkSharedOffset(ctx context.Context, cl *client.Client, filters []string) error {
	offset, parseErr := strconv.ParseUint(v.from, 10, 64)
	if parseErr != nil {
		return nil
	}
	all := map[uint64]client.Stream{}
	for _, filter := range filters {
		streams, err := v.servedStreams(ctx, cl, filter)
		if err != nil {
			return err
		}
		for _, st := range streams {
			all[st.ID] = st
		}
	}
	return checkOffset(slices.Collect(maps.Values(all)), strings.Join(filters, " and "), offset)
}

// existingConsumer returns the consumer that the command is about to join, or nil if it is new or the admin API
// gives no answer. If several consumers have the name, it chooses one whose stream the filters select.
func (v *sub) existingConsumer(ctx context.Context, cl *client.Client, filters []string) *adminv1.Consumer {
	// This call gets its own timeout. A partitioned node can use up all of it, and the join then tries another node.
	ctx, cancel := v.Request(ctx)
	defer cancel()
	one, err := v.Consumer(ctx, "", cmp.Or(v.as, v.queue))
	switch {
	case err != nil: // the join reports what is wrong
		return nil
	case diagnose.ReadsNoStream(one): // it has no offsets to protect
		return nil
	case len(one.Streams) < 2 && len(one.SameName) == 0:
		return one
	}
	// After an error below, the caller compares the filters of all consumers with the name, which is safe.
	streams, _ := cl.Streams(ctx)
	i := slices.IndexFunc(streams, func(st client.Stream) bool {
		selected := slices.ContainsFunc(filters, func(f string) bool { return captures(&st, f) })
		return selected && slices.Contains(one.Streams, st.Name)
	})
	if i >= 0 {
		_ = v.Consumers(ctx, "", func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
			got, err := s.GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: one.Name, Stream: streams[i].Name})
			one = cmp.Or(got.GetConsumer(), one)
			return err
		})
	}
	return one
}

// checkFilters refuses other filters than those of an existing consumer, because they would change for all its clients.
func checkFilters(old *adminv1.Consumer, filters []string) error {
	if old == nil || slices.Equal(slices.Sorted(slices.Values(old.Filters)), filters) {
		return nil
	}
	reads := strings.Join(old.Filters, " and ")
	give := reads
	if len(old.Filters) > 1 {
		give = "each of these filters as an argument"
	}
	why := fmt.Errorf("the %s %s reads %s, also for other clients", kindNames[old.Kind], old.Name, reads)
	return &problem.Error{
		ID:   explain.ConsumerRequest,
		What: "cannot read " + strings.Join(filters, " and "),
		Err:  cli.Concerning(why, wire.About{Consumer: old.Name}),
		Todo: "give " + give + ", or another name",
	}
}

// kindNames maps the admin API's kinds of consumers to the words for the user.
var kindNames = map[string]string{"positions": "consumer group", "queue": "queue"}
