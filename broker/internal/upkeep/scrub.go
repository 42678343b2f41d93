package upkeep

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/storage"
)

const (
	// ScrubPeriod is how often the node reads each segment, to find corruption while other replicas still have a good
	// copy.
	ScrubPeriod = 7 * 24 * time.Hour
	// scrubInterval is how often the node looks for segments that are due.
	scrubInterval = time.Minute
)

// Scrub checks each segment for corruption once in a ScrubPeriod, until the node stops. Each segment has a fixed time
// of the week (scrubPhase), so the node stores no progress, and restarts do not matter.
func (jb *Jobs) Scrub() {
	jb.LowerPriority()
	tick := time.NewTicker(scrubInterval)
	defer tick.Stop()
	var ends map[*storage.Log]storage.Index
	for from := time.Now(); ; {
		select {
		case <-tick.C:
		case <-jb.Ctx.Done():
			return
		}
		ends = jb.checkpointIdle(ends)
		to := time.Now()
		jb.ScrubFrom(from, to.Sub(from))
		from = to
	}
}

// scrubPhase returns when in each ScrubPeriod a node reads a segment. It differs between the nodes, so that they do not
// all read at once.
func scrubPhase(node, group, segment uint64) time.Duration {
	h := fnv.New64a()
	for _, v := range []uint64{node, group, segment} {
		_ = binary.Write(h, binary.LittleEndian, v)
	}
	return time.Duration(h.Sum64() % uint64(ScrubPeriod))
}

// ScrubFrom checks the segments that are due between from and from plus during.
func (jb *Jobs) ScrubFrom(from time.Time, during time.Duration) {
	startPhase := time.Duration(from.UnixNano() % int64(ScrubPeriod))
	pause := jb.Pace(replica.RepairRate)
	for _, p := range jb.replicas.Partitions.All() {
		for _, id := range p.Raft.Log().SegmentIDs() {
			// dueIn is the time from the start of the interval to the segment's phase. It wraps around at the end of
			// the period.
			dueIn := (scrubPhase(jb.Identity.Node, p.Group, id) - startPhase + ScrubPeriod) % ScrubPeriod
			if dueIn < during && jb.Ctx.Err() == nil {
				_ = p.Scrub(id, pause) // it logs errors
			}
		}
	}
}

// checkpointIdle writes a checkpoint for each log that has not grown since the last call. ends has the last index of
// each log at that call, and the result has the current ones. Without a checkpoint, corruption in the last write of an
// idle log could pass for a torn write, however old that write is.
func (jb *Jobs) checkpointIdle(ends map[*storage.Log]storage.Index) map[*storage.Log]storage.Index {
	logs := []*storage.Log{jb.disk.CatalogLog}
	for _, p := range jb.replicas.Partitions.All() {
		if !p.Raft.Group().Repairing() {
			logs = append(logs, p.Raft.Log())
		}
	}
	current := make(map[*storage.Log]storage.Index, len(logs))
	for _, log := range logs {
		current[log] = log.Bounds().Last
		if current[log] != ends[log] || jb.Ctx.Err() != nil || jb.disk.Space.Full.Load() {
			continue
		}
		if err := log.Checkpoint(); errors.Is(err, storage.ErrFailed) {
			jb.Fatal(err)
		}
	}
	return current
}
