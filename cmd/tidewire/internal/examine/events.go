package examine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const eventsLong = `Show the timeline of the cluster, the newest event last: administrative changes with their user
and the values before and after, restarts, versions, elections, probations, and clients that
came or left. -o wide adds the kinds, and the commands that undo changes.

The cluster keeps the last 200 events of each kind. You see those of the streams, consumers and
clients that you may see. Any running node can answer, even if the others are down.`

const eventsExample = `  tidewire events                          # the last 50
  tidewire events --changes --since 2h -o wide
  tidewire events --stream orders          # with its consumers, clients, ACLs and quotas
  tidewire events --node 2 --kind node --kind probation`

type eventsJSON struct {
	Events     []eventJSON `json:"events" doc:"the events, the oldest first"`
	More       bool        `json:"more" doc:"there are older events, which --limit has left out"`
	Unanswered []uint64    `json:"unanswered_nodes" doc:"nodes that did not answer; their latest events may be missing"`
}

type eventJSON struct {
	Time     time.Time    `json:"time" doc:"when it happened"`
	Kind     string       `json:"kind" doc:"what happened, such as quota-changed; the reference of events lists all kinds"`
	About    string       `json:"about" doc:"cluster, or a kind and a name, such as 'node 2' or 'stream orders'"`
	User     string       `json:"user,omitempty" doc:"who made the change, if you may see that"`
	Text     string       `json:"text" doc:"the event in words"`
	IsChange bool         `json:"is_change" doc:"it is an administrative change"`
	Changes  []changeJSON `json:"changes" doc:"the settings that changed"`
	Streams  []string     `json:"streams" doc:"the streams that it names, at most 32"`
	Undo     string       `json:"undo,omitempty" doc:"a command that undoes it, if that deletes no records and the change still holds"`
}

type changeJSON struct {
	Field  string `json:"field" doc:"name of the setting"`
	Before string `json:"before" doc:"its value before, or its default; empty: it had neither"`
	After  string `json:"after" doc:"its value after, or its default; empty: it has neither"`
}

// EventsCommand returns `tidewire events`.
func EventsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var since, until string
	var limit int
	request := new(adminv1.ListEventsRequest)
	c := &cobra.Command{
		Use:     "events",
		Short:   "Show what has changed and happened in the cluster",
		Long:    eventsLong,
		Example: eventsExample,
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) (err error) {
			request.Since, err = timeFlag(c, "since", since)
			if err == nil {
				request.Until, err = timeFlag(c, "until", until)
			}
			err = errors.Join(err, checkEvents(c, request, limit))
			if err != nil {
				return cli.Usage(c, err)
			}
			out, err := listEvents(c.Context(), cn, request, limit)
			if err != nil {
				return err
			}
			for i := range out.Events {
				for _, flag := range cli.ConnectionFlags(c) { // or a command that the user copies could change another cluster
					if e := &out.Events[i]; e.Undo != "" {
						e.Undo += " " + flag[0] + " " + flag[1]
					}
				}
			}
			return v.Print(out, func() { showEvents(a, &out, v.Wide()) })
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringVar(&since, "since", "", "only events since this `TIME`, or so long ago: 2h, 2027-01-05T14:00")
	f.StringVar(&until, "until", "", "only events before this `TIME`, or so long ago")
	f.StringVar(&request.Stream, "stream", "", "only events that concern the stream with this `NAME`")
	f.StringVar(&request.Consumer, "consumer", "", "only events that concern the consumer with this `NAME`")
	f.Uint64Var(&request.Node, "node", 0, "only events that concern the node with this `NUMBER`")
	f.StringSliceVar(&request.Kinds, "kind", nil,
		"only events of this `KIND`, such as acl-added, or acl for all of them; repeatable")
	f.BoolVar(&request.ChangesOnly, "changes", false, "only administrative changes")
	f.IntVar(&limit, "limit", 50, "show the newest `N` events")
	cn.CompleteStreams(c)
	a.CompleteFlag(c, "stream", c.ValidArgsFunction)
	a.CompleteFlag(c, "kind", cobra.FixedCompletions(timeline.Kinds(), cobra.ShellCompDirectiveNoFileComp))
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, _ []string) (names []string, err error) {
		list, err := cli.ListConsumers(ctx, adminv1.NewConsumerServiceClient(conn), false)
		for _, one := range list.All {
			names = append(names, one.Name)
		}
		return names, err
	})
	a.CompleteFlag(c, "consumer", c.ValidArgsFunction)
	c.ValidArgsFunction = cobra.NoFileCompletions
	cn.CompleteNodes(c, "node")
	v = a.View(c, eventsJSON{})
	return c
}

// timeFlag returns the time in a flag; nil if it is not given.
func timeFlag(c *cobra.Command, name, value string) (*timestamppb.Timestamp, error) {
	if !c.Flags().Changed(name) {
		return nil, nil
	}
	place, err := cli.ParsePlace("--"+name, "", value, time.Now())
	if errors.Is(err, cli.ErrNoPlace) || err == nil && place.Since.IsZero() {
		err = fmt.Errorf("--%s %.40q is not a time: give one such as 2027-01-05T14:00, or how long ago, such as 2h",
			name, value)
	}
	return timestamppb.New(place.Since), err
}

// checkEvents validates the flags. It refuses empty values, which the node would take to mean "all".
func checkEvents(c *cobra.Command, r *adminv1.ListEventsRequest, limit int) error {
	for _, flag := range []struct {
		name  string
		empty bool
	}{{"stream", r.Stream == ""}, {"consumer", r.Consumer == ""}, {"kind", len(r.Kinds) == 0}} {
		if flag.empty && c.Flags().Changed(flag.name) {
			return fmt.Errorf("--%s is empty: give a name, or leave the flag out", flag.name)
		}
	}
	for _, given := range r.Kinds {
		if !timeline.IsKind(given) {
			return fmt.Errorf("--kind %.40q is none of %s", given, strings.Join(timeline.Kinds(), ", "))
		}
	}
	switch {
	case r.Node == 0 && c.Flags().Changed("node"):
		return errors.New("--node 0 is no node: their numbers begin at 1")
	case r.Since != nil && r.Until != nil && !r.Since.AsTime().Before(r.Until.AsTime()):
		return errors.New("--until is not after --since")
	case limit < 1:
		return fmt.Errorf("--limit is %d: give at least 1", limit)
	}
	return nil
}

// listEvents returns the newest limit events that match r, the oldest first.
func listEvents(
	ctx context.Context, cn *cli.Connection, r *adminv1.ListEventsRequest, limit int,
) (out eventsJSON, err error) {
	const mostPage = 1000
	list := func(ctx context.Context, conn *grpc.ClientConn) error {
		out = eventsJSON{Events: []eventJSON{}}
		r.PageToken = ""
		for {
			r.PageSize = uint32(min(limit-len(out.Events), mostPage))
			page, err := adminv1.NewEventServiceClient(conn).ListEvents(ctx, r)
			for _, e := range page.GetEvents() {
				out.Events = append(out.Events, toEventJSON(e))
			}
			r.PageToken = page.GetNextPageToken()
			out.Unanswered = append([]uint64{}, page.GetUnansweredNodes()...)
			out.More = r.PageToken != ""
			if !out.More || len(out.Events) >= limit {
				return err
			}
		}
	}
	err = cn.AdminCall(ctx, explain.NodeRequest, "the events cannot be listed", list)
	slices.Reverse(out.Events)
	return out, err
}

func toEventJSON(e *adminv1.Event) eventJSON {
	one := eventJSON{
		Time:     e.Time.AsTime(),
		Kind:     e.Kind,
		About:    e.About,
		User:     e.User,
		Text:     e.Text,
		IsChange: e.IsChange,
		Changes:  []changeJSON{},
		Streams:  append([]string{}, e.Streams...),
		Undo:     e.Undo,
	}
	for _, c := range e.Changes {
		one.Changes = append(one.Changes, changeJSON{Field: c.Field, Before: c.Before, After: c.After})
	}
	return one
}

func showEvents(a *cli.App, out *eventsJSON, wide bool) {
	for _, node := range out.Unanswered {
		fmt.Fprintf(a.Err, "note: node %d does not answer, so its latest events may be missing\n", node)
	}
	if len(out.Events) == 0 {
		fmt.Fprintln(a.Err, "no event was found")
		return
	}
	if out.More {
		fmt.Fprintln(a.Err, "note: there are older events; --limit shows more")
	}
	day := ""
	for _, e := range out.Events {
		if is := e.Time.UTC().Format(time.DateOnly); is != day {
			day = is
			fmt.Fprintln(a.Out, day)
		}
		text := prose.Printable(e.Text)
		if wide {
			text += " [" + e.Kind + "]"
		}
		at := e.Time.UTC().Format("15:04:05 MST")
		a.Paragraph(at, text)
		if wide && e.Undo != "" { // on one line, so that it can be copied
			fmt.Fprintf(a.Out, "%*sundo: %s\n", len(at)+1, "", e.Undo)
		}
	}
}
