package copies

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// restoredJSON is the result of backup restore.
type restoredJSON struct {
	ID      string               `json:"id" doc:"name of the backup"`
	Streams []restoredStreamJSON `json:"streams" doc:"the restored streams"`
	Seconds float64              `json:"seconds" doc:"how long it took"`
	Notes   []string             `json:"notes,omitempty" doc:"what you should know, such as records that retention will delete"`
}

type restoredStreamJSON struct {
	Name    string `json:"name" doc:"name of the new stream"`
	From    string `json:"from" doc:"name of the stream in the backup"`
	Records uint64 `json:"records" doc:"number of records that this command has restored"`

	Consumers int `json:"consumers" doc:"number of restored consumers"`
}

// restoreFlags are the flags of `tidewire backup restore`.
type restoreFlags struct {
	stream, as, until     string
	keepAll, access       bool
	noConsumers, keepAcks bool
	parallel              int
	replicas              int
	untilTime             time.Time // the parsed --until; set by check
}

// backupRestoreCommand returns `tidewire backup restore`.
func backupRestoreCommand(a *cli.App) *cobra.Command {
	var f restoreFlags
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "restore REPOSITORY [BACKUP]",
		Short: "Restore streams from a backup, by default the newest",
		Long: `Restore streams from a backup into a running cluster. Offsets, times, keys, headers and order
are those of the backup, so offsets that applications have saved stay valid. Consumers, also
those of Kafka and NATS clients, continue where they were when the backup began.

With --until, they get the acks of the last backup before that time, or none: a job that was
acked later must run again, because its results are left out. --keep-acks keeps such acks.

A stream is never restored into one that exists. With --as, it gets another name beside the
old one, and the subjects of its records change with it: a record of orders.new is in
orders-yesterday.new.

Producers and consumers wait until all streams are restored. If the command is
interrupted, run it again: it continues. Or complete one stream with --stream, or remove it
with tidewire stream rm.

Records that were erased from the cluster after the backup are back after a restore.`,
		Example: "  tidewire backup restore /var/backups/tidewire\n" +
			"  tidewire backup restore /var/backups/tidewire --stream orders --as orders-yesterday\n" +
			"  tidewire backup restore /var/backups/tidewire --stream orders --until 2026-12-24T10:00:00Z",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			if err := f.check(a); err != nil {
				return cli.Usage(c, err)
			}
			out, err := restore(cn, c, args[0], backupArg(args), &f)
			if err != nil {
				return backupProblem("the restore is incomplete", err)
			}
			return v.Print(out, func() {
				for _, st := range out.Streams {
					name := "stream " + st.Name
					if st.From != st.Name {
						name += " (" + st.From + " in the backup)"
					}
					fmt.Fprintf(a.Out, "restored %s: %s\n",
						name, prose.Plural(st.Records, "record")+withConsumers(st.Consumers))
				}
				fmt.Fprintf(a.Out, "backup %s is restored; took %s\n",
					out.ID, prose.Span(time.Duration(out.Seconds*float64(time.Second))))
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&f.stream, "stream", "", "restore only the stream with this `NAME`")
	c.Flags().StringVar(&f.as, "as", "", "give the restored stream this `NAME`; needs --stream")
	c.Flags().StringVar(&f.until, "until", "", "leave out records that the broker received at this `TIME` or later")
	c.Flags().BoolVar(&f.keepAll, "keep-all", false,
		"have the restored streams keep all records, whatever the backup says about retention")
	c.Flags().BoolVar(&f.noConsumers, "no-consumers",
		false, "restore only the records; existing consumers start at the first one")
	c.Flags().BoolVar(&f.keepAcks, "keep-acks", false, "with --until, keep the later acks of the restored records")
	c.Flags().BoolVar(&f.access, "access", false, "also restore the ACLs, quotas and revocations that the cluster lacks")
	c.Flags().IntVar(&f.replicas, "replicas", 0, "keep each restored stream on `N` nodes; default: as in the backup")
	c.Flags().IntVar(&f.parallel, "parallel", 4, "restore `N` partitions at a time; each needs about 100 MB of memory")
	a.ProgressFlags(c)
	v = a.View(c, restoredJSON{})
	return c
}

// check validates the flags, and parses --until.
func (f *restoreFlags) check(a *cli.App) error {
	switch {
	case f.as != "" && f.stream == "":
		return errors.New("--as needs --stream: only one stream can get another name at a time")
	case f.parallel < 1 || f.parallel > 64:
		return errors.New("--parallel must be 1 to 64")
	case f.replicas < 0 || f.replicas > 255:
		return fmt.Errorf("--replicas %d is not 1 to 255", f.replicas)
	case f.keepAcks && (f.until == "" || f.noConsumers):
		return errors.New("--keep-acks needs --until, and does not go with --no-consumers")
	case f.until == "":
		return nil
	}
	at, err := cli.ParseFrom(f.until, time.Now())
	if err != nil || at.Word != "" { // a word, such as "first", is a position and no time
		return fmt.Errorf("--until %q is not a time: write 2026-12-24T10:00:00Z, or how long ago (2h)", f.until)
	}
	if !at.Local.IsZero() && a.Terminal {
		fmt.Fprintf(a.Err, "until %s, in this machine's time zone; for UTC, end the time with Z\n",
			at.Local.Format(time.RFC3339))
	}
	f.untilTime = at.Since
	return nil
}

// restore restores the backup id from the repository at address. For each stream, it creates the stream closed to
// clients, and restores its records and consumers. Then it restores the sources, opens all streams, and with --access
// restores the access settings.
func restore(cn *cli.Connection, c *cobra.Command, address, id string, f *restoreFlags) (out restoredJSON, err error) {
	a := cn.App
	began := time.Now()
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	store, err := openStore(c, address)
	if err != nil {
		return out, err
	}
	m, err := loadBackup(ctx, store, id)
	if err != nil {
		return out, err
	}
	streams := m.Streams
	if f.stream != "" {
		st := m.Stream(f.stream)
		if st == nil {
			return out, &problem.Error{
				ID:   explain.UnknownBackup,
				What: "nothing was restored",
				Err:  fmt.Errorf("backup %s has no stream %s", m.ID, f.stream),
				Todo: "`tidewire backup show` lists the streams of a backup",
			}
		}
		streams = []backup.Stream{*st}
	}
	noteText := noter(a, &out.Notes)
	note := func(format string, args ...any) { noteText(fmt.Sprintf(format, args...)) }
	if f.untilTime.After(m.Began) {
		note("backup %s ends at %s, before --until", m.ID, m.Began.Format(time.RFC3339))
	}
	cl, err := cn.Connect(ctx)
	if err != nil {
		return out, err
	}
	defer cl.Close()
	out.ID = m.ID
	t := &restoreTarget{cn: cn, client: cl}
	defer t.close()
	if err := t.checkNamesAvailable(ctx, streams, f.as); err != nil {
		return out, err
	}
	plans, err := f.planConsumers(ctx, store, m, streams, note)
	if err != nil {
		return out, err
	}
	noteLosses(streams, noteText)
	var progress backup.Progress
	total := int64(0)
	for i := range streams {
		total += int64(streams[i].Records())
	}
	bar := a.Progress("restoring", total, func() (int64, string) {
		return progress.Done.Load(), prose.Count(progress.Done.Load()) + " of " + prose.Plural(total, "record")
	})
	defer bar.Stop()
	sealed := make(map[string]bool) // the streams to seal at the end
	var restorations []*backup.Restoration
	for i := range streams {
		st := &streams[i]
		restored, err := t.create(ctx, m, st, f, plans[i].complete, note)
		if err != nil {
			return out, err
		}
		sealed[restored.Name] = restored.Sealed
		// Tell the cluster that the repository has a copy of the stream, so that an erasure can name it.
		addCopies(ctx, cn, "backup", store.String(), noteText, restored.Id)
		r := &backup.Restoration{
			Manifest: m,
			Stream:   st,
			Target:   t,
			ID:       restored.Id,
			Name:     restored.Name,
			Until:    f.untilTime,
			Parallel: f.parallel,
			Progress: &progress,
		}
		if f.as != "" {
			renamed := renaming(st, f.as)
			r.Rename = func(s []byte) string { return renamed.Subject(string(s)) }
			// The restored stream is a second copy of the records of its original, if both are in one cluster.
			if m.Cluster == cn.Cluster && restored.Id != st.ID {
				addCopies(ctx, cn, "restored stream", f.as, noteText, st.ID)
			}
		}
		records, err := r.Restore(ctx, store)
		if err == nil {
			err = t.restoreLosses(ctx, restored, st)
		}
		if err != nil {
			return out, t.incompleteError(restored.Name, err, len(streams) > 1)
		}
		if err := t.restoreConsumers(ctx, restored, plans[i], f.parallel, note); err != nil {
			return out, err
		}
		restorations = append(restorations, r)
		out.Streams = append(out.Streams, restoredStreamJSON{
			Name:      restored.Name,
			From:      st.Name,
			Records:   records,
			Consumers: len(plans[i].names),
		})
	}
	if err := t.restoreSources(ctx, store, restorations, note); err != nil {
		return out, err
	}
	// The streams open only when all are complete, because an open stream would keep the same command from continuing.
	// For the same reason, Ctrl-C does not end this loop.
	for _, st := range out.Streams {
		if err := t.finish(context.WithoutCancel(ctx), st.Name, sealed[st.Name]); err != nil {
			return out, t.incompleteError(st.Name, err, len(streams) > 1)
		}
	}
	// The ACLs come last, so that no client gets its permissions with a revoked certificate, or without its quota.
	if f.access {
		if err := addRevocations(ctx, cn, m.Revocations, note); err != nil {
			return out, err
		}
		if err := addQuotas(ctx, cn, m.Quotas, note); err != nil {
			return out, err
		}
		if err := addRules(ctx, cn, m.Rules); err != nil {
			return out, err
		}
	}
	out.Seconds = time.Since(began).Seconds()
	return out, nil
}
