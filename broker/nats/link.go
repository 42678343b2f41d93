package nats

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
)

// link passes requests about streams on to the node that leads them, and the answers back. For that node, it is another connection of the same client.
// Only the goroutine that reads from the client uses it, except for end.
type link struct {
	net.Conn
	subscribed map[string]*subscription // by their sids: those on which answers come
}

// elsewhere passes an operation on if another node leads its stream. It returns false if this node has to serve it.
func (c *conn) elsewhere(stream string, o *operation) bool {
	st := c.server.node.Catalog().Stream(stream)
	if st == nil || served(st) != nil || c.inside {
		return false
	}
	address := c.server.node.Leader(st.ID)
	if address == "" {
		return false
	}
	l, err := c.link(address)
	if err == nil {
		err = l.pass(c, o)
	}
	if err != nil {
		c.log.Info("the node that leads a stream cannot be asked", zap.String("stream", stream), zap.String("address", address), zap.Error(err))
		c.unlink(address)
		if len(o.reply) > 0 {
			q := &call{conn: c, function: &function{answer: "error"}, reply: string(o.reply)}
			q.respond(nil, refuse(503, 10008, "the node that leads stream %s cannot be reached at present: try again", stream))
		}
	}
	return true
}

// streamOf returns the stream that the subject of a request names, after so many tokens.
func streamOf(subject []byte, tokens int) string {
	f := bytes.SplitN(subject, []byte("."), tokens+2)
	if len(f) <= tokens {
		return ""
	}
	return string(f[tokens])
}

// link returns the connection to a node, and makes it if there is none.
func (c *conn) link(address string) (*link, error) {
	c.linking.Lock()
	defer c.linking.Unlock()
	if l := c.links[address]; l != nil {
		return l, nil
	}
	ctx, cancel := c.server.bounded()
	defer cancel()
	socket, err := c.server.node.Dial(ctx, address, c.identity)
	if err != nil {
		return nil, err
	}
	l := &link{socket, make(map[string]*subscription)}
	if _, err := io.WriteString(l, "CONNECT {\"verbose\":false,\"no_responders\":true}\r\n"); err != nil {
		_ = l.Close()
		return nil, err
	}
	if c.links == nil {
		c.links = make(map[string]*link)
	}
	c.links[address] = l
	c.server.done.Go(func() {
		if err := c.relay(l); err != nil {
			c.log.Debug("a connection to the leader of a stream has ended", zap.String("address", address), zap.Error(err))
		}
		c.unlink(address)
	})
	return l, nil
}

// unlink closes the connection to a node, or to all if address is empty.
func (c *conn) unlink(address string) {
	c.linking.Lock()
	defer c.linking.Unlock()
	for to, l := range c.links {
		if address == "" || to == address {
			_ = l.Close()
			delete(c.links, to)
		}
	}
}

// pass sends an operation. Before that, it subscribes to what the client listens to for the answer.
func (l *link) pass(c *conn, o *operation) error {
	var b []byte
	c.mu.Lock()
	for sid, s := range l.subscribed {
		if c.subs[sid] != s {
			b = fmt.Appendf(b, "UNSUB %s\r\n", sid)
			delete(l.subscribed, sid)
		}
	}
	for sid, s := range c.subs {
		if l.subscribed[sid] == nil && (private(s.filter) || len(o.reply) > 0 && wire.Match(s.filter, o.reply)) {
			b = fmt.Appendf(b, "SUB %s %s\r\n", s.filter, sid)
			l.subscribed[sid] = s
		}
	}
	c.mu.Unlock()
	if len(o.head) > 0 {
		b = fmt.Appendf(b, "HPUB %s %s %d %d\r\n", o.subject, o.reply, len(o.head), len(o.head)+len(o.data))
	} else {
		b = fmt.Appendf(b, "PUB %s %s %d\r\n", o.subject, o.reply, len(o.data))
	}
	b = append(append(append(b, o.head...), o.data...), "\r\n"...)
	_, err := l.Write(b)
	return err
}

// relay gives the client what comes from the other node.
func (c *conn) relay(l *link) error {
	in := bufio.NewReaderSize(l, smallBuffer)
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return err
		}
		switch word, _, _ := strings.Cut(string(line), " "); strings.TrimSpace(word) {
		case "PING":
			if _, err := io.WriteString(l, "PONG\r\n"); err != nil {
				return err
			}
		case "MSG", "HMSG":
			f := bytes.Fields(line)
			size, ok := number(f[len(f)-1])
			if !ok || size > 2*maxPayload {
				return errParser
			}
			whole := append(line, make([]byte, size+2)...)
			if _, err := io.ReadFull(in, whole[len(line):]); err != nil {
				return err
			}
			if !c.pour(whole) {
				return net.ErrClosed
			}
		}
	}
}

// closer guards the links of a connection.
type closer struct {
	linking sync.Mutex
	links   map[string]*link // by the address of the node
}
