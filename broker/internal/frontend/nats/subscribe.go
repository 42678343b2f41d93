package nats

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
)

// subscribing is a connection's state about its recent SUB operations.
type subscribing struct {
	refusalLogged       bool // a subscription was refused at a limit, and that is logged
	closing             bool // a subscription has ended the connection
	routesLag           bool // other nodes may not know the current subscriptions yet
	routesLagForStreams bool // other nodes may not know a subscription yet that can get records of streams
}

// maxSubscriptions is how many subscriptions a client may have.
const maxSubscriptions = 1 << 16

var errSubscriptions = fmt.Errorf("a connection has at most %d subscriptions", maxSubscriptions)

// subscribe serves SUB. It returns false if the client may not do that.
func (c *conn) subscribe(o *protocol.Operation) bool {
	s := &subscription{conn: c, sid: string(o.SID), filter: string(o.Subject), queue: string(o.Queue)}
	if c.route != nil {
		if id, named := c.route.received.decode(o.Head); named {
			s.rights = c.server.rightsOf(id)
			s.owner = id.Name
		}
	}
	c.mu.Lock()
	repeated := c.subs[s.sid] != nil
	count := len(c.subs)
	c.mu.Unlock()
	var err error
	switch {
	case repeated:
		// The client already has a subscription with this sid, which stays as it is.
		return true
	case !protocol.ValidFilter(s.filter):
		err = errFilter
	default:
		err = c.maySubscribe(s.filter)
	}
	// After a temporary error, close the connection, because clients repeat a subscription only when they reconnect.
	if later := env.Retriable(err); later != nil {
		if !c.closing {
			c.closing = true
			// Some clients reconnect without a pause, so the node makes the pause for them.
			time.Sleep(later.RetryAfter)
			c.log.Info("connection closed", zap.Error(err))
			c.hangUp()
		}
		return false
	}
	if err != nil {
		c.reportViolation("Subscription", s.filter, err)
		return false
	}
	if err := c.reserve(s, count); err != nil {
		c.refuseAtLimit(err)
		return false
	}
	c.mu.Lock()
	c.subs[s.sid] = s
	c.mu.Unlock()
	c.noteSubject(roster.Subscribe, s.filter)
	if !c.isLink && !protocol.PrivateInbox(s.filter) {
		c.server.tails.add(&s.tails, s.filter, c.state)
		c.routesLagForStreams = true
	}
	// Add it before announcing it: a push consumer of another node sends as soon as it learns of the subscription.
	c.server.router.tree.Add(s.filter, s)
	if !c.isLink && c.route == nil {
		c.server.mesh.announce(s)
		c.routesLag = true
	}
	c.server.subscribed(s)
	// Another goroutine may have ended the subscription, and called drop before the additions above. Then drop has to
	// run again.
	c.mu.Lock()
	ended := c.subs[s.sid] != s // another goroutine has ended it meanwhile
	c.mu.Unlock()
	if ended {
		c.server.drop(s)
	}
	return true
}

// reserve counts a subscription in the quotas and in memory, until release. others is the number of subscriptions that
// the connection already has.
func (c *conn) reserve(s *subscription, others int) (err error) {
	if c.route != nil {
		return c.route.accounts.take(&c.server.Memory.State, s.owner, s.size())
	}
	if others >= maxSubscriptions {
		return errSubscriptions
	}
	s.uncount, err = c.meter.Open(auth.Subscriptions)
	if err == nil {
		if err = c.state.Take(s.size()); err != nil {
			s.uncount()
		}
	}
	return err
}

func (c *conn) release(s *subscription) {
	if c.route != nil {
		_ = c.route.accounts.take(&c.server.Memory.State, s.owner, -s.size())
		return
	}
	c.state.Add(-s.size())
	s.uncount()
}

// refuseAtLimit refuses a subscription because of a limit. It logs the first one, because nats.go drops the reason.
func (c *conn) refuseAtLimit(err error) {
	switch {
	case c.refusalLogged:
	case c.route != nil:
		c.log.Warn("subscribers of another node miss messages: give all nodes the same memory.limit", zap.Error(err))
	default:
		c.log.Info("a subscription is refused", zap.Error(err))
	}
	c.refusalLogged = true
	if c.route == nil {
		c.say(protocol.NoRoom(err.Error()))
	}
}

// awaitRoutes waits until the other nodes know the subscriptions of the client.
func (c *conn) awaitRoutes() {
	if c.routesLag {
		c.server.mesh.awaitRoutes()
	}
	c.routesLag = false
	c.routesLagForStreams = false
}

var errFilter = errors.New("the subject has an empty token, or > before its end")

// unsub serves UNSUB.
func (c *conn) unsub(sid string, limit int64) {
	c.mu.Lock()
	s := c.subs[sid]
	c.mu.Unlock()
	if s == nil {
		// The subscription may have ended at its message limit, and clients send UNSUB once more after that.
		return
	}
	s.max.Store(limit)
	c.routesLag = c.routesLag || !c.isLink
	if limit == 0 || s.got.Load() >= limit {
		c.unsubscribe(s)
	}
}

// unsubscribe ends a subscription.
func (c *conn) unsubscribe(s *subscription) {
	c.mu.Lock()
	known := c.subs[s.sid] == s
	if known {
		delete(c.subs, s.sid)
	}
	c.mu.Unlock()
	if known {
		c.server.drop(s)
		c.release(s)
		c.eachLink(func(l *link) { l.forget(s) })
	}
}

// drop removes a subscription from the mesh, the router and the tails.
func (s *Server) drop(sub *subscription) {
	// The other nodes learn first. This node passes on a group message whose member has left, and the next node must
	// not choose that member again.
	s.mesh.withdraw(sub)
	s.router.tree.Remove(sub.filter, sub)
	s.tails.remove(&sub.tails)
}
