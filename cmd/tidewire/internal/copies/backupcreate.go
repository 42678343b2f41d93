package copies

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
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
	admin := &clusterAdmin{cn: cn}
	defer admin.close()
	note := noter(a, &out.Notes)
	err = withLock(ctx, a, store, func(ctx context.Context) error {
		began := time.Now()
		endHold, err := holdSources(ctx, cn, f.streams, note)
		if err != nil {
			return err
		}
		defer endHold()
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

			Sources:      admin.saveSources,
			SourcesSaved: endHold,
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

// writeMetrics writes a file for the textfile collector of Prometheus' node exporter.
func writeMetrics(path string, m *backup.Result, took time.Duration) error {
	summary := toBackupJSON(m.Manifest)
	text := fmt.Sprintf(`# HELP tidewire_backup_last_success_timestamp_seconds When the last complete backup began.
# TYPE tidewire_backup_last_success_timestamp_seconds gauge
tidewire_backup_last_success_timestamp_seconds{cluster=%[1]q} %[2]d
# HELP tidewire_backup_records Number of records in the last complete backup.
# TYPE tidewire_backup_records gauge
tidewire_backup_records{cluster=%[1]q} %[3]d
# HELP tidewire_backup_bytes Size of the last complete backup.
# TYPE tidewire_backup_bytes gauge
tidewire_backup_bytes{cluster=%[1]q} %[4]d
# HELP tidewire_backup_duration_seconds How long the last complete backup took.
# TYPE tidewire_backup_duration_seconds gauge
tidewire_backup_duration_seconds{cluster=%[1]q} %[5]g
`, m.Cluster, m.Began.Unix(), summary.Records, summary.Bytes, took.Seconds())
	temporary := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
	if err := os.WriteFile(temporary, []byte(text), 0o644); err != nil { //nolint:gosec // another program reads it
		return err
	}
	return os.Rename(temporary, path)
}
