package nats

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/outbox"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
)

// link passes one client's requests about streams on to the node that leads them, and the answers back. For that node, it is another connection of the
// same client: the client's rights hold there, and a client that reads slowly slows down its consumers, and nobody else.
type link struct {
	socket net.Conn

	writing sync.Mutex // held during a write; taken before mu

	mu      sync.Mutex // guards the fields below
	unsent  []byte
	mirrors map[*subscription]*mirror
	bySID   map[string]*mirror
	sids    uint64 // the last one
}

// mirror is a subscription of the client that the other node has too, because answers come on it.
type mirror struct {
	*subscription
	name   string // its sid on the link
	pulled string // the reply subject of the last request for records; empty: there was none
}

// links are the links of a connection.
type links struct {
	linking    sync.Mutex       // guards to, dialing and abort
	dialing    string           // the address to which the last link was begun
	abort      func()           // ends that attempt
	to         map[string]*link // by the address of the node
	leaderless time.Time        // when the client last waited for a leader in vain; only the reading goroutine uses it
}

const (
	// mostHops is over how many links a request may go. A node without a replica asks one that has, and that one knows the leader.
	mostHops = 2
	// leaderTime is how long a request waits for a leader. Clients give up after five seconds.
	leaderTime = 4 * time.Second
)

// elsewhere passes an operation on if another node leads its stream. It returns false if this node has to serve it. During an election it waits.
//
// Errors: *apiError if no leader can be reached; *memory.FullError.
func (c *conn) elsewhere(stream string, o *protocol.Operation) (passed bool, err error) {
	for began := time.Now(); ; time.Sleep(leaderTime / 200) {
		st := c.server.named(stream)
		if st == nil || jsapi.Served(st) != nil {
			return false, nil
		}
		address, here := c.server.node.Leader(st.ID)
		if here {
			return false, nil
		}
		if c.server.cutOff.Load() {
			return false, jsapi.ErrCutOff
		}
		if address != "" && c.options.Hops < mostHops {
			var l *link
			if l, err = c.link(address); err == nil {
				l.pass(c, o)
				return true, nil
			}
			if _, full := errors.AsType[*memory.FullError](err); full {
				return false, err
			}
		}
		if began.Sub(c.leaderless) < leaderTime || c.server.ctx.Err() != nil { // many operations may be behind this one: they do not all wait
			break
		}
		if time.Since(began) > leaderTime {
			c.leaderless = time.Now()
			c.log.Info("no node that leads a stream can be reached", zap.String("stream", stream), zap.Error(err))
			break
		}
	}
	return false, jsapi.Refuse(503, 10008, "no node that leads stream %s can be reached right now: try again", stream)
}

// link returns the connection to a node, and makes it if there is none. Only the reading goroutine calls it.
func (c *conn) link(address string) (*link, error) {
	c.linking.Lock()
	l := c.to[address]
	c.linking.Unlock()
	if l != nil {
		return l, nil
	}
	if err := c.state.Take(linkBytes); err != nil {
		return nil, err
	}
	ctx, cancel := c.server.bounded()
	defer cancel()
	c.linking.Lock()
	c.dialing, c.abort = address, cancel
	c.linking.Unlock()
	socket, err := c.server.node.Dial(ctx, address, c.identity)
	if err != nil {
		c.state.Add(-linkBytes)
		return nil, err
	}
	l = &link{socket: socket, mirrors: make(map[*subscription]*mirror), bySID: make(map[string]*mirror),
		unsent: fmt.Appendf(nil, "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":%t,\"tidewire_hops\":%d}\r\n", c.options.NoResponders, c.options.Hops+1)}
	c.linking.Lock()
	if c.to == nil {
		c.to = make(map[string]*link)
	}
	c.to[address] = l
	c.linking.Unlock()
	c.server.done.Go(func() {
		err := c.relay(l)
		c.log.Debug("a connection to the leader of a stream has ended", zap.String("address", address), zap.Error(err))
		_ = socket.Close()
		c.linking.Lock()
		delete(c.to, address)
		c.linking.Unlock()
		l.endPulls()
		c.state.Add(-linkBytes)
	})
	return l, nil
}

// eachLink calls f for each link. f may block.
func (c *conn) eachLink(f func(*link)) {
	var room [4]*link
	all := room[:0]
	c.linking.Lock()
	for _, l := range c.to {
		all = append(all, l)
	}
	c.linking.Unlock()
	for _, l := range all {
		f(l)
	}
}

// flushLinks sends what waits for other nodes.
func (c *conn) flushLinks() { c.eachLink((*link).flush) }

// pass adds an operation to what the next flush sends. Before that, it subscribes to what the client listens to for the answer.
func (l *link) pass(c *conn, o *protocol.Operation) {
	var listening []*subscription
	if len(o.Reply) > 0 {
		listening = c.server.router.find(&message{subject: o.Reply, only: c}, nil)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range listening {
		m := l.mirrors[s]
		if m == nil {
			l.sids++
			m = &mirror{subscription: s, name: strconv.FormatUint(l.sids, 36)}
			l.mirrors[s], l.bySID[m.name] = m, m
			l.unsent = fmt.Appendf(l.unsent, "SUB %s %s %s\r\n", s.filter, s.queue, m.name)
		}
		if bytes.HasPrefix(o.Subject, []byte(nextPrefix)) {
			m.pulled = string(o.Reply)
		}
	}
	l.unsent = fmt.Appendf(l.unsent, "HPUB %s %s %d %d\r\n", o.Subject, o.Reply, len(o.Head), len(o.Head)+len(o.Data))
	l.unsent = append(append(append(l.unsent, o.Head...), o.Data...), "\r\n"...)
}

// forget has the next flush end the mirror of a subscription, if there is one.
func (l *link) forget(s *subscription) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := l.mirrors[s]; m != nil {
		delete(l.mirrors, s)
		delete(l.bySID, m.name)
		l.unsent = fmt.Appendf(l.unsent, "UNSUB %s\r\n", m.name)
	}
}

// flush sends what waits. If that fails, the link ends.
func (l *link) flush() {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	b := l.unsent
	l.unsent = nil
	l.mu.Unlock()
	if len(b) == 0 {
		return
	}
	_ = l.socket.SetWriteDeadline(time.Now().Add(requestTime))
	if _, err := l.socket.Write(b); err != nil {
		_ = l.socket.Close()
	}
}

// finish ends the link after the other node has read everything: a client may send its last acks, and go at once.
func (l *link) finish() {
	_ = l.socket.SetReadDeadline(time.Now().Add(outbox.Lingering))
	if half, ok := l.socket.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		_ = l.socket.Close()
	}
}

// endPulls tells the client that its requests for records have ended with the link. Otherwise it would only notice when heartbeats are missing.
func (l *link) endPulls() {
	l.mu.Lock()
	var pulling []mirror
	for _, m := range l.mirrors {
		if m.pulled != "" {
			pulling = append(pulling, *m)
		}
	}
	l.mu.Unlock()
	for _, m := range pulling {
		m.deliver(&message{subject: []byte(m.pulled), head: protocol.Status(leaderChanged), only: m.conn})
	}
}

// relay gives the client what comes from the other node, until the link ends.
func (c *conn) relay(l *link) error {
	in := bufio.NewReaderSize(l.socket, 4*protocol.MaxLine)
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return err
		}
		switch word, rest := protocol.CutWord(bytes.TrimSuffix(line, []byte("\r\n"))); string(word) {
		case "PING":
			l.mu.Lock()
			l.unsent = append(l.unsent, "PONG\r\n"...)
			l.mu.Unlock()
			c.server.done.Go(l.flush) // the other node may wait until this goroutine reads on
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
			c.out.AwaitRoom()
			o, err := protocol.ReadMessage(in, bytes.Clone(rest), len(word) == len("HMSG"))
			if err != nil {
				return err
			}
			l.mu.Lock()
			to := l.bySID[string(o.SID)]
			l.mu.Unlock()
			if to != nil {
				to.deliver(&message{subject: o.Subject, reply: o.Reply, head: o.Head, data: o.Data, answer: true, charged: true, only: c})
			}
		}
	}
}
