package consumers

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// seekJSON is how a consumer moved in one partition, as --json prints it.
type seekJSON struct {
	Stream    string `json:"stream" doc:"name of the stream"`
	Partition uint32 `json:"partition" doc:"number of the partition, from 0"`
	From      uint64 `json:"from" doc:"the committed offset before"`
	To        uint64 `json:"to" doc:"the new committed offset"`
	Repeated  uint64 `json:"repeated" doc:"processed records that are redelivered"`
	Skipped   uint64 `json:"skipped" doc:"unprocessed records that the consumer does not get"`
	AtMost    bool   `json:"at_most,omitempty" doc:"repeated and skipped are upper limits: the nodes have not counted which records match the filters"`

	Unanswered bool `json:"unanswered,omitempty" doc:"the partition does not answer, and follows the seek when it returns; its offsets and counts are not known, and 0"`
}

func consumerSeekCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var stream string
	var partition uint64
	var dryRun bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "seek NAME WHERE",
		Short: "Reset the offsets of a consumer, to replay or skip records",
		Long: `Reset the offsets of a consumer. The command first shows how many records this repeats or skips,
and asks. Running members continue at the new offset at once. Partitions that do not answer
follow when they return. A seek to an offset or with --partition needs its partition.

If a queue moves forward, its acked records stay acked. After any other move, all records
from the new offset on are redelivered.

WHERE is one of these, as in sub --from:
  first       the oldest record kept
  next        what is published from now on
  4711        that offset, in one partition: give --partition if there are several
  10m         what was stored in the last ten minutes; 36h, 7d, 1h ago
  2026-01-02T15:04:05Z  what was stored since then; without Z in this machine's time zone`,
		Example: "  tidewire consumer seek billing 1h --dry-run\n  tidewire consumer seek billing first\n" +
			"  tidewire consumer seek billing 4711 --stream orders --partition 2",
		Args: cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			request := &adminv1.SeekConsumerRequest{
				Consumer:       args[0],
				Stream:         stream,
				ValidateOnly:   true,
				PartialPreview: true,
			}
			if c.Flags().Changed("partition") {
				if stream == "" {
					return cli.Usage(c, errors.New("--partition needs --stream"))
				}
				if partition > math.MaxUint32 {
					return cli.Usage(c, fmt.Errorf("there is no partition %d", partition))
				}
				request.Partition = new(uint32(partition))
			}
			if err := seekTo(request, args[1]); err != nil {
				return cli.Usage(c, err)
			}
			failed := "consumer " + args[0] + " was not moved"
			var moves *adminv1.SeekConsumerResponse
			seek := func() error {
				err := cn.Consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
					got, err := s.SeekConsumer(ctx, request)
					moves = got
					return err
				})
				if p, ok := errors.AsType[*problem.Error](err); ok && p.ID == explain.BadRequest && stream != "" {
					p.Todo = "see what it reads with `tidewire consumer show " + prose.QuoteArg(args[0]) + "`"
				}
				return err
			}
			if err := seek(); err != nil {
				return err
			}
			if !dryRun {
				what, changes := seekText(args[0], moves)
				if changes {
					fmt.Fprint(a.Err, what)
					if err := cn.ConfirmChange(c, "consumer", args[0], "Move consumer "+args[0]+"?", yes); err != nil {
						return err
					}
				}
				request.ValidateOnly = false
				if err := seek(); err != nil {
					return err
				}
			}
			out := seeksOf(moves)
			return v.Print(out, func() {
				if dryRun || len(out) == 0 {
					what, _ := seekText(args[0], moves)
					fmt.Fprint(a.Out, what)
					return
				}
				fmt.Fprintf(a.Out, "consumer %s continues at %s\n%s", args[0], args[1], unansweredText(moves))
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringVar(&stream, "stream", "", "move the consumer only in the stream `NAME`")
	f.Uint64Var(&partition, "partition", 0, "move it only in partition `N` of --stream")
	f.BoolVar(&dryRun, "dry-run", false, "only say what this would repeat and skip")
	yes.FlagFor(c, "consumer")
	completeConsumers(cn, c)
	v = a.View(c, []seekJSON{})
	return c
}

// seekTo sets where the consumer continues.
func seekTo(r *adminv1.SeekConsumerRequest, where string) error {
	at, err := cli.ParsePlace("WHERE", "a starting point: give first, next", where, time.Now())
	if err != nil {
		return err
	}
	offset, err := strconv.ParseUint(at.Word, 10, 64)
	isOffset := err == nil
	switch {
	case isOffset:
		r.To = &adminv1.SeekConsumerRequest_Offset{Offset: offset}
	case at.Word == "first":
		r.To = &adminv1.SeekConsumerRequest_First{First: true}
	case at.Word == "next":
		r.To = &adminv1.SeekConsumerRequest_Next{Next: true}
	case at.Word == "last":
		return errors.New("a consumer cannot seek to last: give first, next, an offset or a time")
	default:
		r.To = &adminv1.SeekConsumerRequest_Time{Time: timestamppb.New(at.Since)}
	}
	return nil
}

func seeksOf(r *adminv1.SeekConsumerResponse) []seekJSON {
	out := []seekJSON{}
	for _, m := range r.Seeks {
		out = append(out, seekJSON{
			Stream:    m.Stream,
			Partition: m.Partition,
			From:      m.From,
			To:        m.To,
			Repeated:  m.Repeated,
			Skipped:   m.Skipped,
			AtMost:    m.AtMost,
		})
	}
	for _, u := range r.Unanswered {
		for _, p := range u.Partitions {
			out = append(out, seekJSON{Stream: u.Stream, Partition: p, Unanswered: true})
		}
	}
	return out
}

// unansweredText returns a line with the partitions that follow a seek later, or "".
func unansweredText(r *adminv1.SeekConsumerResponse) string {
	names := partitionNames(r.Unanswered)
	if len(names) == 0 {
		return ""
	}
	return "these partitions do not answer or are deleted, and follow the seek when they return: " +
		prose.SomeNames(names) + "\n"
}

func partitionNames(all []*adminv1.UnansweredPartitions) (names []string) {
	for _, u := range all {
		for _, p := range u.Partitions {
			names = append(names, fmt.Sprintf("%s/%d", u.Stream, p))
		}
	}
	return names
}

// seekText says what moving a consumer repeats and skips. changes is false if that is surely nothing.
func seekText(name string, r *adminv1.SeekConsumerResponse) (text string, changes bool) {
	switch known := movesText(name, r.Seeks); {
	case len(r.Unanswered) > 0:
		return known + unansweredText(r) + "it is not known what consumer " + name + " repeats or skips there\n", true
	case len(r.Seeks) == 0:
		return "consumer " + name + " reads no stream, so it has no offsets to move\n", false
	case known == "":
		return "consumer " + name + " repeats and skips nothing\n", false
	default:
		return known, true
	}
}

// movesText says what the partitions that answer repeat and skip, or returns "" if that is nothing.
func movesText(name string, moves []*adminv1.Seek) string {
	var repeated, skipped uint64
	var parts []string
	about := ""
	for _, m := range moves {
		repeated += m.Repeated
		skipped += m.Skipped
		if m.AtMost {
			about = "at most "
		}
		if m.Repeated+m.Skipped > 0 {
			parts = append(parts, fmt.Sprintf("  %s, partition %d: from offset %s to %s\n",
				m.Stream, m.Partition, prose.Count(m.From), prose.Count(m.To)))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	var what []string
	if repeated > 0 {
		what = append(what, "repeats "+about+prose.Plural(repeated, "record"))
	}
	if skipped > 0 {
		what = append(what, "skips "+about+prose.Plural(skipped, "record"))
	}
	text := fmt.Sprintf("consumer %s %s\n", name, strings.Join(what, " and "))
	if more := len(parts) - cli.MostParts; more > 0 {
		parts = append(parts[:cli.MostParts], fmt.Sprintf("  and %s more\n", prose.Plural(more, "partition")))
	}
	return text + strings.Join(parts, "")
}
