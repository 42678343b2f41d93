package broker

import (
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"
)

// server implements gnet's callbacks. OnOpen, OnTraffic and OnClose run on the connection's loop.
type server struct {
	gnet.BuiltinEventEngine
	node *Node
}

// readBuffer is how many bytes a loop reads at a time. The answers to all frames in them leave with one write.
const readBuffer = 512 << 10

// OnOpen implements gnet.EventHandler. The acceptor has already admitted the connection.
func (s *server) OnOpen(c gnet.Conn) ([]byte, gnet.Action) {
	e := c.Context().(*enrollment)
	e.opened = true
	l := s.node.loopOf(c.EventLoop())
	l.serve(func() {
		l.count.Accepted.Add(1)
		sess := newSession(l, c)
		c.SetContext(sess)
		if e.tls != nil {
			sess.secure(e)
		} else if e.inside {
			sess.identity, sess.inside = e.identity, true
			sess.log = s.node.log.WithLazy(zap.Stringer("client", &sess.identity))
		}
	})
	return nil, gnet.None
}

// OnTraffic implements gnet.EventHandler.
func (s *server) OnTraffic(c gnet.Conn) gnet.Action {
	sess := c.Context().(*session)
	l := sess.loop
	l.serve(func() {
		l.began = time.Now()
		sess.contained((*session).received)
		l.flush()
	})
	return gnet.None
}

// OnClose implements gnet.EventHandler.
func (s *server) OnClose(c gnet.Conn, err error) gnet.Action {
	s.node.connections.Add(-1)
	if sess, ok := c.Context().(*session); ok {
		sess.loop.serve(func() {
			sess.loop.began = time.Now()
			sess.contained(func(s *session) { s.closed(err) })
		})
	}
	return gnet.None
}
