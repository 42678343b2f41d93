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
	// ScrubPeriod is how often the node reads each segment, to find damage while other replicas are still good.
	ScrubPeriod = 7 * 24 * time.Hour
	// scrubInterval is how often the node looks for segments whose turn has come.
	scrubInterval = time.Minute
)

// Scrub reads each segment once in a ScrubPeriod, until the node stops. Nothing is noted, so it does not matter how often the node
// restarts: each segment has its own time of the week (scrubTurn).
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

// scrubTurn returns when in each ScrubPeriod a node reads a segment. It differs between the nodes, so that they do not all read at once.
func scrubTurn(node, group, segment uint64) time.Duration {
	h := fnv.New64a()
	for _, v := range []uint64{node, group, segment} {
		_ = binary.Write(h, binary.LittleEndian, v)
	}
	return time.Duration(h.Sum64() % uint64(ScrubPeriod))
}

// ScrubFrom reads the segments whose turn comes in the given time after from.
func (jb *Jobs) ScrubFrom(from time.Time, during time.Duration) {
	since := time.Duration(from.UnixNano() % int64(ScrubPeriod))
	pause := jb.Pace(replica.RepairRate)
	for _, p := range jb.replicas.Partitions.All() {
		for _, id := range p.Raft.Log().SegmentIDs() {
			if (scrubTurn(jb.Identity.Node, p.Group, id)-since+ScrubPeriod)%ScrubPeriod < during && jb.Ctx.Err() == nil {
				_ = p.Scrub(id, pause) // it logs errors
			}
		}
	}
}

// checkpointIdle records the end of each log that ends where it did in ends, and returns the current ends. Otherwise
// corruption in the last write of an idle log could pass for a torn write, however old that write is.
func (jb *Jobs) checkpointIdle(ends map[*storage.Log]storage.Index) map[*storage.Log]storage.Index {
	logs := []*storage.Log{jb.disk.CatalogLog}
	for _, p := range jb.replicas.Partitions.All() {
		if !p.Raft.Group().Repairing() {
			logs = append(logs, p.Raft.Log())
		}
	}
	now := make(map[*storage.Log]storage.Index, len(logs))
	for _, log := range logs {
		now[log] = log.Bounds().Last
		if now[log] != ends[log] || jb.Ctx.Err() != nil || jb.disk.Space.Full.Load() {
			continue
		}
		if err := log.Checkpoint(); errors.Is(err, storage.ErrFailed) {
			jb.Fatal(err)
		}
	}
	return now
}
