package kafka

import "github.com/twmb/franz-go/pkg/kmsg"

// describeCluster is metadata without topics.
func (c *conn) describeCluster(req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) {
	d := c.server
	resp.ClusterID = d.Identity.ClusterHex
	resp.ControllerID = int32(d.Identity.Node)
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = clusterOperations
	}
	for _, b := range c.brokers(d.reachable()) {
		resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}
	c.last = d.Clustered && d.CutOff() // the client then asks another node
}
