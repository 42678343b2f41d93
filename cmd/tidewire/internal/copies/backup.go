package copies

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const backupLong = `Back up streams while the cluster runs, and restore them.

REPOSITORY is the backup repository, a directory or an S3 bucket:
  /var/backups/tidewire
  s3://BUCKET/PREFIX?region=eu-central-1
  s3://BUCKET?endpoint=https://minio:9000

Credentials for S3 come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or from
~/.aws/credentials. With role=instance in the address, they are those of the machine or pod.

Each backup has all records that were acknowledged before it began, and the consumers with
their offsets and acks. It reads only what the repository does not have yet.`

const backupExample = `  tidewire backup create /var/backups/tidewire
  tidewire backup ls /var/backups/tidewire
  tidewire backup verify /var/backups/tidewire
  tidewire backup restore /var/backups/tidewire --stream orders --as orders-yesterday`

// BackupCommand returns `tidewire backup`.
func BackupCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "backup",
		Short:   "Back up streams to a directory or S3, and restore them",
		Long:    backupLong,
		Example: backupExample,
	}
	c.AddCommand(backupCreateCommand(a), backupLsCommand(a), backupShowCommand(a), backupVerifyCommand(a),
		backupRestoreCommand(a), backupRmCommand(a))
	return c
}

// backupJSON is a backup as --json prints it.
type backupJSON struct {
	ID      string    `json:"id" doc:"name of the backup: its time in UTC"`
	Time    time.Time `json:"time" doc:"all records that were acknowledged before this time are in the backup"`
	Cluster string    `json:"cluster" doc:"id of the cluster"`
	Records uint64    `json:"records" doc:"number of records"`
	Bytes   int64     `json:"bytes" doc:"size of the objects that it needs; backups share them"`
	Streams []string  `json:"streams" doc:"names of the streams"`

	Consumers int `json:"consumers" doc:"number of consumers; one that reads several streams counts for each"`
}

func toBackupJSON(m *backup.Manifest) backupJSON {
	out := backupJSON{ID: m.ID, Time: m.Began, Cluster: m.Cluster, Streams: []string{}}
	for i := range m.Streams {
		out.Records += m.Streams[i].Records()
		out.Consumers += len(m.Streams[i].Consumers())
		out.Bytes += m.Streams[i].Bytes()
		out.Streams = append(out.Streams, m.Streams[i].Name)
	}
	return out
}

// withConsumers returns a suffix such as ", with 3 consumers", or "" if n is 0.
func withConsumers(n int) string {
	if n == 0 {
		return ""
	}
	return ", with " + prose.Plural(n, "consumer")
}

// noter returns a function that prints a note and appends it to notes, unless it is there already. That function is
// safe for concurrent use.
func noter(a *cli.App, notes *[]string) func(string) {
	var mu sync.Mutex
	return func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if !slices.Contains(*notes, text) {
			*notes = append(*notes, text)
			fmt.Fprintln(a.Err, "note: "+text)
		}
	}
}

// backupProblem converts an error of package backup or objects to one for the user.
func backupProblem(what string, err error) error {
	if _, ok := errors.AsType[*problem.Error](err); ok || err == nil {
		return err
	}
	p := &problem.Error{ID: explain.BackupFailed, What: what, Err: err}
	switch {
	case errors.Is(err, context.Canceled):
		p.Err = errors.New("interrupted")
		p.Code = problem.ExitInterrupted
	case errors.Is(err, backup.ErrNoBackup):
		p.ID = explain.UnknownBackup
	case errors.Is(err, backup.ErrDamaged):
		p.ID = explain.DamagedBackup
	case errors.Is(err, backup.ErrLocked):
		p.ID = explain.BackupLocked
	case errors.Is(err, objects.ErrRefused), errors.Is(err, objects.ErrUnavailable):
		p.ID = explain.BackupStore
	}
	return p
}

// openStore opens the directory or S3 bucket at an address that the user gave. A bad address is a usage error.
func openStore(c *cobra.Command, address string) (objects.Store, error) {
	store, err := objects.Open(address)
	if err != nil {
		return nil, cli.Usage(c, err)
	}
	return store, nil
}

// withLock calls f while it holds the repository's lock, so that no other command changes the repository. If the lock
// is lost, the context of f ends.
func withLock(ctx context.Context, a *cli.App, store objects.Store, f func(context.Context) error) error {
	lockedCtx, release, err := backup.Lock(ctx, store, func(holder string) {
		fmt.Fprintf(a.Err, "waiting: another command may be running (%s)\n", holder)
	})
	if err != nil {
		return err
	}
	defer release()
	err = f(lockedCtx)
	if cause := context.Cause(lockedCtx); err != nil && errors.Is(cause, backup.ErrLocked) {
		return cause
	}
	return err
}

// loadBackup returns the manifest of a backup: of the newest one if id is empty.
func loadBackup(ctx context.Context, store objects.Store, id string) (*backup.Manifest, error) {
	id, err := backup.Find(ctx, store, id)
	if err != nil {
		return nil, err
	}
	return backup.Load(ctx, store, id)
}

// backupArg returns the optional argument BACKUP, which follows REPOSITORY. It is empty if the user gave none.
func backupArg(args []string) string {
	if len(args) < 2 {
		return ""
	}
	return args[1]
}

func backupLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "ls REPOSITORY",
		Aliases: []string{"list"},
		Short:   "List the backups in a repository",
		Example: "  tidewire backup ls /var/backups/tidewire\n" +
			"  tidewire backup ls 's3://backups/tidewire?region=eu-central-1' --json | jq '.[-1]'",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			ids, err := backup.IDs(c.Context(), store)
			if err != nil {
				return backupProblem("the backups cannot be listed", err)
			}
			all := []backupJSON{}
			damaged := 0
			for _, id := range ids {
				m, err := backup.Load(c.Context(), store, id)
				switch {
				case errors.Is(err, backup.ErrNoBackup): // removed a moment ago
				case errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrVersion):
					damaged++
					fmt.Fprintf(a.Err, "backup %s: %v\n", id, err)
				case err != nil:
					return backupProblem("the backups cannot be listed", err)
				default:
					all = append(all, toBackupJSON(m))
				}
			}
			err = v.Print(all, func() {
				if len(all) == 0 {
					fmt.Fprintf(a.Out, "%s has no backups\n", store)
					return
				}
				rows := [][]string{{"BACKUP", "TIME", "RECORDS", "SIZE", "CONSUMERS", "STREAMS"}}
				for _, b := range all {
					streams := strings.Join(b.Streams, " ")
					if len(b.Streams) > 5 && !v.Wide() {
						streams = fmt.Sprintf("%s and %d more", strings.Join(b.Streams[:4], " "), len(b.Streams)-4)
					}
					rows = append(rows, []string{b.ID, b.Time.Format(time.RFC3339), prose.Count(b.Records),
						prose.Size(b.Bytes), prose.Count(b.Consumers), streams})
				}
				a.Headed(rows)
			})
			if damaged > 0 && err == nil {
				err = problem.Silent(problem.ExitError)
			}
			return err
		},
	}
	v = a.View(c, []backupJSON{})
	return c
}

// backupShownJSON is a backup with its streams.
type backupShownJSON struct {
	backupJSON
	Details     []backupStreamJSON `json:"stream_details" doc:"the streams"`
	Rules       int                `json:"rules" doc:"number of ACLs in the backup"`
	Quotas      int                `json:"quotas" doc:"number of quotas in the backup"`
	Revocations int                `json:"revocations" doc:"number of revoked certificates in the backup"`
}

type backupStreamJSON struct {
	Name       string                `json:"name" doc:"name of the stream"`
	Subjects   []string              `json:"subjects" doc:"subjects that it captures"`
	Records    uint64                `json:"records" doc:"number of records"`
	Bytes      int64                 `json:"bytes" doc:"size of the objects with its records"`
	First      *time.Time            `json:"first_time,omitempty" doc:"when the broker received the oldest record"`
	Last       *time.Time            `json:"last_time,omitempty" doc:"when the broker received the newest record"`
	Partitions []backupPartitionJSON `json:"partitions" doc:"the partitions"`

	Consumers    []string `json:"consumers,omitempty" doc:"names of the consumers"`
	AllConsumers bool     `json:"all_consumers" doc:"the backup has all consumers of the stream"`
}

type backupPartitionJSON struct {
	Number int            `json:"number" doc:"number of the partition, from 0"`
	First  uint64         `json:"first_offset" doc:"offset of the oldest record"`
	Next   uint64         `json:"next_offset" doc:"offset after the newest record"`
	Lost   []backup.Range `json:"lost,omitempty" doc:"offsets that were corrupt in the cluster, without a good copy"`
}

func backupShowCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:   "show REPOSITORY [BACKUP]",
		Short: "Show what a backup has, by default the newest",
		Example: "  tidewire backup show /var/backups/tidewire\n" +
			"  tidewire backup show /var/backups/tidewire 20261224T020000Z",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			m, err := loadBackup(c.Context(), store, backupArg(args))
			if err != nil {
				return backupProblem("the backup cannot be shown", err)
			}
			out := backupShownJSON{
				backupJSON:  toBackupJSON(m),
				Details:     []backupStreamJSON{},
				Rules:       len(m.Rules),
				Quotas:      len(m.Quotas),
				Revocations: len(m.Revocations),
			}
			rows := [][]string{{"STREAM", "PARTITION", "FIRST OFFSET", "NEXT OFFSET", "RECORDS", "SIZE", "LAST RECORD",
				"CONSUMERS"}}
			for i := range m.Streams {
				j, partitionRows := describeBackupStream(&m.Streams[i])
				rows = append(rows, partitionRows...)
				out.Details = append(out.Details, j)
			}
			return v.Print(out, func() {
				access := prose.Plural(len(m.Rules), "ACL")
				if len(m.Quotas) > 0 {
					access += ", " + prose.Plural(len(m.Quotas), "quota")
				}
				if len(m.Revocations) > 0 {
					access += ", " + prose.Plural(len(m.Revocations), "revocation")
				}
				a.Details([][]string{{"backup", m.ID}, {"time", m.Began.Format(time.RFC3339)}, {"cluster", m.Cluster},
					{"access", access}})
				fmt.Fprintln(a.Out)
				a.Headed(rows)
			})
		},
	}
	v = a.View(c, backupShownJSON{})
	return c
}

// describeBackupStream describes a stream for `backup show`: as JSON, and as a table row for each partition.
func describeBackupStream(st *backup.Stream) (j backupStreamJSON, rows [][]string) {
	j = backupStreamJSON{
		Name:         st.Name,
		Subjects:     st.Subjects,
		Records:      st.Records(),
		Bytes:        st.Bytes(),
		Consumers:    st.Consumers(),
		AllConsumers: st.AllConsumers,
	}
	for n, p := range st.Partitions {
		var records uint64
		var bytes int64
		lastText := "-"
		for _, chunk := range p.Chunks {
			records += chunk.Records
			bytes += chunk.Bytes
			first := prose.TimeOf(time.UnixMilli(int64(chunk.FirstTime)))
			if j.First == nil || first.Before(*j.First) {
				j.First = first
			}
			last := prose.TimeOf(time.UnixMilli(int64(chunk.LastTime)))
			if j.Last == nil || last.After(*j.Last) {
				j.Last = last
			}
			lastText = last.Format(time.RFC3339)
		}
		j.Partitions = append(j.Partitions, backupPartitionJSON{Number: n, First: p.Start, Next: p.End, Lost: p.Lost})
		rows = append(rows, []string{st.Name, fmt.Sprint(n), prose.Count(p.Start), prose.Count(p.End),
			prose.Count(records), prose.Size(bytes), lastText, prose.Count(len(p.Consumers))})
	}
	return j, rows
}

// verifiedJSON is the result of backup verify.
type verifiedJSON struct {
	ID     string         `json:"id" doc:"name of the backup"`
	OK     bool           `json:"ok" doc:"all parts are there and unchanged"`
	Bytes  int64          `json:"bytes" doc:"size of the parts"`
	Faults []backup.Fault `json:"faults" doc:"parts that are missing or were changed"`
	Notes  []string       `json:"notes,omitempty" doc:"records that the cluster had lost before the backup"`
}

func backupVerifyCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var quick bool
	c := &cobra.Command{
		Use:   "verify REPOSITORY [BACKUP]",
		Short: "Check that a backup is intact, by default the newest",
		Long: `Check that all parts of a backup exist and were not changed. This reads every byte. With
--quick, it only checks that each part exists and has the right size.

The exit code is 0 if the backup is intact, and 1 if it is corrupt. The output names corrupt
parts by stream, partition and offsets.`,
		Example: "  tidewire backup verify /var/backups/tidewire\n" +
			"  tidewire backup verify --quick 's3://backups/tidewire?region=eu-central-1'",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			m, err := loadBackup(ctx, store, backupArg(args))
			if err != nil {
				return backupProblem("the backup cannot be checked", err)
			}
			summary := toBackupJSON(m)
			var progress backup.Progress
			bar := a.Progress("checking", summary.Bytes, func() (int64, string) {
				return progress.Done.Load(), prose.Size(progress.Done.Load())
			})
			faults, err := m.Verify(ctx, store, quick, &progress)
			bar.Stop()
			if err != nil {
				return backupProblem("the backup could not be checked to the end", err)
			}
			out := verifiedJSON{
				ID:     m.ID,
				OK:     len(faults) == 0,
				Bytes:  summary.Bytes,
				Faults: append([]backup.Fault{}, faults...), // [] in JSON, not null
			}
			noteLosses(m.Streams, noter(a, &out.Notes))
			err = v.Print(out, func() {
				for i := range faults {
					fmt.Fprintln(a.Out, a.Bad("corrupt:"), faults[i].Error())
				}
				if len(faults) == 0 {
					how := "every byte was read"
					if quick {
						how = "only the sizes were checked"
					}
					fmt.Fprintf(a.Out, "backup %s is intact: %s in %s, %s; %s\n",
						m.ID, prose.Plural(summary.Records, "record"), prose.Plural(len(m.Streams), "stream"),
						prose.Size(summary.Bytes)+withConsumers(summary.Consumers), how)
				}
			})
			if err == nil && len(faults) > 0 {
				return &problem.Error{
					ID: explain.DamagedBackup,
					What: fmt.Sprintf("%s of backup %s %s missing or changed",
						prose.Plural(len(faults), "part"), m.ID, isOrAre(len(faults))),
				}
			}
			return err
		},
	}
	c.Flags().BoolVar(&quick, "quick", false, "only check that each part exists and has the right size")
	a.ProgressFlags(c)
	v = a.View(c, verifiedJSON{})
	return c
}

func isOrAre(n int) string {
	if n == 1 {
		return "is"
	}
	return "are"
}

// backupRemovedJSON is the result of backup rm.
type backupRemovedJSON struct {
	Removed []string `json:"removed" doc:"names of the removed backups"`
	Bytes   int64    `json:"bytes" doc:"bytes freed in the repository"`
}

func backupRmCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "rm REPOSITORY BACKUP...",
		Aliases: []string{"delete"},
		Short:   "Remove backups, but no records that others need",
		Example: "  tidewire backup rm /var/backups/tidewire 20261224T020000Z",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			if slices.Contains(args[1:], "") || slices.Contains(args[1:], "latest") {
				return cli.Usage(c, errors.New("name each backup as `tidewire backup ls` does, such as 20261224T020000Z"))
			}
			out := backupRemovedJSON{Removed: slices.Compact(slices.Sorted(slices.Values(args[1:])))}
			err = withLock(ctx, a, store, func(ctx context.Context) (err error) {
				for _, id := range out.Removed {
					if _, err := backup.Find(ctx, store, id); err != nil {
						return err
					}
				}
				out.Bytes, err = backup.Remove(ctx, store, out.Removed...)
				return err
			})
			if err != nil {
				return backupProblem("the removal is incomplete", err)
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "removed %s, which frees %s\n",
					prose.Plural(len(out.Removed), "backup"), prose.Size(out.Bytes))
			})
		},
	}
	v = a.View(c, backupRemovedJSON{})
	return c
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

// noteLosses tells the user of the records that the cluster had lost before the streams were backed up.
func noteLosses(streams []backup.Stream, note func(string)) {
	for _, st := range streams {
		for number, p := range st.Partitions {
			for _, r := range p.Lost {
				note(fmt.Sprintf("stream %s, partition %d: %s", st.Name, number, r.Loss()))
			}
		}
	}
}

// restoreLosses records the lost ranges of st as losses of the restored stream.
func (t *restoreTarget) restoreLosses(ctx context.Context, into *adminv1.Stream, st *backup.Stream) error {
	for number, p := range st.Partitions {
		for _, r := range p.Lost {
			request := &adminv1.RestoreRecordsRequest{
				Id:              into.Id,
				Partition:       uint32(number),
				LostStartOffset: r.First,
				LostEndOffset:   r.End,
			}
			err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
				return err
			})
			if err != nil {
				return cli.AdminProblem(explain.StreamRequest,
					fmt.Sprintf("partition %d was not restored completely", number), err)
			}
		}
	}
	return nil
}
