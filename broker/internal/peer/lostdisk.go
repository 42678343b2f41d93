package peer

import (
	"context"
	"time"
)

// A replica of the catalog that may have lost entries does not vote until it has heard from the disks of all other
// replicas. If one of those disks is lost, the catalog gets no leader, and so cannot record the replacement of that
// disk. To break this deadlock, a request to replace a node also tells all nodes not to wait for its disk.

// declareEvery is how often declareLost repeats its message.

const declareEvery = time.Second

// declareLost tells all nodes that the disk which a joining node replaces is lost. It repeats that while the catalog
// has no leader, until ctx ends.
func (ps *Peers) declareLost(ctx context.Context, request joinRequest) {
	for ctx.Err() == nil && ps.Catalog.Group().Leader() == "" {
		node := request.Replace
		findByAddress := request.Lost && request.Address != ""
		for id, m := range ps.Catalog.State().Nodes {
			if node == 0 && findByAddress && m.Address == request.Address {
				node = id
			}
		}
		round, cancel := context.WithTimeout(ctx, declareEvery)
		if node != 0 && node != ps.Identity.Node {
			for range AskAll[Nothing](round, ps, ps.ConnectedServers(), askDiskLost, node) {
				// The answers do not matter, because the message is repeated.
			}
		}
		<-round.Done()
		cancel()
	}
}

// answerDiskLost answers askDiskLost: for a few seconds, the catalog does not wait for that node's disk.
func (ps *Peers) answerDiskLost(_ context.Context, node uint64) (Nothing, error) {
	ps.Catalog.PresumeLost(node, 5*declareEvery)
	return Nothing{}, nil
}
