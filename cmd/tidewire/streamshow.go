package main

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
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func (a *app) streamShowCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "show NAME",
		Aliases: []string{"info"},
		Short:   "Show a stream and its partitions",
		Long: `Show a stream and its partitions: the offsets, the leader and the replicas of each. A
replica "lacks" the records that the leader has and the replica has not stored yet.`,
		Example: "  tidewire stream show orders\n  tidewire stream show orders --json | jq .records",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return cn.call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				first, cancel := context.WithTimeout(ctx, cn.timeout/4)
				defer cancel()
				st, err := cl.Stream(first, args[0])
				if err != nil && !errors.Is(err, client.ErrUnknownStream) {
					if known, ok := cn.known(ctx, args[0]); ok {
						st, err = known, nil
					}
				}
				if err != nil {
					return cn.noStream(c.Context(), "cannot show stream "+args[0], args[0], err)
				}
				a.warnUnreachable(cl)
				j := toJSON(&st)
				cn.addDetails(c.Context(), &j)
				if st.Replicas > 1 {
					cn.addErasures(c.Context(), &j)
				}
				return v.print(j, func() { a.showStream(&st, &j, v.wide()) })
			})
		},
	}
	cn = a.connection(c)
	cn.completeStreams(c)
	v = a.view(c, streamJSON{})
	return c
}

// known asks the admin API for a stream. That works even if a partition has no leader.
func (cn *connection) known(ctx context.Context, name string) (st client.Stream, ok bool) {
	err := cn.admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: name})
		if err == nil {
			st = fromAdmin(got.Stream)
		}
		return err
	})
	return st, err == nil
}

// addDetails asks the node for what the native protocol does not tell, such as the replicas of each partition. It leaves st as it is if the
// node does not answer.
func (cn *connection) addDetails(ctx context.Context, st *streamJSON) {
	_ = cn.admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.ID})
		st.KeepLatest, st.Restoring = got.GetStream().GetKeepLatest(), got.GetStream().GetRestoring()
		st.Sealed, st.Former, st.Finished = got.GetStream().GetSealed(), got.GetStream().GetFormerSubjects(), got.GetStream().GetRemovesFinished()
		if m := got.GetStream().GetMirror(); m != nil {
			st.MirrorOf, st.Restoring = m.Source, false
		}
		st.setTiering(got.GetStream())
		st.setIDWindow(got.GetStream())
		for i, p := range got.GetStream().GetPartitionStates() {
			if i >= len(st.Partitions) || st.Replicas < 2 {
				break
			}
			for _, r := range p.Replicas {
				st.Partitions[i].Replicas = append(st.Partitions[i].Replicas, replicaJSON{r.Node, r.Role, r.Reachable, r.EndOffset, r.Lag})
			}
		}
		return err
	})
}

// addErasures asks for unfinished erasures. It leaves st as it is if the node does not answer, or is too old.
func (cn *connection) addErasures(ctx context.Context, st *streamJSON) {
	_ = cn.admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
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

// erasing says which nodes still have records that are to be erased; "" if there are none.
func (j *streamJSON) erasing() string {
	if len(j.Erasing) == 0 {
		return ""
	}
	nodes := make([]string, len(j.Erasing))
	for i, id := range j.Erasing {
		nodes[i] = strconv.FormatUint(id, 10)
	}
	text := "records on node " + strings.Join(nodes, ", ")
	if j.ErasingSince != nil {
		text += ", since " + j.ErasingSince.Format(time.RFC3339)
	}
	return text
}

// text returns the number of the node and, in parentheses, any problem of the replica.
func (r *replicaJSON) text() string {
	node := strconv.FormatUint(r.Node, 10)
	switch {
	case r.Role == "":
		return node + " (down)"
	case !r.Reachable:
		return fmt.Sprintf("%s (down, lacks %s)", node, prose.Count(r.Lag))
	case r.Lag > 0:
		return fmt.Sprintf("%s (lacks %s)", node, prose.Count(r.Lag))
	}
	return node
}

func (a *app) showStream(st *client.Stream, j *streamJSON, wide bool) {
	name := st.Name
	if st.Deleted {
		name += " (deleted; the node keeps its data for a grace time)"
	}
	facts := [][]string{
		{"name", name},
		{"captures", strings.Join(st.Subjects, " ")},
		{"created", st.Created.UTC().Format(time.RFC3339)},
		{"keeps", keepsOf(st, j.KeepLatest) + untilFinished(j.Finished)},
		{"records", recordsOf(st)},
		{"on disk", bytesOf(st)},
		{"acks", fmt.Sprintf("after fsync on %d of %d", st.Replicas/2+1, max(st.Replicas, 1))},
	}
	if len(j.Former) > 0 {
		facts = slices.Insert(facts, 2, []string{"captured before", strings.Join(j.Former, " ")})
	}
	if j.IDWindow > 0 {
		facts = append(facts, []string{"ids", idWindowText(j.IDWindow, "")})
	}
	if j.MirrorOf != "" {
		facts = append(facts, []string{"mirror of", j.MirrorOf + "; it takes no publishes until `tidewire mirror promote`"})
	}
	if j.Sealed {
		facts = append(facts, []string{"sealed", "it takes no more records, and its subjects and limits cannot change"})
	}
	if j.Restoring {
		facts = append(facts, []string{"restoring", "from a backup; it takes no new records until that is done"})
	}
	if j.tiering != nil {
		facts = append(facts, []string{"object store", prose.Size(j.Archived) + tierText(j.tiering, "; ")})
	}
	if text := j.erasing(); text != "" {
		facts = append(facts, []string{"erasing", text})
	}
	a.details(facts)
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
		row := []string{strconv.Itoa(int(p.Number)), prose.Count(p.LogStart), prose.Count(p.HighWatermark), prose.Count(p.HighWatermark - p.LogStart - p.Skipped),
			prose.Size(p.Bytes), strings.TrimSpace(leader)}
		if p.Leader == 0 {
			row = []string{row[0], "?", "?", "?", "?", leader}
		}
		if st.Replicas > 1 {
			var on []string
			for _, r := range j.Partitions[i].Replicas {
				on = append(on, r.text())
			}
			row = append(row, strings.Join(on, ", "))
		}
		if wide {
			row = append(row, strconv.FormatUint(p.Epoch, 10))
		}
		rows = append(rows, row)
	}
	fmt.Fprintln(a.out)
	a.headed(rows)
}
