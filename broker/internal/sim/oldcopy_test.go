//go:build sim

package sim

import (
	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/internal/explain"
)

// restoreOldCopy copies the victim's disk, and returns to that copy the next time. If the cluster refuses the node, the
// operator replaces it.
func (r *trial) restoreOldCopy(*machine) {
	m := r.victim
	r.say("  it hits %d", m.id)
	if m.cutPower(); r.oldCopy == nil {
		r.oldCopy = new(m.disk.Snapshot())
		return
	}
	m.disk.Restore(*r.oldCopy)
	r.oldCopy = nil
	m.mayExit = func(err error) bool {
		refused := base.ErrorID(err) == explain.ClusterRefused
		if refused {
			m.loseDisk()
		}
		return refused || isDiskError(err)
	}
}
