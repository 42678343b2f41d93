package peer

import (
	"context"
	"time"
)

// A replica of the catalog that is in doubt waits for all other disks. If one of them is lost, the catalog has no leader
// that could record its replacement. So the request to replace a node itself tells all nodes not to wait for that disk.

const declareEvery = time.Second

// declareLost repeats that while the catalog has no leader, until ctx ends.
func (ps *Peers) declareLost(ctx context.Context, request joinRequest) {
	for ctx.Err() == nil && ps.Catalog.Group().Leader() == "" {
		node := request.Replace
		for id, m := range ps.Catalog.State().Nodes {
			if node == 0 && request.Lost && request.Address != "" && m.Address == request.Address {
				node = id
			}
		}
		round, cancel := context.WithTimeout(ctx, declareEvery)
		if node != 0 && node != ps.Identity.Node {
			for range AskAll[Nothing](round, ps, ps.ConnectedServers(), askDiskLost, node) {
			}
		}
		<-round.Done()
		cancel()
	}
}

func (ps *Peers) answerDiskLost(_ context.Context, node uint64) (Nothing, error) {
	ps.Catalog.PresumeLost(node, 5*declareEvery)
	return Nothing{}, nil
}
