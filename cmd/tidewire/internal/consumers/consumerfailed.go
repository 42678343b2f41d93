package consumers

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// failedJSON is the result of consumer failed, as --json prints it.
type failedJSON struct {
	Jobs     []failedJobJSON `json:"jobs" doc:"the failed jobs by partition and offset, and then the dead letters"`
	More     bool            `json:"more,omitempty" doc:"there are more than --count"`
	Withheld bool            `json:"letters_withheld,omitempty" doc:"the list lacks dead letters, because you may not read their subject"`
	Unknown  uint32          `json:"unknown_partitions,omitempty" doc:"partitions that do not answer; the list lacks their failed jobs"`
}

type failedJobJSON struct {
	State      string      `json:"state" doc:"failed or dead-letter; with --all also redriven (it waits or runs) and handled (a letter that was redriven or discarded)"`
	Stream     string      `json:"stream" doc:"the stream of its record"`
	Partition  uint32      `json:"partition" doc:"the partition of its record"`
	Offset     uint64      `json:"offset" doc:"the offset of its record"`
	Subject    string      `json:"subject" doc:"the subject of its record"`
	Key        string      `json:"key,omitempty" doc:"its key, with U+FFFD for bytes that are not UTF-8"`
	Reason     string      `json:"reason,omitempty" doc:"what the last worker said, if the queue has kept that"`
	Deliveries uint32      `json:"deliveries,omitempty" doc:"how often it was delivered, if the queue has kept that"`
	Letter     *letterJSON `json:"letter,omitempty" doc:"where its dead letter is"`
}

type letterJSON struct {
	Stream    string `json:"stream" doc:"name of the stream"`
	Partition uint32 `json:"partition" doc:"number of the partition, from 0"`
	Offset    uint64 `json:"offset" doc:"offset of the letter"`
}

// defaultJobs is how many jobs consumer failed lists without --count.
const defaultJobs = 100

func consumerFailedCommand(a *cli.App) *cobra.Command {
	var selected jobFlags
	var all bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "failed NAME",
		Short: "List the failed jobs and dead letters of a queue",
		Long: `List the jobs of a queue that a worker has rejected, or that have used up their deliveries, with
key, reason and state. They stay until tidewire consumer redrive runs them again, or tidewire
consumer discard gives them up.

  failed       the queue keeps the job
  dead-letter  a copy is in the dead-letter stream
  redriven     the job waits for a worker again, or is running; only with --all
  handled      a dead letter that was redriven or discarded; only with --all`,
		Example: "  tidewire consumer failed workers\n  tidewire consumer failed workers --key customer-42 --all",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := selected.check(a, c); err != nil {
				return err
			}
			request := &adminv1.ListFailedJobsRequest{
				Consumer:  args[0],
				Reason:    selected.reason,
				Subject:   selected.subject,
				Key:       []byte(selected.key),
				Stream:    selected.stream,
				Partition: selected.partition,
				Offset:    selected.offset,
				All:       all,
			}
			out, err := listFailed(c.Context(), cn, request, cmp.Or(selected.most, defaultJobs))
			if err != nil {
				return err
			}
			if out.Withheld {
				fmt.Fprintln(a.Err, "note: the list lacks the dead letters, because you may not read their subject")
			}
			if out.Unknown > 0 {
				fmt.Fprintf(a.Err, "warning: the list lacks the failed jobs of %s without a leader that answers\n",
					prose.Plural(out.Unknown, "partition"))
			}
			return v.Print(out, func() { showFailed(a, &out, &selected) })
		},
	}
	cn = a.Connection(c)
	selected.add(c, "list at most `N` (default 100)")
	c.Flags().BoolVar(&all, "all", false, "also list redriven jobs, and the letters that were redriven or discarded")
	completeConsumers(cn, c)
	v = a.View(c, failedJSON{})
	return c
}

func askFailed(ctx context.Context, cn *cli.Connection,
	r *adminv1.ListFailedJobsRequest) (got *adminv1.ListFailedJobsResponse, err error) {
	err = cn.AdminCall(ctx, explain.ConsumerRequest, "cannot list the failed jobs of "+r.Consumer,
		func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			got, err = adminv1.NewQueueServiceClient(conn).ListFailedJobs(ctx, r)
			return err
		})
	return got, err
}

// listFailed returns the first jobs that a request selects, up to the limit most.
func listFailed(ctx context.Context, cn *cli.Connection, r *adminv1.ListFailedJobsRequest, most uint64) (failedJSON, error) {
	out := failedJSON{Jobs: []failedJobJSON{}}
	for more := true; more && !out.More; more = r.PageToken != "" {
		room := most - uint64(len(out.Jobs))
		r.PageSize = int32(min(room, jobStep-1) + 1) // one more tells whether there are more
		got, err := askFailed(ctx, cn, r)
		if err != nil {
			return out, err
		}
		out.More = uint64(len(got.Jobs)) > room
		out.Withheld = out.Withheld || got.LettersWithheld
		out.Unknown = max(out.Unknown, got.UnknownPartitions)
		for _, j := range got.Jobs[:min(uint64(len(got.Jobs)), room)] {
			out.Jobs = append(out.Jobs, failedJobOf(j))
		}
		r.PageToken = got.NextPageToken
	}
	return out, nil
}

func failedJobOf(j *adminv1.FailedJob) failedJobJSON {
	job := failedJobJSON{
		State:      j.State,
		Stream:     j.Stream,
		Partition:  j.Partition,
		Offset:     j.Offset,
		Subject:    j.Subject,
		Key:        string(j.Key),
		Reason:     j.Reason,
		Deliveries: j.Deliveries,
	}
	if j.LetterStream != "" {
		job.Letter = &letterJSON{Stream: j.LetterStream, Partition: j.LetterPartition, Offset: j.LetterOffset}
	}
	return job
}

func showFailed(a *cli.App, out *failedJSON, selected *jobFlags) {
	if len(out.Jobs) == 0 {
		fmt.Fprintln(a.Out, selected.none())
		return
	}
	table := [][]string{{"STATE", "STREAM", "PARTITION", "OFFSET", "SUBJECT", "KEY", "DELIVERIES", "REASON"}}
	for _, j := range out.Jobs {
		deliveries := "-"
		if j.Deliveries > 0 {
			deliveries = prose.Count(j.Deliveries)
		}
		table = append(table, []string{
			j.State,
			prose.Printable(j.Stream),
			strconv.FormatUint(uint64(j.Partition), 10),
			strconv.FormatUint(j.Offset, 10),
			j.Subject,
			prose.OrDash(prose.Printable(j.Key)),
			deliveries,
			prose.OrDash(prose.Printable(j.Reason)),
		})
	}
	a.Headed(table)
	if out.More {
		fmt.Fprintf(a.Err, "these are the first %s; --count lists more\n", prose.Count(len(out.Jobs)))
	}
}

// letterCountJSON counts the dead letters of a queue.
type letterCountJSON struct {
	Letters uint64 `json:"letters" doc:"dead letters that are neither redriven nor discarded"`
	AtLeast bool   `json:"at_least,omitempty" doc:"there may be more: the count has ended early"`
}

// countTime is the time after which consumer show stops counting dead letters.
const countTime = 2 * time.Second

// countLetters counts the dead letters of a queue. It returns nil if the user may not read them, or if the cluster
// cannot count them: the rest of consumer show is useful without the count.
func countLetters(ctx context.Context, cn *cli.Connection, queue string) *letterCountJSON {
	count := &letterCountJSON{AtLeast: true}
	r := &adminv1.ListFailedJobsRequest{Consumer: queue, CountOnly: true}
	for began := time.Now(); count.AtLeast && time.Since(began) < countTime; {
		got, err := askFailed(ctx, cn, r)
		if err != nil || got.LettersWithheld {
			return nil
		}
		count.Letters += got.DeadLetters
		count.AtLeast = got.NextPageToken != ""
		r.PageToken = got.NextPageToken
	}
	return count
}
