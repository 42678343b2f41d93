package copies

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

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
