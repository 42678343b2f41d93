package manage

import (
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// observations returns what the autopilot needs of a snapshot that was begun at a time.
func (mg *Manager) observations(s *diagnose.Snapshot, began time.Time) *cluster.Observations {
	cfg := mg.Config()
	o := &cluster.Observations{Time: began, Nodes: make(map[uint64]cluster.Observed), Stopped: make(map[uint64]bool),
		Limits: cluster.Limits{DownAfter: cfg.AutopilotDownAfter, SlowAfter: cfg.AutopilotSlowAfter, Fill: cfg.AutopilotFill, MoveRate: cfg.MoveRate}}
	for _, n := range s.Nodes {
		c := s.Condition(n)
		one := cluster.Observed{Health: healthOf(c), Hangs: c.Hangs, Votes: n.Role != admin.RoleLearner, Full: c.Full, FullAfter: c.FullAfter, Replicas: n.Stored}
		if total := n.Disk.GetTotalBytes(); total > 0 && !n.Freeing {
			one.Used, one.Capacity = int64(total-min(n.Disk.FreeBytes+n.DiskSpare, total)), max(int64(total)-int64(n.DiskFloor), 1)
		}
		o.Nodes[n.Id] = one
		o.Mixed = o.Mixed || n.Version != "" && n.Version != mg.Built
	}
	for _, st := range s.Streams {
		for _, number := range st.Activity.Stopped {
			o.Stopped[st.Groups[number].ID] = true
		}
	}
	return o
}

func healthOf(c diagnose.Condition) cluster.Health {
	switch {
	case c.Down, c.Hangs:
		return cluster.Down
	case c.Unclear:
		return cluster.Unknown
	case c.Slow:
		return cluster.Slow
	}
	return cluster.Well
}
