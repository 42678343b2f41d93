package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const verifyLong = logLong + `

verify reads all data. It checks the checksum of every frame, batch and snapshot, the chain
from frame to frame, and that the offsets have no gaps. It reports damage with the file, the
byte and the exact range of offsets.

A torn tail is not damage. A crash in the middle of a write leaves one. It contains no
acknowledged record, and the node removes it at the next start.

The output has one line for each log: its directory, its partition (stream/number), ok or
the problem, the readable records and batches, the half-open range of offsets, the number of
Raft entries (batches, changes of leadership and commands) and segments, and the bytes on
disk. The line also says if the log was not closed in good order, as after a crash.

If DIR is a whole data directory, verify also reads the catalog and the Raft votes. If a log
has no data, although the catalog lists it and the votes prove that it had entries, verify
reports it as MISSING. A partition that the catalog does not know is a stray, which is not
damage.` + logExitCodes

// logReport is the result of verify for one log, as --json prints it.
type logReport struct {
	Log      string       `json:"log" doc:"directory of the log"`
	Stream   string       `json:"stream,omitempty" doc:"stream that the log belongs to"`
	Number   *uint32      `json:"stream_partition,omitempty" doc:"number of the partition in its stream"`
	Stray    bool         `json:"stray,omitempty" doc:"the catalog does not know the log"`
	State    string       `json:"state" doc:"ok, damaged, unreadable or missing"`
	Error    string       `json:"error,omitempty" doc:"why the log cannot be read, or has nothing to read"`
	Clean    bool         `json:"closed_in_good_order" doc:"the node closed the log; false after a crash"`
	Segments int          `json:"segments" doc:"number of segment files"`
	Bytes    int64        `json:"bytes" doc:"size of the log"`
	First    uint64       `json:"first_offset" doc:"offset of the oldest record"`
	Next     uint64       `json:"next_offset" doc:"offset that the next record would get"`
	Entries  uint64       `json:"entries" doc:"number of Raft entries"`
	Batches  uint64       `json:"batches" doc:"number of readable batches"`
	Records  uint64       `json:"records" doc:"number of readable records"`
	Torn     *tornTail    `json:"torn_tail,omitempty" doc:"an incomplete write after a crash; the node removes it at the next start"`
	Damage   []damageItem `json:"damage,omitempty" doc:"ranges that cannot be read"`

	owner *owner `json:"-"`
}

type tornTail struct {
	Path     string `json:"path" doc:"file"`
	Position int64  `json:"position" doc:"byte in the file"`
	Bytes    int64  `json:"bytes" doc:"size of the incomplete write"`
	Offset   uint64 `json:"offset" doc:"offset that the next record would get"`
}

type damageItem struct {
	Path     string `json:"path,omitempty" doc:"file"`
	Position int64  `json:"position" doc:"byte in the file"`
	Start    uint64 `json:"start_offset" doc:"first offset that cannot be read"`
	End      uint64 `json:"end_offset" doc:"first offset after the damage"`
	Reason   string `json:"reason" doc:"what is wrong"`
}

func (a *app) logVerifyCommand() *cobra.Command {
	var v *view
	c := &cobra.Command{
		Use:     "verify DIR",
		Short:   "Check every checksum and offset",
		Long:    verifyLong,
		Example: "  tidewire log verify ./tidewire-data\n  tidewire log verify ./tidewire-data/partitions/1 --json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			set, err := openLogs(args[0])
			if err != nil {
				return err
			}
			defer set.close()
			reports, err := a.verifyAll(set, v)
			if err != nil {
				return err
			}
			if err := set.stopped(); err != nil { // started meanwhile
				return err
			}
			if err := v.print(reports, func() { a.sumUp(reports) }); err != nil {
				return err
			}
			if slices.ContainsFunc(reports, func(r *logReport) bool { return r.State != "ok" }) {
				return problem.Silent(problem.ExitError)
			}
			return nil
		},
	}
	a.progressFlags(c)
	v = a.view(c, []*logReport{})
	return c
}

func (a *app) verifyAll(set *logSet, v *view) ([]*logReport, error) {
	reports := []*logReport{}
	read := set.readings(verifyPasses)
	bar := a.readProgress(read, "verified")
	text := v.is(formatText) || v.wide()
	later := a.terminal && a.width > 0 // lines would stand in the middle of the bar
	err := set.verify(read, func(r *logReport) {
		reports = append(reports, r)
		if text && !later {
			a.sayVerified(r)
		}
	})
	bar.stop()
	for _, r := range reports {
		if text && later {
			a.sayVerified(r)
		}
	}
	return reports, err
}

// verifyPasses is how often Verify reads each byte.
const verifyPasses = 2

// verify checks one log after the other, and calls done with the report of each. It keeps read up to date.
func (s *logSet) verify(read *reading, done func(*logReport)) error {
	return s.each(func(dir string, l *storage.Log, err error) error {
		r := &logReport{Log: s.name(dir), Stray: s.stray(dir) && !errors.Is(err, storage.ErrRemoved)}
		if r.owner = s.owner(dir); r.owner != nil {
			r.Stream, r.Number = r.owner.stream, &r.owner.partition
		}
		defer read.past(dir)
		if err != nil {
			r.unreadable(err)
		} else if err := r.verify(l); err != nil {
			return &problem.Error{ID: explain.LookingStopped, What: "verifying " + r.Log + " stopped", Err: err}
		}
		if dir == "catalog" && s.inventory != nil && r.State == "ok" && !errors.Is(err, errEmpty) && s.inventory.catalogErr != nil {
			r.State, r.Error = "damaged", s.inventory.catalogErr.Error()
		}
		done(r)
		return nil
	})
}

func (r *logReport) unreadable(err error) {
	r.State, r.Error = "unreadable", unreadable(err)
	switch {
	case errors.Is(err, storage.ErrRemoved), errors.Is(err, errEmpty):
		r.State = "ok"
	case errors.Is(err, errMissing):
		r.State, r.Error = "missing", err.Error()
	}
}

// verify reads the log twice: frames and snapshots as storage checks them, then the batches within.
func (r *logReport) verify(l *storage.Log) error {
	found, bounds := l.Recovered(), l.Bounds()
	r.Clean, r.Segments, r.Bytes = found.Clean, bounds.Segments, bounds.Bytes
	r.First, r.Next = uint64(bounds.Start), uint64(bounds.End)
	r.Entries = uint64(bounds.Last + 1 - bounds.First)
	if found.CutNonZero {
		r.Torn = &tornTail{found.CutPath, found.CutPosition, found.CutBytes, uint64(found.CutOffset)}
	}
	damage, err := l.Verify()
	if err != nil {
		return err
	}
	for _, c := range append(found.Damaged, damage...) {
		r.damaged(damageOf(c))
	}
	if isCatalog(l) {
		r.Next = r.First // its entries are commands, no records
	} else if err := r.batches(l, bounds); err != nil {
		return err
	}
	r.State = "ok"
	if len(r.Damage) > 0 {
		r.State = "damaged"
	}
	return nil
}

// damaged adds what is not known yet: the active segment is looked at twice.
func (r *logReport) damaged(d damageItem) {
	if !slices.Contains(r.Damage, d) {
		r.Damage = append(r.Damage, d)
	}
}

// batches checks what is in the frames, and that nothing is missing between them.
func (r *logReport) batches(l *storage.Log, bounds storage.Bounds) error {
	reader := l.Reader(bounds.Start)
	defer reader.Close()
	next, compacted := bounds.Start, l.Settled()
	missing := func(end storage.Offset, reason string) {
		if !compactedAway(compacted, next, end) {
			r.damaged(damageItem{Start: uint64(next), End: uint64(end), Reason: reason})
		}
	}
	for next < bounds.End {
		entries, err := reader.Next(bounds.End, 4<<20)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok && c.End > next {
			r.damaged(damageOf(c))
			next = c.End
			reader.Seek(next)
			continue
		}
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			missing(bounds.End, "nothing is stored here")
			return nil
		}
		for i := range entries {
			e := &entries[i]
			if e.Base > next {
				missing(e.Base, "offsets are missing")
			}
			end := e.Base + storage.Offset(e.Records)
			var records uint64
			err := eachBatch(e, func(_ raft.Descriptor, b *wire.Batch, _ []byte) error {
				r.Batches++
				records += uint64(b.Count)
				return nil
			})
			if err != nil {
				r.damaged(damageItem{Start: uint64(e.Base), End: uint64(end), Reason: fmt.Sprintf("entry %d: %v", e.Index, err)})
			} else {
				r.Records += min(records, uint64(end-max(e.Base, bounds.Start)))
			}
			next = end
		}
	}
	return nil
}

// compactedAway reports whether all offsets of [from, to) lie in segments from which the node removes records that are not the newest of their key.
func compactedAway(settled []storage.SettledSegment, from, to storage.Offset) bool {
	for _, s := range settled {
		if s.Compacted && s.Base <= from && from < s.End {
			from = s.End
		}
	}
	return from >= to
}

func (a *app) sayVerified(r *logReport) {
	var s []string
	if r.Error != "" {
		s = append(s, r.Error)
	} else {
		s = append(s, prose.Numbered(r.Entries, "entry", "entries"), prose.Plural(r.Segments, "segment"), prose.Size(r.Bytes))
		if r.Next > 0 {
			s = append([]string{fmt.Sprintf("%s in %s", prose.Plural(r.Records, "record"), prose.Numbered(r.Batches, "batch", "batches")), offsetsText(storage.Offset(r.First), storage.Offset(r.Next))}, s...)
		}
		if !r.Clean {
			s = append(s, "not closed in good order")
		}
	}
	name, state := r.Log, r.State
	if r.owner != nil {
		name += " " + r.owner.String()
	}
	if state != "ok" {
		state = a.bad(strings.ToUpper(state))
	}
	switch {
	case r.State != "missing":
		if r.Stray {
			s = append(s, "a stray: the catalog does not know it, and a node leaves it alone")
		}
		fmt.Fprintf(a.out, "%-14s  %s  %s\n", name, state, strings.Join(s, ", "))
	case r.owner != nil:
		fmt.Fprintf(a.out, "%s (stream %s, partition %d): %s, %s\n", r.Log, r.owner.stream, r.owner.partition, state, r.Error)
	default:
		fmt.Fprintf(a.out, "%s: %s, %s\n", r.Log, state, r.Error)
	}
	if t := r.Torn; t != nil {
		fmt.Fprintf(a.out, "               torn tail: %s at byte %s of %s are no whole write; nothing of it was acknowledged, the next start cuts it\n",
			prose.Plural(t.Bytes, "byte"), prose.Count(t.Position), t.Path)
	}
	for _, d := range r.Damage {
		where := ""
		if d.Path != "" {
			where = fmt.Sprintf(" (%s, byte %s)", d.Path, prose.Count(d.Position))
		}
		fmt.Fprintf(a.out, "               %s cannot be read: %s%s\n", offsetsText(storage.Offset(d.Start), storage.Offset(d.End)), d.Reason, where)
	}
}

func (a *app) sumUp(reports []*logReport) {
	var records uint64
	damaged, missing, strays := 0, 0, 0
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
		verdicts = append(verdicts, a.bad(fmt.Sprintf("damage in %d of them", damaged)))
	}
	if missing > 0 {
		verdicts = append(verdicts, a.bad(fmt.Sprintf("%d missing", missing)))
	}
	verdict := cmp.Or(strings.Join(verdicts, ", "), "no damage")
	if strays > 0 {
		verdict += ", " + prose.Plural(strays, "stray")
	}
	fmt.Fprintf(a.out, "%s, %s: %s\n", prose.Plural(len(reports), "log"), prose.Plural(records, "record"), verdict)
}

// damageOf describes a range that storage cannot read.
func damageOf(c *storage.CorruptError) damageItem {
	return damageItem{c.Path, c.Position, uint64(c.Start), uint64(c.End), c.Reason}
}
