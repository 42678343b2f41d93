package node

import (
	"context"
	"errors"
	"io/fs"
	"strconv"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/catalog"
)

// skipNumbers keeps the catalog from giving out IDs that are in use. A catalog that was restored from a copy, or has
// lost its end, could give a new stream the log of another one, or a new producer the ID of another one. The catalog
// counts as old if the caller says so, or if the disk has an ID that the catalog has not given out.
//
// It also logs a warning for each partition on disk that the catalog does not know. The node never deletes these,
// because the catalog may be what is wrong.
func (n *Node) skipNumbers(ctx context.Context, catalogMayBeOld bool) error {
	names, err := n.Disk.Data.Fs.List("partitions")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	state := n.Catalog.State()
	known := make(map[uint64]bool)
	for _, streams := range []map[uint64]*catalog.Stream{state.Streams, state.Purged} {
		for _, st := range streams {
			for _, p := range st.Partitions {
				known[p.Group] = true
			}
		}
	}
	highestGroup := uint64(catalog.CatalogGroup)
	for _, name := range names {
		g, err := strconv.ParseUint(name, 10, 63)
		if err == nil {
			highestGroup = max(highestGroup, g)
		}
		if err != nil || !known[g] {
			n.Log.Warn("the catalog does not know a partition on disk; the node leaves it alone",
				zap.String("directory", "partitions/"+name))
		}
	}
	highestProducer := uint64(0)
	for _, p := range n.Replicas.Partitions.All() {
		highestProducer = max(highestProducer, p.Raft.HighestProducer())
	}
	if catalogMayBeOld { // ids may be in use that only deleted partitions knew
		highestProducer = max(highestProducer, state.NextProducer)
	}
	if highestGroup < state.NextGroup && highestProducer < state.NextProducer {
		return nil
	}
	n.Log.Warn(
		"the catalog may be older than the data, for example because it was restored from a copy. Streams that were created since are not known. The node skips numbers that may be in use",
		zap.Uint64("next_group", state.NextGroup), zap.Uint64("highest_group", highestGroup),
		zap.Uint64("next_producer", state.NextProducer), zap.Uint64("highest_producer", highestProducer))
	return n.Catalog.Skip(ctx, highestGroup, highestProducer)
}
