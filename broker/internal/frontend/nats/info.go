package nats

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
)

// pong answers a PING. Like a NATS server, it sends an INFO after the first PONG. With TLS, nats.go 1.56 waits for that
// INFO, because it does not trust the one from before the handshake.
func (c *conn) pong() {
	if !c.lastInfo.firstPong() || c.options.Protocol == 0 {
		c.say("PONG\r\n")
		return
	}
	const leaving = false
	c.say("PONG\r\n" + c.info(c.lastInfo.addresses, leaving))
	c.lastInfo.acceptsUpdates.Store(true)
}

// addresses returns the client addresses of the nodes to which there is a route, and of this node unless it is leaving.
func (s *Server) addresses(leaving bool) addressLists {
	var peers []*peerAddresses
	for _, c := range s.mesh.all() {
		peers = append(peers, &c.route.peer)
	}
	return s.self.lists(peers, leaving)
}

// monitorTimeout is how long the page /jsz waits for the leaders of streams. KEDA gives up after three seconds.
const monitorTimeout = 2 * time.Second

// Monitor returns a monitoring page of nats-server, such as /jsz, for a client, as JSON. It leaves out the figures that
// do not come in time.
func (s *Server) Monitor(ctx context.Context, id auth.Identity, page *url.URL) ([]byte, error) {
	if !s.started.Load() {
		return nil, errors.New("this node serves no NATS clients right now: it is starting, or nats.listen is not set")
	}
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	m := monitor.Server{Info: s.info(), Counts: s.counts, Routes: len(s.mesh.all())}
	if node := s.NodeOf(s.Catalog.Group().Leader()); node != 0 {
		m.CatalogLeader = nameOf(node)
	}
	m.Connect = func() net.Conn {
		clientEnd, serverEnd := net.Pipe()
		go s.serveLink(serverEnd, id) // Stop waits for it
		return clientEnd
	}
	m.Led = func(name string) bool {
		st := s.named(name)
		if st == nil {
			return false
		}
		address, here := s.replicas.LeaderOf(st.ID)
		return here || address != ""
	}
	return m.Page(ctx, page)
}

// usage returns the number of the client's subscriptions, and the bytes that wait for it.
func (c *conn) usage() (subscriptions int, unsent int64) {
	unsent = c.out.Unsent()
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.subs), unsent
}

// info returns what the server tells every client.
func (s *Server) info() *protocol.Info {
	return &protocol.Info{
		ServerID:     s.name,
		ServerName:   s.name,
		Version:      jsapi.Version,
		Level:        jsapi.Level,
		Proto:        1,
		Go:           "tidewire",
		Headers:      true,
		MaxPayload:   s.maxPayload(),
		JetStream:    true,
		Cluster:      s.self.cluster,
		AuthRequired: s.secure(), // some clients send their token only if this is set
	}
}

// info returns the INFO line for this client. leaving announces that the node is stopping (lame duck mode).
func (c *conn) info(addresses []string, leaving bool) string {
	i := c.server.info()
	host, port, _ := net.SplitHostPort(c.socket.LocalAddr().String())
	i.Port, _ = strconv.Atoi(port)
	i.Host = host
	i.ClientID = c.id
	i.TLSRequired = c.server.secure()
	i.Addresses = addresses
	i.Leaving = leaving
	i.ClientIP, _, _ = net.SplitHostPort(c.socket.RemoteAddr().String())
	return i.Line()
}
