package broker

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

const (
	// scrubPeriod is how often the node reads each sealed segment, to find damage while other replicas are still good.
	scrubPeriod = 7 * 24 * time.Hour
	// scrubInterval is how often the node looks for segments whose turn has come.
	scrubInterval = time.Minute
)

// scrub reads each sealed segment once in a scrubPeriod, until the node stops. Nothing is noted, so it does not matter how often the node
// restarts: each segment has its own time of the week (scrubTurn).
func (n *Node) scrub() {
	lowerPriority()
	tick := time.NewTicker(scrubInterval)
	defer tick.Stop()
	for from := time.Now(); ; {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		to := time.Now()
		n.scrubFrom(from, to.Sub(from))
		from = to
	}
}

// scrubTurn returns when in each scrubPeriod a node reads a segment. It differs between the nodes, so that they do not all read at once.
func scrubTurn(node, group, segment uint64) time.Duration {
	h := fnv.New64a()
	for _, v := range []uint64{node, group, segment} {
		_ = binary.Write(h, binary.LittleEndian, v)
	}
	return time.Duration(h.Sum64() % uint64(scrubPeriod))
}

// scrubFrom reads the segments whose turn comes in the given time after from.
func (n *Node) scrubFrom(from time.Time, during time.Duration) {
	since := time.Duration(from.UnixNano() % int64(scrubPeriod))
	pause := n.pace(repairRate)
	for _, p := range n.partitions.all() {
		for _, s := range p.raft.Log().Sealed() {
			if (scrubTurn(n.identity.Node, p.group, s.ID)-since+scrubPeriod)%scrubPeriod >= during {
				continue
			}
			damage, err := p.raft.Log().Check(s.ID, pause)
			if n.ctx.Err() != nil {
				return
			}
			if err != nil && !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrClosed) {
				n.log.Warn("a segment could not be checked for damage", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(err))
			}
			for _, c := range damage {
				n.metrics.DamagedAtCheck()
				n.log.Error("records are damaged on disk", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(c))
				n.foundDamage(p, c)
			}
		}
	}
}
