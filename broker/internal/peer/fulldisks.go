package peer

import (
	"context"
	"time"
)

// WatchFullDisks runs until the node stops. While its disk is full, it asks the other nodes whether theirs are.
func (ps *Peers) WatchFullDisks() {
	for range ps.Every(time.Second) {
		var full []uint64
		if ps.disk.Space.Full.Load() {
			ctx, cancel := context.WithTimeout(ps.Ctx, time.Second)
			for r := range AskAll[bool](ctx, ps, ps.Everyone(ps.Catalog.State())[1:], askDiskFull, nil) {
				if r.Reply {
					full = append(full, r.Node)
				}
			}
			cancel()
		}
		ps.disk.Space.AlsoFull.Store(&full)
	}
}
