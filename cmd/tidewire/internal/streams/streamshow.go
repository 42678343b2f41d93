package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func streamShowCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "show NAME",
		Aliases: []string{"info"},
		Short:   "Show a stream and its partitions",
		Long: `Show a stream and its partitions: the offsets, the leader and the replicas of each. A
replica "lacks" the records that the leader has and the replica has not stored yet.

The number of records comes from the offsets. It says "at most" if records in between may be
compacted, erased, expired or lost.`,
		Example: "  tidewire stream show orders\n  tidewire stream show orders --json | jq .records",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				first, cancel := context.WithTimeout(ctx, cn.Timeout/4)
				defer cancel()
				st, err := cl.Stream(first, args[0])
				if err != nil && !errors.Is(err, client.ErrUnknownStream) {
					// The admin API answers even if a partition has no leader.
					if known := cn.Stream(ctx, &adminv1.GetStreamRequest{Name: args[0]}); known != nil {
						st = streamops.FromAdmin(known)
						err = nil
					}
				}
				if err != nil {
					return streamops.NoStream(c.Context(), cn, "cannot show stream "+args[0], args[0], err)
				}
				a.WarnUnreachable(cl)
				j := streamops.ToJSON(&st)
				streamops.AddDetails(c.Context(), cn, &j)
				if st.Replicas > 1 {
					addErasures(c.Context(), cn, &j)
				}
				return v.Print(j, func() { showStream(a, &st, &j, v.Wide()) })
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	v = a.View(c, streamops.StreamJSON{})
	return c
}

// addErasures asks for unfinished erasures. It leaves st as it is if the node does not answer.
func addErasures(ctx context.Context, cn *cli.Connection, st *streamops.StreamJSON) {
	_ = cn.Admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.ListErasures(ctx, &adminv1.ListErasuresRequest{Name: st.Name})
		for _, e := range got.GetErasures() {
			if began := e.GetBeginTime(); began != nil && (st.ErasingSince == nil || began.AsTime().Before(*st.ErasingSince)) {
				st.ErasingSince = prose.TimeOf(began.AsTime())
			}
			for _, r := range e.Replicas {
				if !slices.Contains(st.Erasing, r.Node) {
					st.Erasing = append(st.Erasing, r.Node)
				}
			}
		}
		slices.Sort(st.Erasing)
		return err
	})
}

func showStream(a *cli.App, st *client.Stream, j *streamops.StreamJSON, wide bool) {
	name := st.Name
	if st.Deleted {
		name += " (deleted; the node keeps its data for a grace time)"
	}
	facts := [][]string{
		{"name", name},
		{"captures", strings.Join(st.Subjects, " ")},
		{"created", st.Created.UTC().Format(time.RFC3339)},
		{"keeps", streamops.RetentionText(st, j.KeepLatest,
			j.KeepsWhenFull) + streamops.UntilFinished(j.Finished) + streamops.OfEachSubject(j.PerSubject)},
		{"records", recordsOf(st, j)},
		{"on disk", bytesOf(st)},
		{"acks", fmt.Sprintf("after fsync on %d of %d", st.Replicas/2+1, max(st.Replicas, 1))},
	}
	if len(j.Former) > 0 {
		facts = slices.Insert(facts, 2, []string{"captured before", strings.Join(j.Former, " ")})
	}
	facts = append(facts, j.SettingFacts()...)
	facts = append(facts, roleFacts(j)...)
	if j.Sealed {
		facts = append(facts, []string{"sealed", "it takes no more records, and its subjects and limits cannot change"})
	}
	if j.Restoring {
		facts = append(facts, []string{"restoring", "from a backup; it takes no new records until that is done"})
	}
	if j.Tiering != nil {
		facts = append(facts, []string{"object storage", prose.Size(j.Archived) + tierText(j.Tiering, "; ")})
	}
	if text := j.ErasingText(); text != "" {
		facts = append(facts, []string{"erasing", text})
	}
	a.Details(facts)
	rows := [][]string{{"PARTITION", "FIRST OFFSET", "NEXT OFFSET", "RECORDS", "ON DISK", "LEADER"}}
	if st.Replicas > 1 {
		rows[0] = append(rows[0], "REPLICAS")
	}
	if wide {
		rows[0] = append(rows[0], "EPOCH")
	}
	for i, p := range st.Partitions {
		leader := "none known"
		if p.Leader != 0 {
			leader = fmt.Sprintf("node %d %s", p.Leader, p.LeaderAddress)
		}
		records := prose.AtMost(j.Partitions[i].AtMost, prose.Count(j.Partitions[i].Records()))
		row := []string{strconv.Itoa(int(p.Number)), prose.Count(p.LogStart), prose.Count(p.HighWatermark), records,
			prose.Size(p.Bytes), strings.TrimSpace(leader)}
		if p.Leader == 0 {
			row = []string{row[0], "?", "?", "?", "?", leader}
		}
		if st.Replicas > 1 {
			var on []string
			for _, r := range j.Partitions[i].Replicas {
				on = append(on, r.Text())
			}
			row = append(row, strings.Join(on, ", "))
		}
		if wide {
			row = append(row, strconv.FormatUint(p.Epoch, 10))
		}
		rows = append(rows, row)
	}
	fmt.Fprintln(a.Out)
	a.Headed(rows)
}

// roleFacts describes a mirror or a read-only stream.
func roleFacts(j *streamops.StreamJSON) (facts [][]string) {
	add := func(label, text string) { facts = append(facts, []string{label, prose.Printable(text)}) }
	switch {
	case j.ReadOnly:
		add("read-only", "it moves to "+j.MovesTo+"; clients have to use that cluster")
	case j.Standby:
		add("standby of", j.MirrorOf+"; it takes no publishes or acks until `tidewire mirror promote --all`")
	case j.MirrorOf != "":
		add("mirror of", j.MirrorOf+"; it takes no publishes until `tidewire mirror promote`")
	}
	if j.Complete != nil {
		add("complete", "up to "+j.Complete.Format(time.RFC3339))
	} else if j.Reported != nil || j.Standby {
		add("complete", "not yet: the first copy has not ended")
	}
	if j.Reported != nil {
		add("last report", j.Reported.Format(time.RFC3339))
	}
	if j.Problem != "" {
		add("mirror error", j.Problem)
	}
	return facts
}

// tierText says after separator which records move to the object store; "" for a stream without tiering.
func tierText(t *adminv1.Tiering, separator string) string {
	var when []string
	if after := t.GetAfter().AsDuration(); after > 0 {
		when = append(when, "after "+prose.Duration(after))
	}
	if t.GetLocalBytes() > 0 {
		when = append(when, "if a partition has more than "+prose.ExactSize(t.LocalBytes)+" on disk")
	}
	switch {
	case t == nil:
		return ""
	case len(when) == 0:
		return separator + "no more records move to object storage"
	}
	return separator + "old records move to object storage " + strings.Join(when, ", or ")
}

// settingsText ends the sentence about a new or changed stream.
func settingsText(j *streamops.StreamJSON) string {
	text := tierText(j.Tiering, "; ")
	for _, fact := range j.SettingFacts() {
		text += "; " + fact[1]
	}
	return text
}
