package engine

import (
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// setWindows sets the deduplication window of a batch: for how long the partition remembers its IDs, as long as they
// are among its last 262,144. It does not block.
//
// The IDs of NATS clients count for exactly the window that those clients have set. All other IDs count as long as the
// partition remembers them. A partition has one retention time for all IDs, so with Stream.IDWindow it keeps them for
// the longer of the two windows.
func (p *Producer) setWindows(batch *Batch) {
	st := p.part.Stream()
	if !p.StreamIDs && st.IDWindow == 0 {
		return
	}
	if st != p.windowOf { // the cached window is for an older version of the stream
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
