package saved

import (
	"math"
	"slices"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// The limits for one result of Pieces. A range takes up to 20 bytes, and a failure up to about 300.
const (
	pieceRanges   = 1 << 13 // of Done, and of Failed
	pieceFailures = 1 << 10
)

// Pieces encodes the consumer in pieces that each fit into a request. Each has the settings and a part of the progress.
// They must be restored in their order. A piece that marks a failed job as done also has it as failed, so the job has
// not ended if the rest is missing.
func (c *Consumer) Pieces() (all [][]byte) {
	if len(c.Done)+len(c.Failed) <= pieceRanges && len(c.Failures)+len(c.Reasons) <= pieceFailures {
		return [][]byte{c.Encode()}
	}
	piece := *c
	piece.Failures = nil
	piece.Reasons = nil
	done := setOf(c.Done)
	failed := setOf(c.Failed)
	for end := uint64(0); end < math.MaxUint64; {
		end = min(pieceEnd(done), pieceEnd(failed))
		piece.Floor = min(c.Floor, end)
		piece.Done, done = splitAt(done, end)
		piece.Failed, failed = splitAt(failed, end)
		all = append(all, piece.Encode())
	}
	piece.Done = nil
	piece.Failed = nil
	for failures := range slices.Chunk(c.Failures, pieceFailures) {
		piece.Failures = failures
		all = append(all, piece.Encode())
	}
	piece.Failures = nil
	for reasons := range slices.Chunk(c.Reasons, pieceFailures) {
		piece.Reasons = reasons
		all = append(all, piece.Encode())
	}
	return all
}

// pieceEnd returns the offset below which the ranges of s fit into one piece.
func pieceEnd(s offsets.Set) uint64 {
	if len(s) > pieceRanges {
		return s[pieceRanges].Start
	}
	return math.MaxUint64
}

// splitAt returns the parts of s below an offset, and from it on.
func splitAt(s offsets.Set, at uint64) (below []consumers.Range, rest offsets.Set) {
	return rangesOf(s.Without(offsets.Set{{Start: at, End: math.MaxUint64}})), s.Without(offsets.Set{{End: at}})
}
