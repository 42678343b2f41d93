package mcp

import (
	"context"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/internal/diagnose"
)

// query is a read-only command, with the rules for cutting its result into pages.
type query struct {
	line
	paged     string   // path of the list to which the argument skip applies
	backwards bool     // its pages begin at its end
	omit      []string // paths that the answer leaves out
}

// queryTool returns the run function of a tool that runs the query that choose returns.
func queryTool(choose func(arguments) (query, error)) func(context.Context, *server, arguments) *answer {
	return func(ctx context.Context, s *server, in arguments) *answer {
		q, err := choose(in)
		if err != nil {
			return &answer{err: err}
		}
		a := s.run(ctx, q.line, options{})
		a.selection = selection{paged: q.paged, backwards: q.backwards, skip: int(in.number("skip")), omit: q.omit}
		return a
	}
}

func skipParam(what string) param {
	return param{
		name: "skip",
		kind: aNumber,
		most: 1<<31 - 1,
		doc:  "Leave out the first so many " + what + ". Use next_skip of the previous answer.",
	}
}

func readingTools() []*tool {
	return []*tool{
		{
			name: "findings",
			doc: "Say what is wrong and what helps: why nothing arrives, why something is slow, why there is no leader. " +
				"Without a name, it examines the entire cluster. Runs `tidewire why`.",
			params: []param{
				{name: "name", doc: "A stream, a consumer, the number of a node, or a subject."},
				{name: "kind", oneOf: diagnose.TargetKinds, doc: "What name is, if that is ambiguous."},
				skipParam("findings"),
			},
			run: queryTool(func(in arguments) (query, error) {
				if in.has("kind") && !in.has("name") {
					return query{}, badArguments("kind needs a name")
				}
				return query{command: "why", operands: slices.Concat(in["kind"], in["name"]), paged: "result.findings"}, nil
			}),
		},
		{
			name: "timeline",
			doc: "List what has changed and happened, the newest first: administrative changes with their user, the values before and after, " +
				"and the command that undoes them; restarts, elections, and clients that came or left. Runs `tidewire events`.",
			params: []param{
				{name: "since", doc: "Only events since this time, or so long ago: 2h, 2027-01-05T14:00:00Z."},
				{name: "until", doc: "Only events before this time, or so long ago."},
				{name: "stream", doc: "Only events that concern this stream, or its consumers, clients, ACLs and quotas."},
				{name: "consumer", doc: "Only events that concern this consumer."},
				{name: "node", kind: aNumber, least: 1, most: mostNumber, doc: "Only events that concern this node."},
				{
					name: "kind",
					kind: someTexts,
					doc:  "Only events of these kinds, such as quota-changed, or quota for all that begin so.",
				},
				{name: "changes", kind: aSwitch, doc: "Only administrative changes."},
				skipParam("events"),
			},
			run: queryTool(func(in arguments) (query, error) {
				flags := append(in.flags("since", "until", "stream", "consumer", "node", "kind", "changes"),
					flag("limit", mostEvents))
				return query{command: "events", flags: flags, paged: "result.events", backwards: true}, nil
			}),
		},
		{
			name: "forecast",
			doc: "Say for each node when its disk will be full, which consumers will catch up or lose records, and whether the next peak fits. " +
				"Runs `tidewire forecast`.",
			params: []param{
				{
					name: "if",
					kind: someTexts,
					doc: "Assumptions, which change nothing: lose-node=3, add-nodes=1, traffic=2x, keep=orders:7d, " +
						"max-bytes=orders:10GiB, tier-bytes=orders:1GiB, add-disk=2:50GiB.",
				},
				skipParam("nodes"),
			},
			run: queryTool(func(in arguments) (query, error) {
				return query{
					command: "forecast",
					flags:   in.flags("if"),
					paged:   "result",
					omit:    []string{"result[].stored.mean", "result[].stored.low", "result[].stored.high"},
				}, nil
			}),
		},
		{
			name: "cluster",
			doc:  "Show the nodes with their roles, versions and disks, and the replicas that move. Runs `tidewire cluster status` or `tidewire autopilot`.",
			params: []param{
				{
					name: "autopilot",
					kind: aSwitch,
					doc:  "Show instead the mode of the autopilot, what it would do, and its last actions.",
				},
				skipParam("nodes or actions"),
			},
			run: queryTool(func(in arguments) (query, error) {
				if in.has("autopilot") {
					return query{command: "autopilot", paged: "result.actions"}, nil
				}
				// Findings repeats them.
				return query{command: "cluster status", paged: "result.nodes", omit: []string{"result.problems"}}, nil
			}),
		},
		{
			name: "streams",
			doc:  "List the streams with their subjects, limits and sizes, or show one with its partitions. Runs `tidewire stream ls` or `show`.",
			params: []param{
				{name: "name", doc: "Show this stream."},
				{name: "deleted", kind: aSwitch, doc: "List the deleted streams that are not purged yet."},
				skipParam("streams or partitions"),
			},
			run: queryTool(func(in arguments) (query, error) {
				switch {
				case !in.has("name"):
					return query{
						command: "stream ls",
						flags:   in.flags("deleted"),
						paged:   "result",
						omit:    []string{"result[].partitions"},
					}, nil
				case in.has("deleted"):
					return query{}, badArguments("name and deleted exclude each other")
				}
				return query{command: "stream show", operands: in["name"], paged: "result.partitions"}, nil
			}),
		},
		{
			name: "consumers",
			doc: "List the consumers (groups and queues) with their lag, or show one with its progress in each partition. " +
				"Runs `tidewire consumer ls`, `show` or `failed`.",
			params: []param{
				{name: "name", doc: "Show this consumer."},
				{name: "failed", kind: aSwitch, doc: "List instead its first 100 failed jobs and dead letters, with key, reason and state."},
				{name: "key", doc: "With failed: only the jobs with this key, also those that are redriven."},
				skipParam("consumers, partitions or jobs"),
			},
			run: queryTool(func(in arguments) (query, error) {
				switch {
				case in.has("failed") && !in.has("name"), in.has("key") && !in.has("failed"):
					return query{}, badArguments("failed needs a name, and key needs failed")
				case in.has("failed"):
					flags := append(in.flags("key"), flag("all", strconv.FormatBool(in.has("key"))))
					return query{command: "consumer failed", operands: in["name"], flags: flags, paged: "result.jobs"}, nil
				case in.has("name"):
					return query{command: "consumer show", operands: in["name"], paged: "result.partitions"}, nil
				}
				return query{command: "consumer ls", paged: "result"}, nil
			}),
		},
		{
			name: "records",
			doc: "Read stored records, by default the newest. It does not wait, and it commits and acks nothing. " +
				"The fewer records you ask for, the less their values are cut. Runs `tidewire sub --no-follow`.",
			params: []param{
				{
					name:     "filter",
					required: true,
					doc:      "A subject, in which * stands for one token and a final > for the rest: orders.>",
				},
				{
					name:  "count",
					kind:  aNumber,
					least: 1,
					most:  mostRecords,
					doc:   "How many records. Default: " + usualRecords + ".",
				},
				{
					name: "from",
					doc:  "Begin here, and read one partition after the other: first, offset:4711, 10m (ago), 2026-01-02T15:04:05Z.",
				},
				{name: "until", doc: "End here, inclusive: an offset or a time. It needs from."},
				{
					name: "partition",
					doc:  "Read only this partition: 3, or orders/3. An offset needs it if there are several.",
				},
			},
			run: readRecords,
		},
		{
			name: "clients",
			doc:  "List the connected clients with their rates, or show what one has used. Runs `tidewire client ls` or `show`.",
			params: []param{
				{name: "id", doc: "Show this client."},
				{name: "stream", doc: "Only clients that have used this stream."},
				{name: "user", doc: "Only clients with this name in their certificate or token."},
				{
					name:  "sort",
					oneOf: []string{"publishes", "publish-bytes", "reads", "read-bytes", "age", "idle"},
					doc:   "The order of the list.",
				},
				skipParam("clients"),
			},
			run: queryTool(func(in arguments) (query, error) {
				flags := in.flags("stream", "user", "sort")
				switch {
				case !in.has("id"):
					return query{command: "client ls", flags: flags, paged: "result.clients"}, nil
				case len(flags) > 0:
					return query{}, badArguments("id excludes stream, user and sort")
				}
				return query{command: "client show", operands: in["id"]}, nil
			}),
		},
		{
			name:   "quotas",
			doc:    "List the quotas, how much of each is in use, and which have throttled or refused a client in the last minute. Runs `tidewire quota ls`.",
			params: []param{{name: "who", doc: "Only the quotas that apply to this client or role."}, skipParam("quotas")},
			run: queryTool(func(in arguments) (query, error) {
				return query{command: "quota ls", operands: in["who"], paged: "result"}, nil
			}),
		},
	}
}

// mostEvents is how many events the pages of the timeline cover. The result says if there are more, and the argument
// until reaches them.
const mostEvents = "1000"
