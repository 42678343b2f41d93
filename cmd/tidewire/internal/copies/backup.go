package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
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
