package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
)

// close leaves the consumer after everything is stored, and waits until the nodes know that it has left. The close
// timeout limits both.
func (m *member) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), m.c.cfg.closeTimeout)
	defer cancel()
	m.notePanic()
	return m.leave(ctx, ErrSubscriptionClosed)
}

// closeMembers makes all consumers and queues of the client leave.
func (c *Client) closeMembers(ctx context.Context) error {
	c.mu.Lock()
	members := slices.Collect(maps.Keys(c.members))
	c.mu.Unlock()
	var all sync.WaitGroup
	errs := make([]error, len(members))
	for i, m := range members {
		m.notePanic()
		all.Go(func() {
			errs[i] = m.leave(ctx, ErrClosed)
			if errs[i] != nil {
				c.cfg.logger.Warn("leaving a consumer", "error", errs[i])
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// leave ends the member with why. Each call returns the result of the first.
func (m *member) leave(ctx context.Context, why error) error {
	m.leaving.Do(func() {
		m.leaveErr = m.confirmAll(ctx)
		m.mu.Lock()
		leaders := make(map[*conn]bool)
		for _, p := range m.parts {
			if p.session != nil {
				leaders[p.session.cn] = true
			}
		}
		m.endLocked(why)
		m.mu.Unlock()
		// Wait until each node has the UNSUBSCRIBE. If the application exited before that, the member would count as lost,
		// and its prefetched records of a queue as failed. A node reads frames in order, so a PONG proves that it has the
		// earlier frames. If no PONG comes, the member really is lost.
		for cn := range leaders {
			_, _ = cn.call(ctx, func(dst []byte, corr uint32) []byte {
				return wire.Ping{}.AppendTo(dst, wire.OpPing, corr)
			})
		}
		m.forget()
	})
	return m.leaveErr
}

// confirmAll sends the last commits or acks. It returns nil only if the leaders have confirmed that they are stored.
// If a confirmation is missing, it asks for the committed offset, because perhaps only the confirmation was lost, or
// another member has processed the records since.
func (m *member) confirmAll(ctx context.Context) error {
	m.mu.Lock()
	m.closing = true
	m.flushLocked()
	m.mu.Unlock()
	busy := m.awaitParts(ctx, func(p *memberPart) bool {
		willResend := m.err == nil && p.kind.willResend()
		return p.unsettledLocked() || willResend
	})
	if busy != nil {
		return busy.unconfirmedError()
	}
	m.mu.Lock()
	unconfirmed := slices.DeleteFunc(slices.Collect(maps.Values(m.parts)), func(p *memberPart) bool {
		return p.unconfirmed <= p.leaderCommitted
	})
	m.mu.Unlock()
	return inParallel(context.WithoutCancel(ctx), len(unconfirmed), func(_ context.Context, i int) error {
		var b wire.Backlog
		p := unconfirmed[i]
		err := p.askLag(ctx, &b)
		m.mu.Lock()
		defer m.mu.Unlock()
		// A partition of a deleted stream has nothing left to redeliver.
		notStored := b.Committed < p.unconfirmed && !p.gone
		if err != nil || notStored {
			return p.unconfirmedError()
		}
		return nil
	})
}

func (p *memberPart) unconfirmedError() error {
	e := &Error{
		Code:  wire.CodeUnknownOutcome,
		About: p.about(),
		Message: fmt.Sprintf(
			"consumer %s: the last commits or acks may not be stored in %s; some records may be redelivered",
			p.m.request.Consumer, p),
	}
	if why := p.m.c.tokenRefusal.Load(); why != nil {
		e.Err = *why
	}
	return e
}

// unsettledLocked reports whether the leader owes an answer to a commit or an ack.
func (p *memberPart) unsettledLocked() bool {
	return p.session != nil && p.session.sent > p.session.answered
}

// awaitParts waits until no partition is busy. If ctx ends first, it returns one that is.
func (m *member) awaitParts(ctx context.Context, busyLocked func(*memberPart) bool) *memberPart {
	for {
		var busy *memberPart
		m.mu.Lock()
		for _, p := range m.parts {
			if busyLocked(p) {
				busy = p
				break
			}
		}
		changed := m.changed
		m.mu.Unlock()
		if busy == nil {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return busy
		}
	}
}
