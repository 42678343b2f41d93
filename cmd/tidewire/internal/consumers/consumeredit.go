package consumers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const editLong = `Change the filters and settings of a consumer. Only the given flags change anything, and none
returns a setting to its default. Running members follow the change.

All filters share the consumer's offsets. So without a filter, the consumer skips the
unprocessed records that only this filter matches. The command counts them, and asks first.
It cannot remove a filter while a member runs that has passed it.

An added filter gets all records of a stream that is new to the consumer. In a stream that
the consumer already reads, it gets the records from the committed offsets on.`

// consumerEdit has the flags of `consumer edit`.
type consumerEdit struct {
	*cli.Connection
	stream                  string
	filters, added, removed []string
	dryRun                  bool
	yes                     cli.Answer
	view                    *cli.View
}

func consumerEditCommand(a *cli.App) *cobra.Command {
	e := new(consumerEdit)
	c := &cobra.Command{
		Use:   "edit NAME",
		Short: "Change the filters and settings of a consumer",
		Long:  editLong,
		Example: "  tidewire consumer edit billing --add-filter 'refunds.>'\n" +
			"  tidewire consumer edit billing --filter orders.paid --dry-run\n" +
			"  tidewire consumer edit workers --ack-wait 5m --max-deliveries none",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error { return e.run(c, args[0]) },
	}
	e.Connection = a.Connection(c)
	f := c.Flags()
	f.StringArrayVar(&e.filters, "filter", nil, "replace the filters with this `FILTER`; repeatable")
	f.StringArrayVar(&e.added, "add-filter", nil, "also read this `FILTER`; repeatable")
	f.StringArrayVar(&e.removed, "remove-filter", nil, "stop reading this `FILTER`; repeatable")
	addSettingFlags(c)
	f.StringVar(&e.stream, "stream", "", "if several consumers have the name: change the one that reads the stream `NAME`")
	f.BoolVar(&e.dryRun, "dry-run", false, "only say what this would change and skip")
	e.yes.FlagFor(c, "consumer")
	completeConsumers(e.Connection, c)
	e.view = a.View(c, editPreview{})
	return c
}

// run previews the change, asks the user if it is risky, and applies it.
func (e *consumerEdit) run(c *cobra.Command, name string) error {
	if err := e.checkFlags(c); err != nil {
		return cli.Usage(c, err)
	}
	failed := "consumer " + name + " was not changed"
	old, err := e.find(c.Context(), failed, name)
	if err != nil {
		return err
	}
	next, paths, err := e.settingsAfter(c, old)
	if err != nil {
		return cli.Usage(c, err)
	}
	update := &adminv1.UpdateConsumerRequest{
		Consumer:   name,
		Stream:     e.stream,
		Settings:   next,
		UpdateMask: &fieldmaskpb.FieldMask{Paths: paths},
	}
	preview, err := previewEdit(c.Context(), e.Connection, failed, old, update)
	if err != nil {
		return err
	}
	if e.dryRun || len(preview.Changes) == 0 {
		return e.view.Print(preview, func() { fmt.Fprint(e.App.Out, preview.changesText(), preview.lossText()) })
	}
	fmt.Fprint(e.App.Err, preview.lossText())
	if preview.risky() {
		if err := e.ConfirmChange(c, "consumer", name, "Change consumer "+name+"?", e.yes); err != nil {
			return err
		}
		if err := e.checkUnchanged(c.Context(), failed, old); err != nil {
			return err
		}
	}
	err = e.AdminCall(c.Context(), explain.ConsumerRequest, failed, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminv1.NewConsumerAdminServiceClient(conn).UpdateConsumer(ctx, update)
		return err
	})
	if err != nil {
		return err
	}
	return e.view.Print(preview, func() { fmt.Fprint(e.App.Out, preview.changesText()) })
}

func (e *consumerEdit) checkFlags(c *cobra.Command) error {
	_, paths, err := givenSettings(c, true /* isQueue */) // the kind is not known yet, and a queue allows all flags
	switch {
	case len(e.filters) > 0 && len(e.added)+len(e.removed) > 0:
		return errors.New("--filter replaces all filters, so it excludes --add-filter and --remove-filter")
	case err == nil && len(paths)+len(e.filters)+len(e.added)+len(e.removed) == 0:
		return errors.New(
			"nothing to change: give --filter, --add-filter, --remove-filter, or a setting such as --ack-wait")
	}
	return cmp.Or(err, checkFilters(e.App, "filter", e.filters), checkFilters(e.App, "add-filter", e.added))
}

// find returns the consumer to change. The admin API merges all consumers with one name, so find picks one of them, by
// --stream if needed.
func (e *consumerEdit) find(ctx context.Context, failed, name string) (*adminv1.Consumer, error) {
	merged, err := e.Consumer(ctx, failed, name)
	if err != nil {
		return nil, err
	}
	candidates := slices.DeleteFunc(slices.Clone(splitByName(merged)), func(c *adminv1.Consumer) bool {
		if e.stream == "" {
			// Like the node, ignore a consumer without streams if another one with the name has some.
			return len(c.Streams) == 0 && len(merged.Streams) > 0
		}
		return !slices.Contains(c.Streams, e.stream)
	})
	if len(candidates) == 1 {
		return candidates[0], nil
	}
	why := fmt.Errorf("%d consumers have this name", len(candidates))
	if len(candidates) == 0 {
		why = fmt.Errorf("it does not read stream %s", e.stream)
	}
	return nil, &problem.Error{
		ID:   explain.ConsumerRequest,
		What: failed,
		Err:  why,
		Todo: "give --stream with one of the streams that `tidewire consumer show " + prose.QuoteArg(name) + "` lists",
	}
}

// settingsAfter returns all settings that the consumer is to have, and the paths of those that the flags give.
func (e *consumerEdit) settingsAfter(c *cobra.Command, old *adminv1.Consumer) (*adminv1.ConsumerSettings, []string, error) {
	given, paths, err := givenSettings(c, old.Kind == "queue")
	if err != nil {
		return nil, nil, err
	}
	next := settingsOf(old)
	// Clear the given settings first, because Merge appends to lists and skips zero values.
	for _, path := range paths {
		next.ProtoReflect().Clear(next.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(path)))
	}
	proto.Merge(next, given)
	filters, err := e.filtersAfter(next.Filters)
	if !slices.Equal(filters, next.Filters) {
		next.Filters = filters
		paths = append(paths, "filters")
	}
	return next, paths, err
}

func (e *consumerEdit) filtersAfter(has []string) ([]string, error) {
	if len(e.filters) > 0 {
		return sortedSet(e.filters), nil
	}
	for _, f := range e.removed {
		if !slices.Contains(has, f) {
			return nil, fmt.Errorf("the consumer has no filter %s to remove: it reads %s", f, strings.Join(has, " and "))
		}
	}
	kept := slices.DeleteFunc(slices.Clone(has), func(f string) bool { return slices.Contains(e.removed, f) })
	if len(kept)+len(e.added) == 0 {
		return nil, errors.New(
			"the consumer would read nothing: give it another filter with --add-filter, or use tidewire consumer rm")
	}
	return sortedSet(append(kept, e.added...)), nil
}

// checkUnchanged returns an error if the consumer has got other filters while the user read the preview. The update
// would remove them unseen.
func (e *consumerEdit) checkUnchanged(ctx context.Context, failed string, old *adminv1.Consumer) error {
	now, err := e.find(ctx, failed, old.Name)
	if err != nil || (now.Id == old.Id && slices.Equal(now.Filters, old.Filters)) {
		return err
	}
	return &problem.Error{
		ID:   explain.ConsumerRequest,
		What: failed,
		Err:  errors.New("another client has changed it meanwhile"),
		Todo: "run the command again",
	}
}
