package erase

import (
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	minMergeSegments = 16      // how many small segments in a row are worth a merge
	smallBytes       = 1 << 20 // a segment below this size is small
)

// mergeSmall merges the first run of at least minMergeSegments consecutive small segments into one. Erasures and expiry
// leave such segments behind, and a stream without compaction has no other way to merge them.
func mergeSmall(p *raft.Partition, pause func(int64) error) error {
	var small []storage.SettledSegment
	for _, s := range p.Log().Settled() {
		if s.Bytes < smallBytes {
			small = append(small, s)
		} else if len(small) < minMergeSegments {
			small = nil
		} else {
			break
		}
	}
	if len(small) < minMergeSegments {
		return nil
	}
	_, err := p.Rewrite(small, raft.Thinning{
		All:  true,
		Keep: func(storage.Offset, *wire.Record) bool { return true },
	}, pause)
	if errors.Is(err, storage.ErrCorrupt) { // the segments stay as they are until a repair
		return nil
	}
	return err
}
