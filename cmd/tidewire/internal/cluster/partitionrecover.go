package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// partitionRecoveryJSON is the preview and the result of partition recover.
type partitionRecoveryJSON struct {
	Stream     string         `json:"stream" doc:"name of the stream"`
	Recovered  bool           `json:"recovered" doc:"the partitions were recovered; false with --dry-run"`
	Partitions []survivorJSON `json:"partitions" doc:"the partitions that were named"`
}

type survivorJSON struct {
	Partition uint32     `json:"partition" doc:"number of the partition"`
	Node      uint64     `json:"node" doc:"the node from whose replica the partition continues"`
	Discarded []uint64   `json:"discarded_nodes" doc:"nodes whose replicas are removed"`
	Absent    []uint64   `json:"absent_nodes" doc:"those of them that do not answer"`
	End       uint64     `json:"end_offset" doc:"offset after the last record that is kept"`
	Next      uint64     `json:"next_offset" doc:"offset that the next record gets; above end_offset if records may be lost"`
	Last      *time.Time `json:"last_time,omitempty" doc:"when the last committed record that the node has was stored"`
	Corrupt   uint32     `json:"corrupt_ranges,omitempty" doc:"ranges of the kept records that are known to be corrupt"`
}

func partitionRecoverCommand(a *cli.App) *cobra.Command {
	var dryRun bool
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "recover STREAM PARTITION...",
		Short: "Continue a partition that cannot elect a leader, from one replica",
		Long: `Let partitions continue from the best replica that answers, after most of their replicas are
lost, or while they wait for a node that will not return. If the missing nodes are only down,
start them instead. If they may still run behind a network partition, stop them first.

The command shows what may be lost, and asks before it changes anything. It refuses a
partition that has a leader or can elect one. The cluster keeps running.

All other replicas are removed, also on nodes that return later, and then copied again. If
records may be lost, the partition skips far ahead, so that no offset is used twice. Readers
get DATA_LOSS at the skipped offsets until you run tidewire partition dismiss.`,
		Example: "  tidewire partition recover orders 0 --dry-run\n  tidewire partition recover orders 0 3",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			numbers, err := partitionArgs(c, args[1:])
			if err != nil {
				return err
			}
			text := a.Format != cli.FormatJSON && a.Format != cli.FormatYAML
			if !text && !dryRun && yes == "" {
				return cli.Usage(c, errors.New("with JSON or YAML, give --dry-run or --yes"))
			}
			out, etags, err := recoverPartitions(c.Context(), cn, args[0], numbers, nil /* only preview */)
			if err != nil {
				return err
			}
			if text {
				printSurvivors(a, out.Partitions)
			}
			if dryRun {
				return v.Print(out, func() { fmt.Fprintln(a.Out, "nothing was changed (--dry-run)") })
			}
			question := fmt.Sprintf("Recover %s of stream %s? This cannot be undone.",
				prose.Plural(len(numbers), "partition"), out.Stream)
			if err := cn.Confirm(c, out.Stream, question, yes); err != nil {
				return err
			}
			out, _, err = recoverPartitions(c.Context(), cn, args[0], numbers, etags)
			if err != nil {
				return err
			}
			return v.Print(out, func() {
				fmt.Fprintln(a.Out,
					"recovered. There is only one copy until the other replicas are back: see `tidewire cluster status`")
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only show what may be lost")
	yes.Flag(c)
	cn.CompleteStreams(c)
	v = a.View(c, partitionRecoveryJSON{})
	return c
}

// recoverPartitions recovers the partitions, given the etags of their previews. If previews is nil, it changes nothing
// and only returns the previews with their etags.
func recoverPartitions(ctx context.Context, cn *cli.Connection, stream string, numbers []uint32,
	previews map[uint32]string) (out partitionRecoveryJSON, etags map[uint32]string, err error) {
	out = partitionRecoveryJSON{Stream: stream, Recovered: previews != nil}
	etags = make(map[uint32]string)
	for i, number := range numbers {
		failed := fmt.Sprintf("partition %d of stream %s was not recovered", number, stream)
		if out.Recovered && i > 0 {
			failed += ", but those before it were"
		}
		// A recovery begins with a preview too, because the check of the survivor may have expired.
		got, err := recoverPartition(ctx, cn, failed, &adminv1.RecoverPartitionRequest{
			Stream:       stream,
			Partition:    number,
			ValidateOnly: true,
		})
		if err == nil && previews != nil {
			got, err = recoverPartition(ctx, cn, failed, &adminv1.RecoverPartitionRequest{
				Stream:    stream,
				Partition: number,
				Etag:      previews[number],
			})
		}
		if err != nil {
			return out, nil, err
		}
		j := survivorJSON{
			Partition: number,
			Node:      got.Survivor,
			Discarded: append([]uint64{}, got.Discarded...),
			Absent:    append([]uint64{}, got.Absent...),
			End:       got.EndOffset,
			Next:      got.NextOffset,
			Corrupt:   got.CorruptRanges,
		}
		if got.LastTime != nil {
			j.Last = new(got.LastTime.AsTime())
		}
		out.Partitions = append(out.Partitions, j)
		etags[number] = got.Etag
	}
	return out, etags, nil
}

// recoverPartition repeats a request while the surviving replica checks its log, and reports the progress every 30 seconds.
func recoverPartition(ctx context.Context, cn *cli.Connection, failed string,
	request *adminv1.RecoverPartitionRequest) (got *adminv1.RecoverPartitionResponse, err error) {
	began := time.Now()
	nextReport := time.Second
	for {
		err = callPartitionService(ctx, cn, failed,
			func(ctx context.Context, s adminv1.PartitionServiceClient) (err error) {
				got, err = s.RecoverPartition(ctx, request)
				return err
			})
		if err != nil || !got.Checking {
			return got, err
		}
		if took := time.Since(began); took > nextReport {
			nextReport = took + 30*time.Second
			fmt.Fprintf(cn.App.Err,
				"partition %d: node %d checks its log for corruption, before the other replicas are discarded (%s)\n",
				request.Partition, got.Survivor, prose.Span(took))
		}
		time.Sleep(min(time.Since(began)/4+10*time.Millisecond, time.Second))
	}
}

func printSurvivors(a *cli.App, all []survivorJSON) {
	rows := [][]string{{"PARTITION", "KEEPS", "DISCARDS", "LAST RECORD (UTC)", "NEXT OFFSET", "MAY BE LOST"}}
	lossy := false
	for _, p := range all {
		var discarded []string
		for _, id := range p.Discarded {
			name := fmt.Sprint("node ", id)
			if slices.Contains(p.Absent, id) {
				name += " (down)"
			}
			discarded = append(discarded, name)
		}
		last := "-"
		if p.Last != nil {
			last = p.Last.Format(time.DateTime)
		}
		lossy = lossy || p.Next > p.End
		rows = append(rows,
			[]string{fmt.Sprint(p.Partition), fmt.Sprint("node ", p.Node), strings.Join(discarded, ", "), last,
				fmt.Sprint(p.Next), p.mayBeLost()})
	}
	a.Uncut(rows)
	if lossy {
		fmt.Fprint(a.Out, "\nCommits, acks and erasures that the kept replica has missed are lost too.\n"+
			"A node that is down deletes its replica when it returns. Make sure that it is stopped, and not only unreachable.\n")
	}
}

func (p *survivorJSON) mayBeLost() string {
	var parts []string
	switch {
	case p.Next > p.End && p.End == 0:
		return "ALL RECORDS"
	case p.Next > p.End:
		parts = append(parts, fmt.Sprintf("records from offset %d on", p.End))
	case p.Corrupt == 0:
		return "nothing"
	}
	if p.Corrupt > 0 {
		parts = append(parts, prose.Plural(p.Corrupt, "corrupt range"))
	}
	return strings.Join(parts, "; ")
}
