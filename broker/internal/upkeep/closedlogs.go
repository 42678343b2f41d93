package upkeep

import (
	"fmt"
	"maps"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/storage"
)

// closedLogs clears erased records from logs that are not open, such as those of deleted streams. The node recycles the
// files of segments between logs. So the part of a file after the end of its segment can still hold records of another
// stream. storage.Pool.Erase clears that part only in open logs. Only SweepErasures uses closedLogs.
type closedLogs struct {
	clean map[uint64]int64 // the deleted streams whose logs are cleared, by ID, with the time of their deletion
}

// erase clears the closed logs of this node. It returns nil when none of them holds bytes of other logs.
func (c *closedLogs) erase(jb *Jobs) error {
	state := jb.Catalog.State()
	if c.clean == nil {
		c.clean = make(map[uint64]int64)
	}
	// A stream that was purged or undeleted since is not known to be clean any more.
	maps.DeleteFunc(c.clean, func(id uint64, deleted int64) bool {
		return state.Streams[id] == nil || state.Streams[id].Deleted != deleted
	})
	for _, streams := range []map[uint64]*catalog.Stream{state.Streams, state.Purged} {
		for id, st := range streams {
			if _, clean := c.clean[id]; clean || !jb.replicas.HasData(st) {
				continue
			}
			if err := jb.eraseClosed(st, state.Purged[id] != nil); err != nil {
				return fmt.Errorf("the files of stream %s (number %d) may hold erased bytes: %w", st.Name, id, err)
			}
			if st.Deleted != 0 {
				// Only the result for a deleted stream is kept. A live one can get other closed logs at any time.
				c.clean[id] = st.Deleted
			}
		}
	}
	return nil
}

// eraseClosed clears the closed logs of one stream: all if the stream is deleted, and otherwise those that have moved
// away.
func (jb *Jobs) eraseClosed(st *catalog.Stream, purged bool) error {
	for i := range st.Partitions {
		at := &st.Partitions[i]
		if st.Deleted == 0 && !purged && !jb.replicas.Leaves(at) {
			continue
		}
		if err := jb.eraseClosedLog(st.ID, at.Group, purged || jb.replicas.Leaves(at)); err != nil {
			return err
		}
	}
	return nil
}

// eraseClosedLog clears one closed log. If the log is about to be removed anyway, it returns an error, so that the
// erasure waits for the removal.
func (jb *Jobs) eraseClosedLog(stream, group uint64, beingRemoved bool) error {
	unlock, err := jb.replicas.Partitions.Lock(jb.Ctx, stream)
	if err != nil {
		return err
	}
	defer unlock()
	switch dir := disk.PartitionDir(group); {
	case !jb.disk.Data.Exists(dir):
		return nil
	case beingRemoved || jb.replicas.Partitions.Group(group) != nil:
		return fmt.Errorf("the node has yet to close or remove %s", dir)
	default:
		err := storage.EraseClosed(storage.Config{
			FS:           jb.disk.LogFiles,
			Dir:          dir,
			Cluster:      jb.Identity.Cluster,
			Partition:    group,
			SegmentBytes: jb.Config().SegmentBytes,
		})
		if err != nil {
			return fmt.Errorf("%w: purge or undelete that stream", err)
		}
		return nil
	}
}
