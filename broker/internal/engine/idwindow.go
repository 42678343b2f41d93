package engine

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// usualWindow is for how long every partition remembers an id at least.
const usualWindow = wire.MinIDWindow

// setWindows says how long the ids of a batch are remembered, among the last 262,144 of the partition. It does not block.
//
// The ids of NATS clients count for exactly the window that these have set. All others count as long as the partition remembers them. A partition
// has one time for all ids, so with Stream.IDWindow it keeps them for the longer of the two windows.
//
// The replicas keep the times of ids if all nodes can. The usual window does not make the cluster begin to use that format.
//
// Error: *cluster.NodeError if the window of a NATS client is longer than usual, and a node is too old for that.
func (p *Producer) setWindows(batch *Batch) error {
	st := p.part.Stream()
	if !p.StreamIDs && st.IDWindow == 0 {
		return nil
	}
	if st != p.windowOf {
		p.window = jsapi.ConfigOf(st).Duplicates
		p.windowOf = st
	}
	if st.IDWindow > 0 { // all nodes know the format, or the catalog would have refused the setting
		batch.KeepFor = max(st.IDWindow, p.window)
	}
	if !p.StreamIDs {
		return nil
	}
	batch.Window = p.window
	if p.window == usualWindow {
		batch.KeepIDs = p.engine.Catalog.State().Uses(catalog.FormatIDWindow)
		return nil
	}
	err := p.engine.UseFormat(catalog.FormatIDWindow)
	batch.KeepIDs = err == nil
	if p.window < usualWindow {
		return nil
	}
	return err
}
