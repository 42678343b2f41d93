package kafka

import "github.com/twmb/franz-go/pkg/kmsg"

// describeCluster returns the cluster's ID and the reachable brokers, as a Metadata response without topics would.
func (c *conn) describeCluster(req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) {
	srv := c.server
	resp.ClusterID = srv.Identity.ClusterHex
	resp.ControllerID = int32(srv.Identity.Node)
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = clusterOperations
	}
	for _, b := range c.brokers(srv.reachable()) {
		resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
			NodeID: b.NodeID,
			Host:   b.Host,
			Port:   b.Port,
			Rack:   b.Rack,
		})
	}
	c.closeAfterAnswer = srv.Clustered && srv.CutOff() // the client then asks another node
}
