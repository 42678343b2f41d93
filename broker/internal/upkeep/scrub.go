package upkeep

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/storage"
)

const (
	// ScrubPeriod is how often the node reads each sealed segment, to find damage while other replicas are still good.
	ScrubPeriod = 7 * 24 * time.Hour
	// scrubInterval is how often the node looks for segments whose turn has come.
	scrubInterval = time.Minute
)

// Scrub reads each sealed segment once in a ScrubPeriod, until the node stops. Nothing is noted, so it does not matter how often the node
// restarts: each segment has its own time of the week (scrubTurn).
func (kp *Keeper) Scrub() {
	kp.LowerPriority()
	tick := time.NewTicker(scrubInterval)
	defer tick.Stop()
	for from := time.Now(); ; {
		select {
		case <-tick.C:
		case <-kp.Ctx.Done():
			return
		}
		to := time.Now()
		kp.ScrubFrom(from, to.Sub(from))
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
func (kp *Keeper) ScrubFrom(from time.Time, during time.Duration) {
	since := time.Duration(from.UnixNano() % int64(ScrubPeriod))
	pause := kp.Pace(replica.RepairRate)
	for _, p := range kp.replicas.Partitions.All() {
		for _, s := range p.Raft.Log().Sealed() {
			if (scrubTurn(kp.Identity.Node, p.Group, s.ID)-since+ScrubPeriod)%ScrubPeriod >= during {
				continue
			}
			damage, err := p.Raft.Log().Check(s.ID, pause)
			if kp.Ctx.Err() != nil {
				return
			}
			if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrClosed) {
				kp.Log.Warn("a segment could not be checked for damage", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
			}
			for _, c := range damage {
				kp.Metrics.DamagedAtCheck()
				kp.Log.Error("records are damaged on disk", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(c))
				kp.replicas.FoundDamage(p, c)
			}
		}
	}
}
