package erase

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Config is what a Sweep needs.
type Config struct {
	Partition *raft.Partition
	Latest    *latest.Keeper // nil if the stream keeps all records of each key
	Erasures  []Erasure
	// Room reports whether there is space on the disk to write that many bytes.
	Room func(bytes int64) bool
	// Lost reports whether no replica has a good copy of corrupt records. Their bytes are then erased too.
	// Default: the erasure waits for a repair.
	Lost func(*storage.CorruptError) bool
	// Guard can stop the sweep of a compacted stream; see latest.Erasing.
	Guard func() error
	// Pause is called after each MiB or so that was read or written. It may wait, and its error ends Run.
	Pause func(bytes int64) error
}

// Sweep removes the records of erasures from one replica. If the erasures change, the caller begins a new one.
type Sweep struct {
	cfg   Config
	match *Matcher
	clean map[uint64]bool // the segments without such records, by ID
	left  atomic.Int64
}

// NewSweep returns a Sweep.
func NewSweep(cfg Config) *Sweep {
	return &Sweep{cfg: cfg, match: NewMatcher(cfg.Erasures), clean: make(map[uint64]bool)}
}

// Below returns the offset from which on all records stay.
func (s *Sweep) Below() storage.Offset { return s.match.Below() }

// Left returns how many bytes Run still has to read. Any goroutine may call it.
func (s *Sweep) Left() int64 { return s.left.Load() }

// ErrNoRoom means that a segment cannot be written again because the disk is full.
var ErrNoRoom = errors.New("the disk is full")

// Run removes the records. All entries below Below must be settled (raft.Partition.SettleBelow). After an error, the
// caller runs it again later. Only one goroutine may call it.
func (s *Sweep) Run() error {
	var all []storage.SettledSegment
	var left int64
	for _, segment := range s.cfg.Partition.Log().Settled() {
		if s.match.Reaches(segment.Base, segment.End) && !s.clean[segment.ID] {
			all = append(all, segment)
			left += segment.Bytes
		}
	}
	s.left.Store(left)
	if s.cfg.Latest != nil {
		// The Keeper of a compacted stream does the rewriting, because its directory must follow the change.
		return s.cfg.Latest.Erase(latest.Erasing{
			Below: s.Below(),
			Has:   s.hasMatches,
			Match: s.match.Match,
			Lost:  s.lost,
			Guard: s.cfg.Guard,
		})
	}
	for _, segment := range all {
		has, err := s.hasMatches(segment)
		if err == nil && has {
			err = s.rewrite(segment)
		}
		if err != nil {
			return fmt.Errorf("records from offset %d to %d: %w", segment.Base, segment.End, err)
		}
	}
	return mergeSmall(s.cfg.Partition, s.cfg.Pause)
}

// errFound ends the scan of a segment at the first match.
var errFound = errors.New("found")

// hasMatches reports whether a segment has records to erase. It returns ErrNoRoom if the disk has no room to rewrite
// it.
func (s *Sweep) hasMatches(segment storage.SettledSegment) (bool, error) {
	if s.clean[segment.ID] || !s.match.Reaches(segment.Base, segment.End) {
		return false, nil
	}
	var read int64
	err := s.cfg.Partition.Log().Look(segment.ID, func(e storage.Entry) error {
		if !s.match.Reaches(e.Base, e.Base+storage.Offset(e.Records)) {
			return nil
		}
		found := false
		err := raft.Records(e, func(o storage.Offset, r *wire.Record) { found = found || s.match.Match(o, r) })
		if err == nil && found {
			return errFound
		}
		read += int64(len(e.Payload))
		if err == nil && read >= 1<<20 {
			err = s.cfg.Pause(read)
			read = 0
		}
		return err
	})
	s.left.Add(-segment.Bytes)
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok && s.lost(damage) {
		// Corrupt records cannot be matched, and no repair will come. They may be among those to erase, so the segment
		// is rewritten without them.
		err = errFound
	}
	switch {
	case errors.Is(err, errFound) && !s.cfg.Room(segment.Bytes):
		return true, ErrNoRoom
	case errors.Is(err, errFound):
		return true, nil
	case err == nil:
		// Remember the result, so that a later Run after an error does not read the segment again.
		s.clean[segment.ID] = true
	}
	return false, err
}

// rewrite writes a segment again without the erased records.
func (s *Sweep) rewrite(segment storage.SettledSegment) error {
	_, err := s.cfg.Partition.Rewrite([]storage.SettledSegment{segment}, raft.Thinning{
		All:  true,
		Keep: func(o storage.Offset, r *wire.Record) bool { return !s.match.Match(o, r) },
		Damaged: func(c *storage.CorruptError, add func(storage.Entry) error) error {
			if !s.lost(c) {
				// Another replica may still repair the range, so the sweep fails and is tried again later.
				return c
			}
			// An entry without a payload takes the place of the corrupt bytes, and keeps their offsets.
			return add(storage.Entry{Base: c.Start, Records: uint32(min(c.End-c.Start, math.MaxUint32))})
		},
	}, s.cfg.Pause)
	return err
}

func (s *Sweep) lost(c *storage.CorruptError) bool {
	return s.cfg.Lost != nil && s.cfg.Lost(c)
}
