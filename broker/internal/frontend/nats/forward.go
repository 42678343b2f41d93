package nats

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// links has the links of a client's connection: one to each other node that leads a stream which the client uses.
type links struct {
	linksMu        sync.Mutex // guards the next three fields
	dialing        string     // the address to which the last link was begun
	abortDial      func()     // ends that attempt
	linksByAddress map[string]*link
	gaveUpOnLeader time.Time // when the client last waited for a leader in vain; only the reading goroutine uses it
}

const (
	// maxHops is over how many links a request may go. A node without a replica asks one that has a replica, and that node
	// knows the leader.
	maxHops = 2
	// leaderTimeout is how long a request waits for a leader. Clients give up after five seconds.
	leaderTimeout = 4 * time.Second
)

// forwardToLeader passes an operation on if another node leads its stream. It returns false if this node has to serve the
// operation. During an election it waits.
//
// Errors: *jsapi.Error if no leader can be reached; *memory.FullError.
func (c *conn) forwardToLeader(stream string, o *protocol.Operation) (forwarded bool, err error) {
	for began := time.Now(); ; time.Sleep(leaderTimeout / 200) {
		st := c.server.named(stream)
		if st == nil || jsapi.CheckServed(st) != nil {
			return false, nil
		}
		address, here := c.server.replicas.LeaderOf(st.ID)
		if here {
			return false, nil
		}
		if c.server.cutOff.Load() {
			return false, jsapi.ErrCutOff
		}
		// Without an address, no leader is known yet. The limit on hops keeps nodes that disagree about the leader from
		// passing a request around for ever.
		if address != "" && c.options.Hops < maxHops {
			var l *link
			l, err = c.link(address)
			if err == nil {
				c.queueOnLink(l, o)
				return true, nil
			}
			if _, full := errors.AsType[*memory.FullError](err); full {
				return false, err // waiting for another leader would not help
			}
		}
		// After one operation has waited in vain, those that follow it fail at once instead of each waiting again.
		if began.Sub(c.gaveUpOnLeader) < leaderTimeout || c.server.ctx.Err() != nil {
			break
		}
		if time.Since(began) > leaderTimeout {
			c.gaveUpOnLeader = time.Now()
			c.log.Info("no node that leads a stream can be reached", zap.String("stream", stream), zap.Error(err))
			break
		}
	}
	return false, jsapi.Refuse(503, 10008, "no node that leads stream %s can be reached right now: try again", stream)
}

// link returns the connection to a node, and makes it if there is none. Only the reading goroutine calls it.
func (c *conn) link(address string) (*link, error) {
	c.linksMu.Lock()
	l := c.linksByAddress[address]
	c.linksMu.Unlock()
	if l != nil {
		return l, nil
	}
	if err := c.state.Take(linkBytes); err != nil {
		return nil, err
	}
	ctx, cancel := c.server.requestContext()
	defer cancel()
	c.linksMu.Lock()
	c.dialing = address
	c.abortDial = cancel
	c.linksMu.Unlock()
	socket, err := c.server.dialLink(ctx, address, c.identity)
	if err != nil {
		c.state.Add(-linkBytes)
		return nil, err
	}
	l = newLink(socket, c.options.NoResponders, c.options.Hops+1, requestTimeout)
	c.linksMu.Lock()
	if c.linksByAddress == nil {
		c.linksByAddress = make(map[string]*link)
	}
	c.linksByAddress[address] = l
	c.linksMu.Unlock()
	c.server.goroutines.Go(func() {
		err := c.relay(l)
		c.log.Debug("a connection to the leader of a stream has ended", zap.String("address", address), zap.Error(err))
		_ = socket.Close()
		c.linksMu.Lock()
		delete(c.linksByAddress, address)
		c.linksMu.Unlock()
		// The pull requests on the link are lost. The status makes the client ask again at once, instead of when it
		// misses heartbeats.
		for s, reply := range l.pulls() {
			s.deliver(&message{subject: []byte(reply), head: protocol.Status(leaderChanged), only: c})
		}
		c.state.Add(-linkBytes)
	})
	return l, nil
}

// eachLink calls f for each link. f may block.
func (c *conn) eachLink(f func(*link)) {
	var room [4]*link
	all := room[:0]
	c.linksMu.Lock()
	for _, l := range c.linksByAddress {
		all = append(all, l)
	}
	c.linksMu.Unlock()
	for _, l := range all {
		f(l)
	}
}

// flushLinks sends what waits for other nodes.
func (c *conn) flushLinks() { c.eachLink((*link).flush) }

// queueOnLink adds an operation to what the next flush sends. It first mirrors on the link the client's subscriptions to
// the reply subject, so that the answer comes back.
func (c *conn) queueOnLink(l *link, o *protocol.Operation) {
	if len(o.Reply) > 0 {
		pulled := ""
		if bytes.HasPrefix(o.Subject, []byte(nextPrefix)) {
			pulled = string(o.Reply)
		}
		for _, s := range c.server.router.find(&message{subject: o.Reply, only: c}, nil) {
			l.mirror(s, s.filter, s.queue, pulled)
		}
	}
	l.publish(o)
}

// relay gives the client what comes from the other node, until the link ends.
func (c *conn) relay(l *link) error {
	in := bufio.NewReaderSize(l.socket, 4*protocol.MaxLine)
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return err
		}
		word, rest := protocol.CutWord(bytes.TrimSuffix(line, []byte("\r\n")))
		switch string(word) {
		case "PING":
			l.pong()
			// The flush runs on another goroutine. The other node may not read until this goroutine has read its
			// output, and then a write here would deadlock.
			c.server.goroutines.Go(l.flush)
		case "-ERR":
			if protocol.KeepsConnection(string(line)) {
				c.say(string(line))
			}
		case "REFUND":
			var messages, size int
			var delivered bool
			if _, err := fmt.Sscan(string(rest), &messages, &size, &delivered); err == nil {
				c.refund(messages, size, delivered)
			}
		case "MSG", "HMSG":
			// Waiting here stops reading the link, which slows the other node down to this client's rate.
			c.out.AwaitRoom()
			var hold *large.Hold
			o, err := protocol.ReadMessage(in, bytes.Clone(rest), len(word) == len("HMSG"), func(size int) (err error) {
				if size > memory.LargeBytes {
					hold, err = c.server.largeOut.AwaitForPeer(c.server.ctx, size)
				}
				return err
			})
			if err != nil {
				hold.Release()
				return err
			}
			if to, found := l.find(o.SID); found {
				to.deliver(&message{
					subject: o.Subject,
					reply:   o.Reply,
					head:    o.Head,
					data:    o.Data,
					hold:    hold,
					answer:  true,
					charged: true,
					only:    c,
				})
			}
			hold.Release()
		}
	}
}
