package replica

import (
	"time"

	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/storage"
)

// copiesKeys reports whether a restore or a mirror fills a bucket whose keys may be scattered. Its partitions advance
// independently, so a tombstone can arrive long before the older value that it hides.
func copiesKeys(st *cluster.Stream) bool { return st.Restoring && (Scattered(st) || MayScatter(st)) }

// logEnd is the high watermark of a partition, and the time of its last record in Unix ms.
type logEnd struct {
	High uint64 `json:"high"`
	Time int64  `json:"time"`
}

func (p *Partition) logEnd() logEnd { return logEnd{p.High(), p.Raft.LastTime()} }

const (
	// roundPasses is how many compaction passes with new records make a round of copyProgress: at least a day. A mirror
	// with a backlog copies only a few partitions at a time, so the others can look idle for hours.
	roundPasses = 18_000
	// A pass counts liveWeight times if the last record is younger than liveAge: the mirror then has no backlog, and
	// visits all partitions again and again. Such a round takes at least five minutes.
	liveWeight, liveAge = 300, 2 * time.Minute
)

// copyProgress finds out how far the other partitions of a mirror have caught up with one replica. A partition has
// caught up if it has a later record, or gets none for a whole round. Rounds do not advance while the mirror is paused.
type copyProgress struct {
	part    *Partition
	high    uint64            // at the last pass
	passes  int               // in this round
	others  map[uint32]logEnd // at the start of this round
	goal    logEnd            // of this replica
	reached storage.Offset    // the last goal that all others have caught up with
}

// holdFrom is latest.Config.HoldFrom.
func (c *copyProgress) holdFrom() storage.Offset {
	st := c.part.Stream()
	if !copiesKeys(st) {
		return latest.HoldNone
	}
	if end := c.part.logEnd(); end.High != c.high && !st.FromBackup() {
		weight := 1
		if c.part.replicas.Config().Clock().Sub(time.UnixMilli(end.Time)).Abs() < liveAge {
			weight = liveWeight
		}
		if c.high, c.passes = end.High, c.passes+weight; c.passes >= roundPasses {
			c.endRound(end)
		}
	}
	return c.reached
}

func (c *copyProgress) endRound(own logEnd) {
	a, err := c.part.askOthers(nil)
	before := c.others
	if c.others, c.passes = a.Led, 0; err != nil {
		return
	}
	for number, end := range a.Led {
		if was, known := before[number]; c.goal.High > 0 && end.Time <= c.goal.Time && (!known || end != was) {
			return
		}
	}
	c.reached, c.goal = storage.Offset(c.goal.High), own
}
