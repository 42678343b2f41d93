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
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/impact"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const streamLong = `A stream captures subjects and stores their records in one or more partitions. Two streams
never capture the same subject.`

func (a *app) streamCommand() *cobra.Command {
	c := &cobra.Command{
		Use:     "stream",
		Aliases: []string{"streams"},
		Short:   "List, create, change and delete streams",
		Long:    streamLong,
		Example: "  tidewire stream ls\n  tidewire stream create orders --partitions 4 --max-age 30d\n  tidewire stream show orders",
	}
	c.AddCommand(a.streamLsCommand(), a.streamCreateCommand(), a.streamShowCommand(), a.streamEditCommand(), a.streamRmCommand(),
		a.streamUndeleteCommand(), a.streamPurgeCommand(), a.streamCopiesCommand())
	return c
}

// streamJSON is a stream as --json prints it.
type streamJSON struct {
	Name       string          `json:"name" doc:"name of the stream"`
	ID         uint64          `json:"id" doc:"number of the stream; it is never reused"`
	Subjects   []string        `json:"subjects" doc:"subject filters that the stream captures"`
	Created    time.Time       `json:"created" doc:"when the stream was created"`
	Replicas   int             `json:"replicas" doc:"replicas of each partition"`
	MaxAge     float64         `json:"max_age_s,omitempty" doc:"how long the stream keeps records, in seconds"`
	MaxBytes   uint64          `json:"max_bytes,omitempty" doc:"each partition keeps at least this many of its newest bytes"`
	MaxRecords uint64          `json:"max_records,omitempty" doc:"each partition keeps at least this many of its newest records"`
	KeepLatest uint32          `json:"keep_latest,omitempty" doc:"the stream keeps only this many of the newest records of each key"`
	IDWindow   float64         `json:"id_window_s,omitempty" doc:"how long each partition remembers the id of a record at least, in seconds; missing: two minutes"`
	Restoring  bool            `json:"restoring,omitempty" doc:"the stream is being restored from a backup, and takes no new records until that is done; only in stream show"`
	Finished   string          `json:"removes_finished,omitempty" doc:"workqueue or interest: the stream removes the records that one or all of its consumers have finished, and the field records counts them until their segment is deleted"`
	MirrorOf   string          `json:"mirror_of,omitempty" doc:"the stream is a mirror of the stream with its name at this source, and takes no publishes; only in stream show"`
	Sealed     bool            `json:"sealed,omitempty" doc:"the stream takes no more records, and its subjects and limits cannot change"`
	Former     []string        `json:"former_subjects,omitempty" doc:"subject filters that the stream has captured before; it may still have such records"`
	TierAfter  float64         `json:"tier_after_s,omitempty" doc:"records that are older move to the object store, in seconds"`
	TierBytes  uint64          `json:"tier_bytes,omitempty" doc:"each partition has about this many bytes on disk, and older records move to the object store"`
	Archived   uint64          `json:"archived_bytes,omitempty" doc:"size of the records in the object store"`
	Deleted    bool            `json:"deleted,omitempty" doc:"the stream is deleted, and its data are not purged yet"`
	DeletedAt  *time.Time      `json:"deleted_at,omitempty" doc:"when the stream was deleted"`
	PurgeAt    *time.Time      `json:"purge_at,omitempty" doc:"when the node will remove the stream's data"`
	Records    uint64          `json:"records" doc:"records in all partitions; 0 for a deleted stream"`
	Bytes      uint64          `json:"bytes" doc:"bytes on disk in all partitions; for a deleted stream, the bytes that its purge will free"`
	Unknown    int             `json:"unknown_partitions,omitempty" doc:"partitions without a leader that answers; records and bytes may lack theirs"`
	Partitions []partitionJSON `json:"partitions" doc:"partitions of the stream; empty for a deleted stream"`

	Erasing []uint64 `json:"erasing,omitempty" doc:"nodes that still have records that are to be erased; only in stream show"`
	tiering *adminv1.Tiering

	ErasingSince *time.Time `json:"erasing_since,omitempty" doc:"when the first of these erasures began"`
}

type partitionJSON struct {
	Number        uint32 `json:"number" doc:"number of the partition, from 0"`
	First         uint64 `json:"first_offset" doc:"offset of the oldest record that the partition keeps"`
	Next          uint64 `json:"next_offset" doc:"offset that the next record will get"`
	Bytes         uint64 `json:"bytes" doc:"bytes on disk"`
	Leader        uint64 `json:"leader" doc:"number of the node that leads the partition; 0 if no leader answers: offsets and bytes are then not known, and may be 0"`
	LeaderAddress string `json:"leader_address,omitempty" doc:"address of the leader"`
	Epoch         uint64 `json:"epoch" doc:"epoch of the leader"`
	Skipped       uint64 `json:"skipped_offsets,omitempty" doc:"offsets from first_offset on that recoveries have skipped"`

	Replicas []replicaJSON `json:"replicas,omitempty" doc:"replicas of the partition; only in stream show, and only if the stream has several replicas"`
}

type replicaJSON struct {
	Node      uint64 `json:"node" doc:"number of the node"`
	Role      string `json:"role" doc:"leader, voter or learner; empty if the node does not answer"`
	Reachable bool   `json:"reachable" doc:"the leader hears from the replica"`
	Next      uint64 `json:"next_offset" doc:"offset of the first record that the replica lacks"`
	Lag       uint64 `json:"lag" doc:"records that the leader has and the replica lacks"`
}

func toJSON(st *client.Stream) streamJSON {
	out := streamJSON{Name: st.Name, ID: st.ID, Subjects: st.Subjects, Created: st.Created.UTC(), Replicas: st.Replicas,
		MaxAge: st.MaxAge.Seconds(), MaxBytes: st.MaxBytes, MaxRecords: st.MaxRecords, Deleted: st.Deleted,
		Records: st.Records(), Bytes: st.Bytes(), Unknown: unknown(st), Partitions: []partitionJSON{}}
	for _, p := range st.Partitions {
		out.Partitions = append(out.Partitions, partitionJSON{p.Number, p.LogStart, p.HighWatermark, p.Bytes, p.Leader, p.LeaderAddress, p.Epoch, p.Skipped, nil})
	}
	return out
}

// keepsOf is what a stream keeps, in words.
func keepsOf(st *client.Stream, latest uint32) string {
	if latest == 0 {
		return keeps(st)
	}
	text := impact.NewestOfKey(latest)
	if st.MaxAge > 0 {
		text = keeps(&client.Stream{MaxAge: st.MaxAge}) + ", and of these only " + text
	}
	var limits []string
	if st.MaxBytes > 0 {
		limits = append(limits, prose.Size(st.MaxBytes))
	}
	if st.MaxRecords > 0 {
		limits = append(limits, prose.Plural(st.MaxRecords, "record"))
	}
	if len(limits) > 0 {
		text += ", also beyond its limit of " + strings.Join(limits, " or ") + " a partition"
	}
	return text
}

// untilFinished follows keepsOf. policy is RemovesFinished of the admin API.
func untilFinished(policy string) string {
	return map[string]string{"workqueue": ", until a consumer has finished it", "interest": ", until all its consumers have finished it"}[policy]
}

// keeps is a stream's retention in words.
func keeps(st *client.Stream) string {
	var s []string
	if st.MaxAge > 0 {
		s = append(s, "the last "+prose.Duration(st.MaxAge))
	}
	if st.MaxBytes > 0 {
		s = append(s, "the newest "+prose.Size(st.MaxBytes)+" a partition")
	}
	if st.MaxRecords > 0 {
		s = append(s, "the newest "+prose.Plural(st.MaxRecords, "record")+" a partition")
	}
	switch len(s) {
	case 0:
		return "everything"
	case 1:
		return "at least " + s[0]
	}
	return "at least " + strings.Join(s, " or ") + ", whichever is less"
}

// noStream returns the error for a stream that could not be found. If the stream is deleted, the error says how to bring it back. If
// err has another cause, noStream reports that cause.
func (cn *connection) noStream(ctx context.Context, what, name string, err error) error {
	p := &problem.Error{ID: explain.StreamRequest, What: what, Err: err}
	if of, ok := errors.AsType[*problem.Error](err); ok {
		p = of
	}
	if !errors.Is(err, client.ErrUnknownStream) && p.ID != explain.Wire(20) {
		p.Err = cn.blamed(p.Err)
		return p
	}
	p.ID, p.Err, p.Todo = explain.Wire(20), errors.New("there is no stream of that name"), "list the streams with `tidewire stream ls`"
	gone := cn.deleted(ctx)
	if i := slices.IndexFunc(gone, func(st *adminv1.Stream) bool { return st.Name == name }); i >= 0 {
		st := gone[i] // the newest of that name
		p.Err = fmt.Errorf("the stream was deleted at %s; the node keeps its data (%s) until %s", st.DeleteTime.AsTime().UTC().Format(time.RFC3339),
			prose.Size(st.DeletedBytes), st.PurgeTime.AsTime().UTC().Format(time.RFC3339))
		p.Todo = fmt.Sprintf("`tidewire stream undelete %s` brings it back, `tidewire stream purge %s` removes its data at once; "+
			"`tidewire stream ls --deleted` lists all deleted streams", name, name)
	}
	return p
}

// deleted returns the streams that are deleted but not purged, or none if the node does not answer.
func (cn *connection) deleted(ctx context.Context) (gone []*adminv1.Stream) {
	_ = cn.admin(ctx, "cannot list the streams", func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
		gone, err = deletedStreams(ctx, s)
		return err
	})
	return gone
}

func (a *app) streamLsCommand() *cobra.Command {
	var names, deleted bool
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the streams",
		Example: "  tidewire stream ls\n  tidewire stream ls --names | xargs -n1 tidewire stream show",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if names && !v.is(formatText) {
				return usage(c, errors.New("--names and --output exclude each other"))
			}
			if deleted {
				return a.listDeleted(c, cn, v, names)
			}
			return cn.call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				streams, err := cl.Streams(ctx)
				if err != nil {
					return &problem.Error{ID: explain.StreamRequest, What: "cannot list the streams", Err: err}
				}
				a.warnUnreachable(cl)
				return a.printStreams(c.Context(), cn, v, streams, names)
			})
		},
	}
	cn = a.connection(c)
	c.Flags().BoolVar(&deleted, "deleted", false, "list the deleted streams that are not purged yet")
	v = a.view(c, []streamJSON{})
	c.Flags().BoolVarP(&names, "names", "n", false, "print only the names, one on each line")
	return c
}

// described returns the streams by their numbers, with what the native protocol does not tell. Without the admin API there is no answer.
func (cn *connection) described(ctx context.Context) map[uint64]*adminv1.Stream {
	out := make(map[uint64]*adminv1.Stream)
	_ = cn.admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		for token := ""; ; {
			page, err := s.ListStreams(ctx, &adminv1.ListStreamsRequest{PageSize: 1000, PageToken: token})
			for _, st := range page.GetStreams() {
				out[st.Id] = st
			}
			if token = page.GetNextPageToken(); err != nil || token == "" {
				return err
			}
		}
	})
	return out
}

func (a *app) printStreams(ctx context.Context, cn *connection, v *view, streams []client.Stream, names bool) error {
	out := []streamJSON{}
	described := cn.described(ctx)
	for i := range streams {
		st := toJSON(&streams[i])
		st.KeepLatest, st.Finished = described[st.ID].GetKeepLatest(), described[st.ID].GetRemovesFinished()
		st.setIDWindow(described[st.ID])
		out = append(out, st)
	}
	return v.print(out, func() {
		switch {
		case names:
			for i := range streams {
				fmt.Fprintln(a.out, streams[i].Name)
			}
		case len(streams) == 0:
			which := ""
			if cn.proof != nil { // the node leaves out streams to which the user has no right
				which = " that you may see"
			}
			fmt.Fprintf(a.err, "there are no streams%s; create one with `tidewire stream create NAME`\n", which)
			if n := len(cn.deleted(ctx)); n > 0 {
				fmt.Fprintf(a.err, "%s deleted and not yet purged: see `tidewire stream ls --deleted`\n", prose.Numbered(n, "stream is", "streams are"))
			}
		default:
			a.headed(streamRows(streams, described, v.wide()))
		}
	})
}

func streamRows(streams []client.Stream, described map[uint64]*adminv1.Stream, wide bool) [][]string {
	rows := [][]string{{"NAME", "SUBJECTS", "PARTITIONS", "RECORDS", "ON DISK", "KEEPS"}}
	if wide {
		rows[0] = append(rows[0], "ID", "REPLICAS", "CREATED")
	}
	for i := range streams {
		st, more := &streams[i], described[streams[i].ID]
		row := []string{st.Name, strings.Join(st.Subjects, " "), strconv.Itoa(len(st.Partitions)), recordsOf(st), bytesOf(st),
			keepsOf(st, more.GetKeepLatest()) + untilFinished(more.GetRemovesFinished())}
		if wide {
			row = append(row, strconv.FormatUint(st.ID, 10), strconv.Itoa(st.Replicas), st.Created.UTC().Format(time.RFC3339))
		}
		rows = append(rows, row)
	}
	return rows
}

func (a *app) listDeleted(c *cobra.Command, cn *connection, v *view, names bool) error {
	var streams []*adminv1.Stream
	err := cn.admin(c.Context(), "cannot list the streams", func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
		streams, err = deletedStreams(ctx, s)
		return err
	})
	if err != nil {
		return err
	}
	out := []streamJSON{}
	rows := [][]string{{"NAME", "ID", "SUBJECTS", "ON DISK", "DELETED", "PURGE AT"}}
	for _, st := range streams {
		j := adminJSON(st)
		out = append(out, j)
		rows = append(rows, []string{j.Name, strconv.FormatUint(j.ID, 10), strings.Join(j.Subjects, " "), prose.Size(j.Bytes),
			j.DeletedAt.Format(time.RFC3339), j.PurgeAt.Format(time.RFC3339)})
	}
	return v.print(out, func() {
		switch {
		case names:
			for _, j := range out {
				fmt.Fprintln(a.out, j.Name)
			}
		case len(out) == 0:
			fmt.Fprintln(a.err, "there are no deleted streams")
		default:
			a.headed(rows)
		}
	})
}
