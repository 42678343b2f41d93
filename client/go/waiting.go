package client

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// declareWaiting creates the consumer for a waiting member: one whose filters match no stream yet. The consumer then gets
// all records of a later stream, even if the member has stopped by then. Once the consumer has an ID, the call only keeps
// it from expiring.
func (m *member) declareWaiting(ctx context.Context) error {
	cn, err := m.c.main(ctx)
	if err != nil {
		return err
	}
	m.mu.Lock()
	p := &memberPart{m: m, stream: new(stream), join: m.firstJoin} // a placeholder, to build a CONSUME without a stream
	p.kind = m.newPart(p)
	if m.id != 0 {
		p.join = wire.JoinAdded
	}
	q := p.prepareConsumeLocked(0)
	m.mu.Unlock()
	frames, err := cn.call(ctx, q.AppendTo)
	if errors.Is(err, ErrNotLeader) {
		m.c.leave(ctx, cn)
	}
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if notice := new(wire.Error); frames[0].Op == wire.OpError && notice.Decode(frames[0].Body) == nil {
		m.noteChangeLocked(notice.Message)
		frames = frames[1:]
	}
	if err := expect(frames, wire.OpStored); err != nil {
		return err
	}
	var stored wire.Stored
	if err := stored.Decode(frames[0].Body); err != nil {
		return publicError(err)
	}
	m.adoptLocked(&stored)
	return nil
}

// declareAgainLocked makes a waiting member forget the consumer's ID, and declare the consumer again in its first
// partition. No leader knew of the member while it waited, so another consumer with its name may have got the stream.
func (m *member) declareAgainLocked() {
	if m.joined {
		return
	}
	m.definition = m.request.Config
	m.id = 0
	m.revision = 0
	for _, p := range m.parts {
		p.join = m.firstJoin
	}
}

// renewWaiting keeps the consumers of all waiting members from expiring.
func (c *Client) renewWaiting() {
	c.mu.Lock()
	members := slices.Collect(maps.Keys(c.members))
	c.mu.Unlock()
	members = slices.DeleteFunc(members, func(m *member) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		declaredInPartitions := m.id == 0 && m.joined // a second declaration could undo a change
		waits := m.begun && m.err == nil && len(m.parts) == 0
		return !waits || declaredInPartitions
	})
	ctx, cancel := context.WithTimeout(c.ctx, streamPollInterval)
	defer cancel()
	_ = inParallel(ctx, len(members), func(ctx context.Context, i int) error { // the next round tries again
		if err := members[i].declareWaiting(ctx); errors.Is(err, ErrFenced) {
			members[i].end(err)
		} else if err != nil {
			c.cfg.logger.Debug("a member without a stream could not renew its consumer",
				"consumer", members[i].request.Consumer, "error", err)
		}
		return nil
	})
}
