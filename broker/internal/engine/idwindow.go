package engine

import (
	"time"

	"github.com/tidewire/tidewire/cluster"
)

// usualWindow is for how long every partition remembers an id at least.
const usualWindow = 2 * time.Minute

// SetWindow has the ids of a batch that Admit has set count for exactly this long, among the last 262,144 ids of the partition. It does not block.
//
// The replicas keep the times of ids if all nodes can. The usual window does not make the cluster begin to use that format.
//
// Error: *cluster.NodeError if the window is longer than usual, and a node is too old for that.
func (p *Producer) SetWindow(batch *Batch, window time.Duration) error {
	if batch.Window = window; window == usualWindow {
		batch.KeepIDs = p.engine.Catalog.State().Uses(cluster.FormatIDWindow)
		return nil
	}
	err := p.engine.AllRead(cluster.FormatIDWindow)
	if batch.KeepIDs = err == nil; window < usualWindow {
		return nil
	}
	return err
}
