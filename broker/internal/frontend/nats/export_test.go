package nats

import (
	"net"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/auth"
)

const (
	LargeBuffer   = largeBuffer
	LevelBytes    = levelBytes
	RouteUnsent   = routeUnsent
	RouteAccepted = accepted
)

var Advertised = advertised

func (s *Server) Routes() int { return len(s.mesh.all()) }

func (s *Server) ServeClient(socket sys.Conn) { s.serveClient(socket) }

func (s *Server) ServeRoute(socket net.Conn, from uint64) { s.serveRoute(socket, from) }

func (s *Server) LogOf(stream uint64) (streamrules.Log, error) { return s.logOf(stream, 0) }

func (s *Server) EraserFor(id auth.Identity) messages.Eraser { return eraser{s, s.engine.As(id)} }

// LookAtAll checks the deadlines of all connections.
func (s *Server) LookAtAll(now time.Time) {
	for _, c := range s.all() {
		c.checkDeadlines(now, s.Config())
	}
}

// LinkedAfterPublish returns for how many streams a connection still uses a link after a publish, if it did for this one.
func (s *Server) LinkedAfterPublish(stream uint64) int {
	c := newConn(s, nil, auth.Identity{})
	defer c.spare.Close()
	c.targets.forwarded = map[uint64]bool{stream: true}
	c.target([]byte("a"))
	return len(c.targets.forwarded)
}

// QueueMessage has one message wait for a new connection, which nothing writes.
func (s *Server) QueueMessage(data []byte) {
	newConn(s, nil, auth.Identity{}).message("1", &message{subject: []byte("a"), data: data})
}
