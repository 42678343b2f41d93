package client

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// declareWaiting declares the consumer of a member whose filters match no stream. So the consumer gets all records of a
// later stream, even if the member has stopped by then. Once the member has an ID, the call only keeps it from expiring.
func (m *member) declareWaiting(ctx context.Context) error {
	cn, err := m.c.main(ctx)
	if err != nil {
		return err
	}
	m.mu.Lock()
	p := &memberPart{m: m, stream: new(stream), join: m.firstJoin}
	p.kind = m.newPart(p)
	if m.id != 0 {
		p.join = wire.JoinAdded
	}
	q := p.consumeLocked(0)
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

// declareAgainLocked has a member declare its consumer in its first partition. While it waited, no leader knew of it, so
// another consumer with its name may have got the stream.
func (m *member) declareAgainLocked() {
	if m.joined {
		return
	}
	m.stored = m.ask.Config
	m.id = 0
	m.revision = 0
	for _, p := range m.parts {
		p.join = m.firstJoin
	}
}

// renewWaiting calls declareWaiting for the members without a partition.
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
	ctx, cancel := context.WithTimeout(c.ctx, lookInterval)
	defer cancel()
	_ = inParallel(ctx, len(members), func(ctx context.Context, i int) error { // the next round tries again
		if err := members[i].declareWaiting(ctx); errors.Is(err, ErrFenced) {
			members[i].end(err)
		} else if err != nil {
			c.cfg.logger.Debug("a member without a stream could not renew its consumer", "consumer", members[i].ask.Consumer, "error", err)
		}
		return nil
	})
}
