package nats

import (
	"context"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/discovery"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
)

// news is what a client knows of the cluster.
type news struct {
	side   discovery.Side
	wanted atomic.Bool // the client has finished connecting, and understands a later INFO
	told   []string    // the addresses of its last INFO; after the first one, only watch uses it
}

// addresses returns where clients reach the nodes to which there is a route, and this one unless it is leaving.
func (s *Server) addresses(leaving bool) discovery.Lists {
	var peers []*discovery.Peer
	for _, c := range s.mesh.all() {
		peers = append(peers, &c.route.peer)
	}
	return s.self.Lists(peers, leaving)
}

// Monitor returns the page /jsz for a client, as JSON. It leaves out the figures that have not come when ctx ends.
func (s *Server) Monitor(ctx context.Context, id auth.Identity) ([]byte, error) {
	mine, its := net.Pipe()
	go s.ServeInside(its, id) // Close waits for it
	return monitor.Page(ctx, s.name, mine, func(name string) bool {
		st := s.node.Catalog().Stream(name)
		if st == nil {
			return false
		}
		address, here := s.node.Leader(st.ID)
		return here || address != ""
	})
}

// info returns the line INFO. leaving says that the node stops.
func (c *conn) info(secure bool, addresses []string, leaving bool) string {
	s := c.server
	host, port, _ := net.SplitHostPort(c.socket.LocalAddr().String())
	number, _ := strconv.Atoi(port)
	i := &protocol.Info{ServerID: s.name, ServerName: s.name, Version: jsapi.Version, Level: jsapi.Level, Proto: 1, Go: "tidewire", Host: host, Port: number,
		Headers: true, MaxPayload: protocol.MaxPayload, JetStream: true, ClientID: c.id, TLSRequired: secure, Cluster: s.self.Cluster, Addresses: addresses,
		Leaving: leaving, AuthRequired: s.node.Secure()} // some clients send their token only then
	i.ClientIP, _, _ = net.SplitHostPort(c.socket.RemoteAddr().String())
	return i.Line()
}
