package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// backupCreatedJSON is the result of backup create.
type backupCreatedJSON struct {
	backupJSON
	NewRecords uint64   `json:"new_records" doc:"records that no earlier backup had"`
	NewBytes   int64    `json:"new_bytes" doc:"bytes that were added to the repository"`
	Seconds    float64  `json:"seconds" doc:"how long it took"`
	Removed    []string `json:"removed,omitempty" doc:"older backups that --keep has removed"`
	Notes      []string `json:"notes,omitempty" doc:"what you should know, such as streams that were left out"`
}

// createFlags are the flags of `tidewire backup create`.
type createFlags struct {
	streams  []string
	full     bool
	keep     int
	rate     cli.ByteCount
	parallel int
	metrics  string
}

func backupCreateCommand(a *cli.App) *cobra.Command {
	var f createFlags
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "create REPOSITORY",
		Short: "Back up the streams of a running cluster",
		Long: `Back up the streams of a running cluster. The backup has every record that was
acknowledged before it began, and the consumers with their offsets and acks. Only records that
the repository does not have yet are read, except in a stream from which records were erased, or
removed by NATS clients, since the last backup.

If it is interrupted, there is no new backup. Run the command again: it continues.

With --stream, --keep neither counts nor removes backups that have other streams.

If the cluster enforces ACLs, you need the read permission on the streams' subjects. With the
admin permission, the backup also has the ACLs, the quotas and the revocations.`,
		Example: "  tidewire backup create /var/backups/tidewire --keep 30\n" +
			"  tidewire backup create 's3://backups/tidewire?region=eu-central-1' --stream orders --rate 50MB",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if f.keep < 0 || f.parallel < 1 || f.parallel > 64 {
				return cli.Usage(c, errors.New("--keep must be at least 1, and --parallel 1 to 64"))
			}
			out, err := createBackup(cn, c, args[0], &f)
			if err != nil {
				return backupProblem("there is no new backup", err)
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "backup %s: %s in %s, %s%s; new: %s, %s; took %s\n",
					out.ID, prose.Plural(out.Records, "record"), prose.Plural(len(out.Streams), "stream"),
					prose.Size(out.Bytes), withConsumers(out.Consumers), prose.Plural(out.NewRecords, "record"),
					prose.Size(out.NewBytes), prose.Span(time.Duration(out.Seconds*float64(time.Second))))
				if len(out.Removed) > 0 {
					fmt.Fprintf(a.Out, "removed %s: %s\n",
						prose.Plural(len(out.Removed), "older backup"), strings.Join(out.Removed, " "))
				}
			})
		},
	}
	cn = a.ReadingConnection(c)
	c.Flags().StringSliceVar(&f.streams, "stream", nil, "back up only the stream with this `NAME`; may be repeated")
	c.Flags().BoolVar(&f.full, "full", false, "read all records again, and use none of earlier backups")
	c.Flags().IntVar(&f.keep, "keep", 0, "afterwards keep only the newest `N` backups; default: all")
	c.Flags().Var(&f.rate, "rate", "read at most this many `BYTES` per second, such as 50MB")
	c.Flags().IntVar(&f.parallel, "parallel", 4, "read `N` partitions at a time; each needs about 100 MB of memory")
	c.Flags().StringVar(&f.metrics, "metrics-file", "",
		"after a backup, write metrics to this `FILE`, for the node exporter of Prometheus")
	a.ProgressFlags(c)
	v = a.View(c, backupCreatedJSON{})
	return c
}

// createBackup makes a backup in the repository at address, and then removes old ones as --keep says. It holds the
// repository's lock meanwhile.
func createBackup(
	cn *cli.Connection, c *cobra.Command, address string, f *createFlags,
) (out backupCreatedJSON, err error) {
	a := cn.App
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	store, err := openStore(c, address)
	if err != nil {
		return out, err
	}
	cl, err := cn.Connect(ctx)
	if err != nil {
		return out, err
	}
	defer cl.Close()
	note := noter(a, &out.Notes)
	err = withLock(ctx, a, store, func(ctx context.Context) error {
		began := time.Now()
		consumers := make(savedPartitions)
		visible, names, err := listAndSaveConsumers(ctx, cn, f.streams, consumers, note)
		if err != nil {
			return err
		}
		streams, err := describeStreams(ctx, cn, cl, visible, names, note)
		if err != nil {
			return err
		}
		if err := fetchRemovalCounts(ctx, cn, streams); err != nil {
			return err
		}
		var streamIDs []uint64
		for i := range streams {
			consumers.addTo(&streams[i], note)
			streamIDs = append(streamIDs, streams[i].ID)
		}
		// Tell the cluster that the repository has a copy of these streams, so that an erasure can name it. This comes
		// before the copying, because an interrupted backup also leaves records in the repository.
		addCopies(ctx, cn, "backup", store.String(), note, streamIDs...)
		rules, err := backupRules(ctx, cn)
		if err != nil {
			return err
		}
		var quotas []backup.Quota
		if len(rules) > 0 { // a user that may not see the rules sees only its own quotas
			quotas, err = backupQuotas(ctx, cn)
			if err != nil {
				return err
			}
		}
		revocations, err := backupRevocations(ctx, cn)
		if err != nil {
			return err
		}
		var progress backup.Progress
		bar := a.Progress("backing up", 0, func() (int64, string) {
			text := prose.Plural(progress.Done.Load(), "record")
			if total := progress.Total.Load(); total > 0 {
				text = fmt.Sprintf("%d %%, %s of %s",
					100*progress.Done.Load()/total, prose.Count(progress.Done.Load()), prose.Plural(total, "record"))
			}
			return progress.Done.Load(), text
		})
		creation := backup.Creation{
			Source:      cl,
			Cluster:     cn.Cluster,
			Version:     cn.App.Version,
			Began:       began,
			Streams:     streams,
			Rules:       rules,
			Quotas:      quotas,
			Revocations: revocations,
			Full:        f.full,
			Parallel:    f.parallel,
			Rate:        int(f.rate),
			Note:        note,
			Progress:    &progress,
			Compacted:   compactedLister(cn),
			Marks:       marksRefresher(cn, cl, visible, names, streams, note),
		}
		got, err := creation.Create(ctx, store)
		bar.Stop()
		if err != nil {
			return err
		}
		out.backupJSON = toBackupJSON(got.Manifest)
		out.NewRecords = got.NewRecords
		out.NewBytes = got.NewBytes
		out.Seconds = time.Since(began).Seconds()
		if f.metrics != "" {
			if err := writeMetrics(f.metrics, got, time.Since(began)); err != nil {
				note(fmt.Sprintf("the metrics were not written: %v", err))
			}
		}
		if f.keep == 0 {
			return nil
		}
		ids, err := backupsWithOnly(ctx, store, names)
		if err == nil && len(ids) > f.keep {
			out.Removed = ids[:len(ids)-f.keep]
			_, err = backup.Remove(ctx, store, out.Removed...)
		}
		if err != nil {
			return &problem.Error{
				ID:   explain.BackupFailed,
				What: "backup " + out.ID + " is complete, but older ones were not removed",
				Err:  err,
			}
		}
		return nil
	})
	return out, err
}

// backupsWithOnly returns the backups that have only streams with these names, the oldest first. Without names, it returns
// all backups.
func backupsWithOnly(ctx context.Context, store objects.Store, names []string) ([]string, error) {
	all, err := backup.IDs(ctx, store)
	if err != nil || len(names) == 0 {
		return all, err
	}
	var ids []string
	for _, id := range all {
		m, err := backup.Load(ctx, store, id)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(m.Streams, func(st backup.Stream) bool { return !slices.Contains(names, st.Name) }) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// listForBackup returns all streams that the user may see, as a majority confirms them, and the names of those to back
// up. named has the values of --stream. The result names is empty for a backup of the entire cluster. If the user may
// see only some streams, it is as if the user had named these.
func listForBackup(
	ctx context.Context, cn *cli.Connection, named []string, note func(string),
) (all []*adminv1.Stream, names []string, err error) {
	var partial bool
	err = cn.Admin(ctx, "the streams cannot be listed",
		func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
			all, partial, err = cli.ListStreams(ctx, s, &adminv1.ListStreamsRequest{Confirmed: true})
			return err
		})
	if err != nil {
		return nil, nil, err
	}
	for _, name := range named {
		if !slices.ContainsFunc(all, func(st *adminv1.Stream) bool { return st.Name == name }) {
			return nil, nil, streamops.NoStream(ctx, cn, "there is no new backup", name, client.ErrUnknownStream)
		}
	}
	switch {
	case len(named) > 0 || !partial:
		return all, named, nil
	case len(all) == 0:
		return nil, nil, &client.Error{
			Code:    wire.CodeDenied,
			Message: "you may read none of the streams: an administrator can give the permission with `tidewire acl allow`",
		}
	}
	note("the cluster has more streams, which you may not read: the backup lacks them")
	for _, st := range all {
		names = append(names, st.Name)
	}
	return all, names, nil
}

// describeStreams describes the named streams for a backup, or all of them if names is empty. Each partition gets its
// mark: the high watermark at this time, up to which the backup copies it. A majority confirms each mark, because a
// node that lags, or a leader that has just been elected, may report too low an offset.
func describeStreams(
	ctx context.Context, cn *cli.Connection, cl *client.Client, all []*adminv1.Stream, names []string, note func(string),
) (out []backup.Stream, err error) {
	out = make([]backup.Stream, len(all))
	marking, ctx := errgroup.WithContext(ctx)
	marking.SetLimit(8)
	for i, st := range all {
		switch {
		case len(names) > 0 && !slices.Contains(names, st.Name): // not chosen
		case st.Restoring && st.Mirror == nil:
			note(fmt.Sprintf("stream %s is left out: it is being restored", st.Name))
		default:
			marking.Go(func() (err error) {
				out[i] = backup.Stream{
					ID:         st.Id,
					Name:       st.Name,
					Subjects:   st.Subjects,
					Former:     st.FormerSubjects,
					KeepLatest: st.KeepLatest,
					Consumed:   st.RemovesFinished != "",
				}
				out[i].Settings, err = protojson.Marshal(st)
				if err != nil {
					return err
				}
				out[i].Partitions, err = fetchMarks(ctx, cn, cl, st)
				if errors.Is(err, client.ErrUnknownStream) {
					note(fmt.Sprintf("stream %s was deleted while the backup ran: it is left out", st.Name))
					return nil
				}
				return err
			})
		}
	}
	err = marking.Wait()
	// The streams that were left out have no partitions.
	return slices.DeleteFunc(out, func(st backup.Stream) bool { return st.Partitions == nil }), err
}

// marksRefresher returns the function for backup.Creation.Marks. streams is the result of describeStreams.
//
// A NATS work queue or interest stream (Consumed) removes acked records while the backup runs. The function fetches new
// marks for all streams if the removal count of such a stream has changed since its last call. Otherwise it returns
// nil.
func marksRefresher(
	cn *cli.Connection, cl *client.Client, all []*adminv1.Stream, names []string, streams []backup.Stream, note func(string),
) func(context.Context) (map[uint64][]backup.Partition, error) {
	consumed := slices.DeleteFunc(slices.Clone(streams), func(st backup.Stream) bool { return !st.Consumed })
	for i := range consumed {
		// Begin with the count that was saved with the consumers, because it is older than the first marks.
		consumed[i].Removals = consumed[i].Partitions[0].Removals
	}
	sameRemovals := func(a, b backup.Stream) bool { return a.Removals == b.Removals }
	return func(ctx context.Context) (map[uint64][]backup.Partition, error) {
		before := slices.Clone(consumed)
		err := fetchRemovalCounts(ctx, cn, consumed)
		if err != nil || slices.EqualFunc(before, consumed, sameRemovals) {
			return nil, err
		}
		now, err := describeStreams(ctx, cn, cl, all, names, note)
		marks := make(map[uint64][]backup.Partition)
		for _, st := range now {
			marks[st.ID] = st.Partitions
		}
		return marks, err
	}
}

// compactedLister returns the function for backup.Creation.Compacted, which lists the IDs of the compacted streams.
func compactedLister(cn *cli.Connection) func(context.Context) ([]uint64, error) {
	return func(ctx context.Context) (ids []uint64, err error) {
		all, _, err := listForBackup(ctx, cn, nil, func(string) {})
		for _, st := range all {
			if st.KeepLatest > 0 {
				ids = append(ids, st.Id)
			}
		}
		return ids, err
	}
}

// fetchMarks asks the leaders of a stream where its partitions start and end. It waits for elections. If the stream was
// deleted or recreated, the error is client.ErrUnknownStream.
func fetchMarks(
	ctx context.Context, cn *cli.Connection, cl *client.Client, want *adminv1.Stream,
) (marks []backup.Partition, err error) {
	began := time.Now()
	for {
		asking, cancel := cn.Request(ctx)
		st, err := cl.Stream(asking, want.Name)
		cancel()
		leaderless := slices.IndexFunc(st.Partitions, func(p client.Partition) bool { return p.Leader == 0 })
		recreated := st.ID > want.Id
		switch {
		case errors.Is(err, client.ErrUnknownStream), recreated:
			return nil, client.ErrUnknownStream
		case leaderless >= 0:
			err = fmt.Errorf("stream %s, partition %d has no leader: are most of its replicas running?", st.Name, leaderless)
			if why := cl.Unreachable(); why != nil {
				err = why
			}
		case err != nil: // try again
		case st.ID != want.Id || len(st.Partitions) < int(want.Partitions):
			err = fmt.Errorf("the node that answers does not know all partitions of stream %s yet", st.Name)
		default:
			// Leave out partitions that were added since: they have no record from before the backup began.
			for _, p := range st.Partitions[:want.Partitions] {
				marks = append(marks, backup.Partition{Start: p.LogStart, End: p.HighWatermark, Skipped: p.Skipped})
			}
			return marks, nil
		}
		if time.Since(began) > max(cn.Timeout, 10*time.Second) {
			return nil, err
		}
		if !backoff.Sleep(ctx, 200*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// fetchRemovalCounts sets the field Removals of each stream: a number that changes when NATS clients remove single
// records. It asks for several at once, because each call may wait for a replica that does not answer.
func fetchRemovalCounts(ctx context.Context, cn *cli.Connection, streams []backup.Stream) error {
	for some := range slices.Chunk(streams, 16) {
		if err := cn.Admin(ctx, "it is not known which streams have removed records",
			func(ctx context.Context, s adminv1.StreamServiceClient) error {
				var asking errgroup.Group
				for i := range some {
					asking.Go(func() error {
						got, err := s.ListErasures(ctx, &adminv1.ListErasuresRequest{Name: some[i].Name, RemovalsOnly: true})
						if status.Code(err) == codes.NotFound { // the backup leaves out a deleted stream
							return nil
						}
						some[i].Removals = got.GetRemovals()
						return err
					})
				}
				return asking.Wait()
			}); err != nil {
			return err
		}
	}
	return nil
}

// backupRules fetches the cluster's ACLs for a backup. It returns none if the user may not see them.
func backupRules(ctx context.Context, cn *cli.Connection) (out []backup.Rule, err error) {
	err = cn.Access(ctx, "the ACLs cannot be read", func(ctx context.Context, s adminv1.AccessServiceClient) error {
		got, err := s.ListRules(ctx, &adminv1.ListRulesRequest{})
		if status.Code(err) == codes.PermissionDenied {
			return nil
		}
		for _, r := range got.GetRules() {
			out = append(out, backup.Rule{Effect: r.Effect, Who: r.Who, Rights: r.Rights, Subject: r.Subject, Role: r.Role})
		}
		return err
	})
	return out, err
}
