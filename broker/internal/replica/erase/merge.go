package erase

import (
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	manySmall  = 16
	smallBytes = 1 << 20
)

// mergeSmall makes one segment of manySmall or more in a row that are below smallBytes. A stream that keeps all records of each key has no other
// way to merge segments.
func mergeSmall(p *raft.Partition, pause func(int64) error) error {
	var small []storage.SettledSegment
	for _, s := range p.Log().Settled() {
		if s.Bytes < smallBytes {
			small = append(small, s)
		} else if len(small) < manySmall {
			small = nil
		} else {
			break
		}
	}
	if len(small) < manySmall {
		return nil
	}
	_, err := p.Rewrite(small, raft.Thinning{All: true, Keep: func(storage.Offset, *wire.Record) bool { return true }}, pause)
	if errors.Is(err, storage.ErrCorrupt) { // the segments stay as they are until a repair
		return nil
	}
	return err
}
