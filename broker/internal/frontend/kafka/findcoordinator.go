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
	srv := c.server
	resp.NodeID, resp.Port = -1, -1
	switch req.CoordinatorType {
	case forGroup:
	case forTransaction:
		resp.ErrorCode, resp.ErrorMessage = c.failure(refused(kerr.TransactionalIDAuthorizationFailed, noTransactions))
		return
	default:
		err := refused(kerr.InvalidRequest, "Tidewire has no share groups. Use a consumer group, or a work queue.")
		resp.ErrorCode, resp.ErrorMessage = c.failure(err)
		return
	}
	leader := srv.Identity.Node
	if !srv.Catalog.Leads() {
		leader = srv.NodeOf(srv.Catalog.Group().Leader())
	}
	for _, b := range c.brokers(map[uint64]bool{leader: true}) {
		if b.NodeID == int32(leader) && !srv.Stalled.Load() {
			resp.NodeID = b.NodeID
			resp.Host = b.Host
			resp.Port = b.Port
			return
		}
	}
	resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
	resp.ErrorMessage = new("This node reaches no leader of the catalog. Ask again.")
	c.closeAfterAnswer = srv.Clustered && srv.CutOff() // the client then asks another node
}
