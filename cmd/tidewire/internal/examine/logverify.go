package examine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/inspect"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/storage"
)

const verifyLong = logLong + `

verify reads all data. It checks the checksum of every frame, batch and snapshot, the chain
from frame to frame, and that the offsets have no gaps. It reports corruption with the file, the
byte and the exact range of offsets.

A torn tail does not count as corruption. A crash in the middle of a write leaves one, and the
node removes it at the next start. It looks the same if the disk has destroyed the last
acknowledged writes before a crash. The node then gets them back only from another replica.

The output has one line for each log: its directory, its partition (stream/number), ok or
the problem, the readable records and batches, the half-open range of offsets, the number of
Raft entries (batches, changes of leadership and commands) and segments, and the bytes on
disk. The line also says if the log was not closed cleanly, as after a crash.

If DIR is an entire data directory, verify also reads the catalog and the Raft votes. If a log
has no data, although the catalog lists it and the votes prove that it had entries, verify
reports it as MISSING. A partition that the catalog does not know is a stray, which is not
corruption.` + logExitCodes

func logVerifyCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "verify DIR",
		Short:   "Check every checksum and offset",
		Long:    verifyLong,
		Example: "  tidewire log verify ./tidewire-data\n  tidewire log verify ./tidewire-data/partitions/1 --json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			set, err := inspect.Open(args[0])
			if err != nil {
				return err
			}
			defer set.Close()
			reports, err := verifyAll(a, set, v)
			if err != nil {
				return err
			}
			if err := set.CheckStopped(); err != nil { // started meanwhile
				return err
			}
			if err := v.Print(reports, func() { printSummary(a, reports) }); err != nil {
				return err
			}
			if slices.ContainsFunc(reports, func(r *inspect.Report) bool { return r.State != "ok" }) {
				return problem.Silent(problem.ExitError)
			}
			return nil
		},
	}
	a.ProgressFlags(c)
	v = a.View(c, []*inspect.Report{})
	return c
}

// verifyAll verifies all logs. For text output, it also prints a line for each.
func verifyAll(a *cli.App, set *inspect.Logs, v *cli.View) ([]*inspect.Report, error) {
	reports := []*inspect.Report{}
	read := set.Progress(inspect.VerifyPasses)
	bar := readProgress(a, read, "verified")
	text := v.Is(cli.FormatText) || v.Wide()
	later := a.Terminal && a.Width > 0 // print after the progress bar has ended, so that lines do not break it
	err := set.Verify(read, func(r *inspect.Report) {
		reports = append(reports, r)
		if text && !later {
			printVerified(a, r)
		}
	})
	bar.Stop()
	for _, r := range reports {
		if text && later {
			printVerified(a, r)
		}
	}
	return reports, err
}

func printVerified(a *cli.App, r *inspect.Report) {
	var s []string
	if r.Error != "" {
		s = append(s, r.Error)
	} else {
		s = append(s, prose.Numbered(r.Entries, "entry", "entries"), prose.Plural(r.Segments, "segment"),
			prose.Size(r.Bytes))
		if r.Next > 0 {
			s = append([]string{fmt.Sprintf("%s in %s", prose.Plural(r.Records, "record"), prose.Numbered(r.Batches,
				"batch", "batches")), cli.OffsetsText(storage.Offset(r.First), storage.Offset(r.Next))}, s...)
		}
		if !r.Clean {
			s = append(s, "not closed cleanly")
		}
	}
	name := r.Log
	state := r.State
	if r.Owner != nil {
		name += " " + r.Owner.String()
	}
	if state == "damaged" { // a released JSON value
		state = "corrupt"
	}
	if state != "ok" {
		state = a.Bad(strings.ToUpper(state))
	}
	switch {
	case r.State != "missing":
		if r.Stray {
			s = append(s, "a stray: the catalog does not know it, and a node leaves it alone")
		}
		fmt.Fprintf(a.Out, "%-14s  %s  %s\n", name, state, strings.Join(s, ", "))
	case r.Owner != nil:
		fmt.Fprintf(a.Out, "%s (stream %s, partition %d): %s, %s\n",
			r.Log, r.Owner.Stream, r.Owner.Partition, state, r.Error)
	default:
		fmt.Fprintf(a.Out, "%s: %s, %s\n", r.Log, state, r.Error)
	}
	if t := r.Torn; t != nil {
		fmt.Fprintf(a.Out,
			"               torn tail: %s at byte %s of %s are an incomplete or destroyed write; the next start removes them\n",
			prose.Plural(t.Bytes, "byte"), prose.Count(t.Position), t.Path)
	}
	for _, d := range r.Damage {
		where := ""
		if d.Path != "" {
			where = fmt.Sprintf(" (%s, byte %s)", d.Path, prose.Count(d.Position))
		}
		fmt.Fprintf(a.Out, "               %s cannot be read: %s%s\n",
			cli.OffsetsText(storage.Offset(d.Start), storage.Offset(d.End)), d.Reason, where)
	}
}

func printSummary(a *cli.App, reports []*inspect.Report) {
	var records uint64
	damaged := 0
	missing := 0
	strays := 0
	for _, r := range reports {
		records += r.Records
		switch {
		case r.State == "missing":
			missing++
		case r.State != "ok":
			damaged++
		}
		if r.Stray {
			strays++
		}
	}
	var verdicts []string
	if damaged > 0 {
		verdicts = append(verdicts, a.Bad(fmt.Sprintf("corruption in %d of them", damaged)))
	}
	if missing > 0 {
		verdicts = append(verdicts, a.Bad(fmt.Sprintf("%d missing", missing)))
	}
	verdict := cmp.Or(strings.Join(verdicts, ", "), "no corruption")
	if strays > 0 {
		verdict += ", " + prose.Plural(strays, "stray")
	}
	fmt.Fprintf(a.Out, "%s, %s: %s\n", prose.Plural(len(reports), "log"), prose.Plural(records, "record"), verdict)
}
