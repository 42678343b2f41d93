package catalog

import (
	"context"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// This file handles data formats below FloorFormat, which is the oldest one in which a node serves clients. A node with
// older data first migrates them, and then raises the catalog's format with BeginFloor.

// These are the formats below FloorFormat that a node still writes, or that change what a stored command does.
const (
	// formatNodes is the format of the first state, and of announcements, which a node makes before it migrates.
	formatNodes = 4
	// formatKnownLosses is the format of Recover, which runs before a migration. In earlier formats, that command
	// begins no Recovery.
	formatKnownLosses = 16
	// formatBelowFloor is the highest value of State.EarlierFormat.
	formatBelowFloor = FloorFormat - 1
)

// BeginFloor raises the catalog's format to FloorFormat. It needs only a majority, so that old data can be opened
// although a disk is dead. The caller decides whether the other nodes are ready. It is idempotent, also after a crash.
//
// Errors: raft.ErrRefused from a leader of 0.3.0, while a node is older or holds the format back; other errors of
// package raft.
func (c *Catalog) BeginFloor(ctx context.Context) error {
	if c.State().Format < FloorFormat {
		if _, err := c.propose(ctx, command{Op: opUpgrade, Format: FloorFormat}); err != nil {
			return err
		}
	}
	if c.State().EarlierFormat == formatBelowFloor {
		return nil
	}
	// Record that the data may have features of every format below the floor. Any command with that format does so, and
	// a lease of no ids has no other effect.
	_, err := c.propose(ctx, command{Op: opLease, Format: formatBelowFloor})
	return err
}

// noteFormat records the format of a command in a state that is not published yet. Format becomes the highest format
// seen. Once that has reached FloorFormat, EarlierFormat is the highest one seen below it.
func (s *State) noteFormat(format int) {
	lower, higher := min(s.Format, format), max(s.Format, format)
	s.Format = higher
	if lower < FloorFormat && higher >= FloorFormat {
		s.EarlierFormat = max(s.EarlierFormat, lower)
	}
}

// beginConsumers gives a state that is not published its table of consumers, when FloorFormat begins.
func (s *State) beginConsumers() {
	if s.Consumers == nil && s.Format >= FloorFormat {
		s.Consumers = s.firstConsumers()
	}
}

// firstConsumers returns an empty table in which all streams are unsurveyed: their partitions may hold copies of
// consumers that must still be imported.
func (s *State) firstConsumers() *definitions.Table {
	table := &definitions.Table{Unsurveyed: make(map[uint64]bool)}
	for id := range s.Streams {
		table.Unsurveyed[id] = true
	}
	return table
}

// forReaders returns s with a table of consumers. A node that starts or joins passes through the states of its log, and
// those below FloorFormat have none.
func (s *State) forReaders() *State {
	if s.Consumers != nil {
		return s
	}
	view := *s
	view.Consumers = s.firstConsumers()
	return &view
}
