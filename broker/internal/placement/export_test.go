package placement

import (
	"sync/atomic"
)

func (pl *Placer) Behind() *atomic.Int64 { return &pl.behind }
func (pl *Placer) CompareReplicas(before map[uint64]uint64) map[uint64]uint64 {
	return pl.compareReplicas(before)
}

var InPlace = rebalanceDone
var KeepsLeading = whyMustLead
