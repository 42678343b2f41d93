package inspect

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Report is the result of verify for one log, as --json prints it.
type Report struct {
	Log      string    `json:"log" doc:"directory of the log"`
	Stream   string    `json:"stream,omitempty" doc:"stream that the log belongs to"`
	Number   *uint32   `json:"stream_partition,omitempty" doc:"number of the partition in its stream"`
	Stray    bool      `json:"stray,omitempty" doc:"the catalog does not know the log"`
	State    string    `json:"state" doc:"ok, damaged, unreadable or missing"`
	Error    string    `json:"error,omitempty" doc:"why the log cannot be read, or has nothing to read"`
	Clean    bool      `json:"closed_in_good_order" doc:"the node closed the log; false after a crash"`
	Segments int       `json:"segments" doc:"number of segment files"`
	Bytes    int64     `json:"bytes" doc:"size of the log"`
	First    uint64    `json:"first_offset" doc:"offset of the oldest record"`
	Next     uint64    `json:"next_offset" doc:"offset that the next record would get"`
	Entries  uint64    `json:"entries" doc:"number of Raft entries"`
	Batches  uint64    `json:"batches" doc:"number of readable batches"`
	Records  uint64    `json:"records" doc:"number of readable records"`
	Torn     *TornTail `json:"torn_tail,omitempty" doc:"an incomplete write after a crash; the node removes it at the next start"`
	Damage   []Damage  `json:"damage,omitempty" doc:"ranges that cannot be read"`

	Owner *Owner `json:"-"`
}

// TornTail is an incomplete write at the end of a log.
type TornTail struct {
	Path     string `json:"path" doc:"file"`
	Position int64  `json:"position" doc:"byte in the file"`
	Bytes    int64  `json:"bytes" doc:"size of the incomplete write"`
	Offset   uint64 `json:"offset" doc:"offset that the next record would get"`
}

// Damage is a range of offsets that cannot be read.
type Damage struct {
	Path     string `json:"path,omitempty" doc:"file"`
	Position int64  `json:"position" doc:"byte in the file"`
	Start    uint64 `json:"start_offset" doc:"first offset that cannot be read"`
	End      uint64 `json:"end_offset" doc:"first offset after the corruption"`
	Reason   string `json:"reason" doc:"what is wrong"`
}

// DamageOf describes a range that storage cannot read.
func DamageOf(c *storage.CorruptError) Damage {
	return Damage{Path: c.Path, Position: c.Position, Start: uint64(c.Start), End: uint64(c.End), Reason: c.Reason}
}

// VerifyPasses is how often Verify reads each byte.
const VerifyPasses = 2

// Verify checks one log after the other, and calls done with the report of each. It keeps read up to date.
func (s *Logs) Verify(read *Progress, done func(*Report)) error {
	if s.WALError != nil {
		done(&Report{Log: "wal", State: "damaged", Error: s.WALError.Error()})
	}
	return s.Each(func(dir string, l *storage.Log, err error) error {
		r := &Report{Log: s.Name(dir), Stray: s.Stray(dir) && !errors.Is(err, storage.ErrRemoved)}
		r.Owner = s.Owner(dir)
		if r.Owner != nil {
			r.Stream = r.Owner.Stream
			r.Number = &r.Owner.Partition
		}
		defer read.Past(dir)
		if err != nil {
			r.setOpenError(err)
		} else if err := r.verify(l); err != nil {
			return &problem.Error{ID: explain.LookingStopped, What: "verifying " + r.Log + " stopped", Err: err}
		}
		// The catalog's log can be intact, and still fail to load.
		catalogFailed := dir == "catalog" && s.inventory != nil && s.inventory.catalogErr != nil
		if catalogFailed && r.State == "ok" && !errors.Is(err, ErrEmpty) {
			r.State = "damaged"
			r.Error = s.inventory.catalogErr.Error()
		}
		done(r)
		return nil
	})
}

// setOpenError sets the state of a log that could not be opened.
func (r *Report) setOpenError(err error) {
	r.State = "unreadable"
	r.Error = Unreadable(err)
	switch {
	case errors.Is(err, storage.ErrRemoved), errors.Is(err, ErrEmpty):
		r.State = "ok"
	case errors.Is(err, errMissing):
		r.State = "missing"
		r.Error = err.Error()
	}
}

// verify reads the log twice: frames and snapshots as storage checks them, then the batches within.
func (r *Report) verify(l *storage.Log) error {
	found := l.Recovered()
	bounds := l.Bounds()
	r.Clean = found.Clean
	r.Segments = bounds.Segments
	r.Bytes = bounds.Bytes
	r.First, r.Next = uint64(bounds.Start), uint64(bounds.End)
	r.Entries = uint64(bounds.Last + 1 - bounds.First)
	if found.CutNonZero {
		r.Torn = &TornTail{
			Path:     found.CutPath,
			Position: found.CutPosition,
			Bytes:    found.CutBytes,
			Offset:   uint64(found.CutOffset),
		}
	}
	damage, err := l.Verify()
	if err != nil {
		return err
	}
	for _, c := range append(found.Damaged, damage...) {
		r.addDamage(DamageOf(c))
	}
	if IsCatalog(l) {
		r.Next = r.First // its entries are commands, no records
	} else if err := r.verifyBatches(l, bounds); err != nil {
		return err
	}
	r.State = "ok"
	if len(r.Damage) > 0 {
		r.State = "damaged"
	}
	return nil
}

// addDamage adds a corrupt range, unless the report has it. Both passes can find the same range.
func (r *Report) addDamage(d Damage) {
	if !slices.Contains(r.Damage, d) {
		r.Damage = append(r.Damage, d)
	}
}

// verifyBatches checks the batches in the frames, and that no offsets are missing between them.
func (r *Report) verifyBatches(l *storage.Log, bounds storage.Bounds) error {
	reader := l.Reader(bounds.Start)
	defer reader.Close()
	next := bounds.Start
	compacted := l.Settled()
	missing := func(end storage.Offset, reason string) {
		if !compactedAway(compacted, next, end) {
			r.addDamage(Damage{Start: uint64(next), End: uint64(end), Reason: reason})
		}
	}
	for next < bounds.End {
		entries, err := reader.Next(bounds.End, 4<<20)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok && c.End > next {
			r.addDamage(DamageOf(c))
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
			err := EachBatch(e, func(_ raft.Descriptor, b *wire.Batch, _ []byte) error {
				r.Batches++
				records += uint64(b.Count)
				return nil
			})
			if err != nil {
				r.addDamage(Damage{
					Start:  uint64(e.Base),
					End:    uint64(end),
					Reason: fmt.Sprintf("entry %d: %v", e.Index, err),
				})
			} else {
				r.Records += min(records, uint64(end-max(e.Base, bounds.Start)))
			}
			next = end
		}
	}
	return nil
}

// compactedAway reports whether all offsets of [from, to) lie in compacted segments, where gaps are normal.
func compactedAway(settled []storage.SettledSegment, from, to storage.Offset) bool {
	for _, s := range settled {
		if s.Compacted && s.Base <= from && from < s.End {
			from = s.End
		}
	}
	return from >= to
}
