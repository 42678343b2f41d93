package nats

import (
	"context"
	"net"
	"net/url"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
)

// pong answers a PING. As from a NATS server, an INFO follows the first PONG. With TLS, nats.go 1.56 waits for it,
// because it does not trust the INFO before the handshake.
func (c *conn) pong() {
	if !c.news.firstPong() || c.options.Protocol == 0 {
		c.say("PONG\r\n")
		return
	}
	c.say("PONG\r\n" + c.info(c.server.node.Secure(), c.news.addresses, false))
	c.news.wanted.Store(true)
}

// addresses returns where clients reach the nodes to which there is a route, and this one unless it is leaving.
func (s *Server) addresses(leaving bool) addressLists {
	var peers []*peerAddresses
	for _, c := range s.mesh.all() {
		peers = append(peers, &c.route.peer)
	}
	return s.self.lists(peers, leaving)
}

// MonitorPage returns a monitoring page for a client, as JSON. It leaves out the figures that have not come when ctx ends.
// It is no method, because package broker/nats exports those.
func MonitorPage(ctx context.Context, s *Server, id auth.Identity, page *url.URL, catalogLeader string) ([]byte, error) {
	m := monitor.Server{Info: s.info(), Counts: s.counts, Routes: s.Routes(), CatalogLeader: catalogLeader}
	m.Connect = func() net.Conn {
		mine, its := net.Pipe()
		go s.ServeInside(its, id) // Close waits for it
		return mine
	}
	m.Led = func(name string) bool {
		st := s.named(name)
		if st == nil {
			return false
		}
		address, here := s.node.Leader(st.ID)
		return here || address != ""
	}
	return m.Page(ctx, page)
}

// holds returns the number of the client's subscriptions, and the bytes that wait for it.
func (c *conn) holds() (subscriptions int, unsent int64) {
	unsent = c.out.Unsent()
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.subs), unsent
}

// info returns what the server tells every client.
func (s *Server) info() *protocol.Info {
	return &protocol.Info{ServerID: s.name, ServerName: s.name, Version: jsapi.Version, Level: jsapi.Level, Proto: 1, Go: "tidewire",
		Headers: true, MaxPayload: s.maxPayload(), JetStream: true, Cluster: s.self.cluster,
		AuthRequired: s.node.Secure()} // some clients send their token only then
}

// info returns the line INFO. leaving says that the node stops.
func (c *conn) info(secure bool, addresses []string, leaving bool) string {
	i := c.server.info()
	host, port, _ := net.SplitHostPort(c.socket.LocalAddr().String())
	i.Port, _ = strconv.Atoi(port)
	i.Host = host
	i.ClientID = c.id
	i.TLSRequired = secure
	i.Addresses = addresses
	i.Leaving = leaving
	i.ClientIP, _, _ = net.SplitHostPort(c.socket.RemoteAddr().String())
	return i.Line()
}
