package node

import (
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/config/cgroup"
)

// followMemory adjusts the default of MemoryLimit whenever the limit of the cgroups changes, until the node stops.
// available is what the cgroups allowed when the node chose that default.
func (n *Node) followMemory(cgroups cgroup.Files, available int64) {
	cgroup.Follow(n.Ctx, available, func() (int64, error) { return sys.AvailableMemory(cgroups) }, n.resizeMemory)
}

// resizeMemory changes MemoryLimit, and the defaults that follow from it. Settings that were given keep their values.
func (n *Node) resizeMemory(available int64) {
	n.cfgMu.Lock()
	defer n.cfgMu.Unlock()
	sized := n.chosen
	sized.MemoryLimit = max(env.DefaultMemoryLimit(available), env.LeastMemory)
	sized = sized.WithDefaults()

	next := *n.Config()
	n.Log.Info("the memory of the container has changed, and memory.limit follows it",
		zap.Int64("before", next.MemoryLimit), zap.Int64("limit", sized.MemoryLimit))
	next.MemoryLimit = sized.MemoryLimit
	next.MaxConnections = sized.MaxConnections
	next.PublishMemory = sized.PublishMemory
	next.HotMemory = sized.HotMemory
	next.OutboundMemory = sized.OutboundMemory
	next.InboundMemory = sized.InboundMemory
	if err := next.Validate(); err != nil { // the kernel enforces its limit anyway, so the other shares must shrink
		n.Log.Warn("the settings do not fit into the memory of the container, and the node would not start with them",
			zap.Error(err))
	}
	n.replaceConfigLocked(next)
	n.Memory.Resize(next.MemoryLimit)
	n.Replicas.ResizeCache()
	if next.OwnsProcess {
		sys.LimitHeap(next.MemoryLimit)
	}
}
