package consumers

import (
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// rejectJSON is the result of consumer reject, as --json prints it.
type rejectJSON struct {
	Stream     string `json:"stream" doc:"name of the stream"`
	Partition  uint32 `json:"partition" doc:"number of the partition, from 0"`
	Offset     uint64 `json:"offset" doc:"offset of the record"`
	Subject    string `json:"subject" doc:"subject of the record"`
	Deliveries uint32 `json:"deliveries" doc:"how many deliveries of the record have failed"`
	DeadLetter string `json:"dead_letter,omitempty" doc:"the subject of the dead letter; absent if the queue has none"`
	Kept       bool   `json:"kept,omitempty" doc:"the queue keeps the record as a failed job"`
}

func consumerRejectCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var partition uint64
	var dryRun bool
	var v *cli.View
	var cn *cli.Connection
	request := &adminv1.RejectRecordRequest{ValidateOnly: true}
	c := &cobra.Command{
		Use:   "reject NAME OFFSET",
		Short: "Reject one record of a queue, so that it is not delivered again",
		Long: `Make one unacked record of a queue a failed job or a dead letter, as if a worker had rejected it.
The next record of its key then follows. The command first shows the record's subject, and asks.

A worker that has the record is not stopped. The committed offset in consumer show is that of
the oldest unacked record.`,
		Example: "  tidewire consumer reject workers 4711 --reason 'no such customer'\n  tidewire consumer reject workers 4711 --stream jobs --partition 2",
		Args:    cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) (err error) {
			request.Consumer = args[0]
			request.Offset, err = strconv.ParseUint(args[1], 10, 64)
			if err != nil {
				return cli.Usage(c, fmt.Errorf("OFFSET %q is not a number from 0 on", args[1]))
			}
			if c.Flags().Changed("partition") {
				if partition > math.MaxUint32 {
					return cli.Usage(c, fmt.Errorf("there is no partition %d", partition))
				}
				request.Partition = new(uint32(partition))
			}
			var out rejectJSON
			reject := func() error {
				return cn.AdminCall(c.Context(), explain.ConsumerRequest, "the record was not rejected",
					func(ctx context.Context, conn *grpc.ClientConn) error {
						got, err := adminv1.NewQueueServiceClient(conn).RejectRecord(ctx, request)
						out = rejectJSON{
							Stream:     got.GetStream(),
							Partition:  got.GetPartition(),
							Offset:     request.Offset,
							Subject:    got.GetSubject(),
							Deliveries: got.GetDeliveries(),
							DeadLetter: got.GetDeadLetter(),
							Kept:       got.GetKept(),
						}
						return err
					})
			}
			if err := reject(); err != nil {
				return err
			}
			if dryRun {
				return v.Print(out, func() { fmt.Fprintln(a.Out, out.preview()) })
			}
			fmt.Fprintln(a.Err, out.preview())
			if err := cn.ConfirmChange(c, "consumer", args[0], "Reject this record?", yes); err != nil {
				return err
			}
			request.ValidateOnly = false
			if err := reject(); err != nil {
				return err
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "queue %s continues without the record at offset %d\n", args[0], request.Offset)
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringVar(&request.Stream, "stream", "", "the record is in the stream `NAME`; needed if the queue reads several")
	f.Uint64Var(&partition, "partition", 0, "the record is in partition `N`; needed if there are several")
	f.StringVar(&request.Reason,
		"reason", "", "the reason of the failed job or dead letter, as `TEXT` (default \"rejected by an operator\")")
	f.BoolVar(&dryRun, "dry-run", false, "only say what would happen to the record")
	yes.FlagFor(c, "consumer")
	completeConsumers(cn, c)
	v = a.View(c, rejectJSON{})
	return c
}

// preview says what would happen to the record.
func (r *rejectJSON) preview() string {
	record := fmt.Sprintf("the record at offset %d of %s/%d, with subject %s,", r.Offset, r.Stream, r.Partition, r.Subject)
	if r.Kept {
		return record + " would become a failed job"
	}
	if r.DeadLetter == "" {
		return record + " would be dropped: the queue keeps neither failed jobs nor dead letters"
	}
	return record + " would become a dead letter with subject " + r.DeadLetter
}
