package client

import (
	"context"

	"github.com/tidewire/tidewire/proto/wire"
)

// streamWatch is a conversation in which a node reports the streams that a filter matches, and later each new or changed
// one. With it, members of consumers join new partitions at once.
type streamWatch struct {
	c      *Client
	filter string
	cn     *conn
	corr   uint32
}

// watchStreams begins to watch for the members with this filter, unless the client does that already.
// If it fails, followStreams asks from time to time.
func (c *Client) watchStreams(ctx context.Context, filter string) {
	cn, err := c.main(ctx)
	if err != nil {
		return
	}
	w := &streamWatch{c: c, filter: filter, cn: cn}
	c.mu.Lock()
	needed := false
	for m := range c.members {
		needed = needed || m.hasFilter(filter)
	}
	if !needed || c.watches[filter] != nil {
		c.mu.Unlock()
		return
	}
	if c.watches == nil {
		c.watches = make(map[string]*streamWatch)
	}
	c.watches[filter] = w
	cn.mu.Lock()
	w.corr, err = cn.openLocked(w)
	cn.mu.Unlock()
	if err != nil {
		delete(c.watches, filter)
	}
	c.mu.Unlock()
	if err == nil {
		cn.out.add((&wire.Metadata{Select: wire.SelectFilter, Name: filter, Watch: true}).AppendTo(nil, w.corr))
		cn.out.writeSoon()
	}
}

// frame implements handler.
func (w *streamWatch) frame(cn *conn, f wire.Frame, _ *buffer) error {
	switch f.Op {
	case wire.OpTopology:
		t := wire.Topology{Version: f.Version}
		if err := t.Decode(f.Body); err != nil {
			return err
		}
		w.c.topology.learn(&t)
		w.c.joinNew(w.filter, &t)
		return nil
	case wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		w.forget()
		cn.end(w.corr)
		if e.Bits&wire.ErrorEndsConnection != 0 {
			return fromWire(&e)
		}
		if e.Code == wire.CodeNotLeader { // the node is cut off
			w.c.spawn(func() {
				w.c.leave(w.c.ctx, cn)
				w.c.watchStreams(w.c.ctx, w.filter)
			})
		}
		return nil
	}
	return protocolError("%s to a watch of streams", f.Op)
}

// lost implements handler. It starts the watch again on the next main connection.
func (w *streamWatch) lost(*conn, error) {
	w.forget()
	w.c.spawn(func() { w.c.watchStreams(w.c.ctx, w.filter) })
}

func (w *streamWatch) forget() {
	w.c.mu.Lock()
	defer w.c.mu.Unlock()
	if w.c.watches[w.filter] == w {
		delete(w.c.watches, w.filter)
	}
}

// endWatches ends the watches for filters that no member has.
func (c *Client) endWatches(needed map[string][]*member) {
	c.mu.Lock()
	var over []*streamWatch
	for filter, w := range c.watches {
		if len(needed[filter]) == 0 {
			delete(c.watches, filter)
			over = append(over, w)
		}
	}
	c.mu.Unlock()
	for _, w := range over {
		w.cn.sendClose(wire.OpUnsub, w.corr)
	}
}

// joinNew makes the members with this filter join the partitions in top that are new to them.
func (c *Client) joinNew(filter string, top *wire.Topology) {
	c.mu.Lock()
	var members []*member
	for m := range c.members {
		if m.hasFilter(filter) {
			members = append(members, m)
		}
	}
	c.mu.Unlock()
	for _, m := range members {
		m.mu.Lock()
		begun := m.begun
		if !begun {
			m.earlyTopologies = append(m.earlyTopologies, top)
		}
		m.mu.Unlock()
		if begun {
			m.joinNew(top, wire.Start{From: wire.FromFirst}) // nothing of a new partition may be missed
		}
	}
}
