package engine

import (
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// setWindows says how long the ids of a batch are remembered, among the last 262,144 of the partition. It does not block.
//
// The ids of NATS clients count for exactly the window that these have set. All others count as long as the partition remembers them. A partition
// has one time for all ids, so with Stream.IDWindow it keeps them for the longer of the two windows.
func (p *Producer) setWindows(batch *Batch) {
	st := p.part.Stream()
	if !p.StreamIDs && st.IDWindow == 0 {
		return
	}
	if st != p.windowOf {
		p.window = streamrules.RulesOf(st).Window()
		p.windowOf = st
	}
	if st.IDWindow > 0 {
		batch.KeepFor = max(st.IDWindow, p.window)
	}
	if p.StreamIDs {
		batch.Window = p.window
	}
}
