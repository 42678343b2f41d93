package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The values of FindCoordinatorRequest.CoordinatorType.
const (
	forGroup       = 0
	forTransaction = 1
)

// findCoordinator names the leader of the catalog, for every group.
func (c *conn) findCoordinator(req *kmsg.FindCoordinatorRequest, resp *kmsg.FindCoordinatorResponse) {
	d := c.server
	resp.NodeID, resp.Port = -1, -1
	switch req.CoordinatorType {
	case forGroup:
	case forTransaction:
		resp.ErrorCode, resp.ErrorMessage = c.failure(refused(kerr.TransactionalIDAuthorizationFailed, noTransactions))
		return
	default:
		resp.ErrorCode, resp.ErrorMessage = c.failure(refused(kerr.InvalidRequest, "Tidewire has no share groups. Use a consumer group, or a work queue."))
		return
	}
	leader := d.Identity.Node
	if !d.Catalog.Leads() {
		leader = d.NodeOf(d.Catalog.Group().Leader())
	}
	for _, b := range c.brokers(map[uint64]bool{leader: true}) {
		if b.NodeID == int32(leader) && !d.Stalled.Load() {
			resp.NodeID = b.NodeID
			resp.Host = b.Host
			resp.Port = b.Port
			return
		}
	}
	resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
	resp.ErrorMessage = new("This node reaches no leader of the catalog. Ask again.")
	c.last = d.Clustered && d.CutOff() // the client then asks another node
}
