package calls

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/auth"
)

// Conn is a connection that carries calls. Each call has its own token, so one connection may have several clients.
type Conn struct {
	net.Conn
	Protocol string // in the list of clients; empty for the console, which is no client

	mu      sync.Mutex // guards the fields below
	clients []client
	ended   bool
}

// client is a caller that publishes or reads.
type client struct {
	*roster.Client
	name, token string
	connected   context.Context // ends when an operator disconnects the client
	uncount     func()          // takes the connection off the client's quotas
}

// identity returns the identity that the connection itself proves, without any token.
func (c *Conn) identity() auth.Identity {
	if known, ok := c.Conn.(interface{ Identity() auth.Identity }); ok {
		return known.Identity()
	}
	remote, _ := netip.ParseAddrPort(fmt.Sprint(c.RemoteAddr())) // zero unless it is an IP address
	return auth.Identity{Method: "none", Remote: remote}
}

// Ended takes the clients of the connection off the list.
func (c *Conn) Ended() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
	for _, one := range c.clients {
		one.Remove()
		one.uncount()
	}
}

// lastErrorTime is how long the connection of a disconnected client stays open, so that its calls get their error.
const lastErrorTime = time.Second

// enroll finds the client of a call, or adds it. Error: context.Canceled if the connection has ended.
func (g *Gate) enroll(c *Call) (connected context.Context, err error) {
	conn := c.Conn
	id := c.id
	conn.mu.Lock()
	defer conn.mu.Unlock()
	if conn.ended {
		return nil, context.Canceled
	}
	at := slices.IndexFunc(conn.clients, func(one client) bool { return one.token == id.Token && one.name == id.Name })
	if at < 0 {
		uncount := func() {}
		if !slices.ContainsFunc(conn.clients, func(one client) bool { return one.name == id.Name }) {
			// a new token is no new connection
			uncount, err = c.meter.Open(auth.Connections)
			if err != nil {
				return nil, err
			}
		}
		connected, end := context.WithCancel(context.Background())
		listed := g.env.Clients.Add(conn.Protocol, *id, strings.Join(c.Agent, " "), func() {
			g.log.Info("connection closed: an operator has disconnected the client", zap.Stringer("client", id))
			end()
			time.AfterFunc(lastErrorTime, func() { _ = conn.Close() })
		})
		at = len(conn.clients)
		conn.clients = append(conn.clients, client{
			Client:    listed,
			name:      id.Name,
			token:     id.Token,
			connected: connected,
			uncount:   uncount,
		})
	}
	c.client = conn.clients[at].Client
	return conn.clients[at].connected, nil
}
