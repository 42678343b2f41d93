package mux

import (
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// A link has a control connection and two data connections. The data connections carry the entries and records of
// partitions: one carries the small appends, and the other everything large. So heartbeats, votes, the catalog and
// small appends never wait in a socket that is full of records. The link is up as soon as it has the control
// connection, and it ends when any of the three ends.

// dataConns are the data connections of a link.
type dataConns struct{ small, bulk *session }

// runData adds the data connections to a control connection, and returns when one of them has ended. On each
// connection, a RoleRequest first tells the other node which kind it is.
func (l *link) runData(ctx context.Context, control *session) error {
	role, _ := rpc.EncodeRequest(0, &rpc.RoleRequest{}, nil) // fails only for other requests
	if _, err := control.exchange(ctx, role, rpc.SendNow); err != nil {
		return err
	}
	control.measure()
	both, ctx := errgroup.WithContext(ctx)
	var first atomic.Pointer[session]
	// The data connections are used only when both are open, because records on one could starve the other's handshake.
	opened := func(s *session) {
		if !first.CompareAndSwap(nil, s) { // s is the second one
			control.setData(dataConns{small: first.Load(), bulk: s})
		}
	}
	for range 2 {
		both.Go(func() error { return l.runOneData(ctx, control, opened) })
	}
	return both.Wait()
}

// runOneData opens a data connection, passes it to opened, and returns why it has ended.
func (l *link) runOneData(ctx context.Context, control *session, opened func(*session)) error {
	conn, err := l.dial(ctx, dataLostAfter)
	if err != nil {
		return fmt.Errorf("opening a data connection: %w", err)
	}
	s := newSession(ctx, conn, l.to, control.peer)
	defer s.end()
	s.isData.Store(true)
	role, _ := rpc.EncodeRequest(0, &rpc.RoleRequest{Data: true}, nil)
	_ = s.send(role, NoAnswer, rpc.SendNow) // run notices a failure
	opened(s)
	return s.run()
}

func (s *session) setData(data dataConns) {
	s.data.Store(&data)
	close(s.hasData)
}

// forEntries returns the connections of this link that carry the entries of a group. Both are nil if they are not open
// yet.
func (s *session) forEntries(group uint64) dataConns {
	if rpc.IsCatalog(group) {
		return dataConns{small: s, bulk: s}
	}
	if data := s.data.Load(); data != nil {
		return *data
	}
	return dataConns{}
}

// forMessage returns the connection for a request that keeps no order.
func (d dataConns) forMessage(m rpc.Message) *session {
	if m.Kind == rpc.KindAppend && m.Size <= BulkBytes {
		return d.small
	}
	return d.bulk
}

// awaitData returns the data connection of this link for a request, or nil if the link ends first.
func (s *session) awaitData(ctx context.Context, m rpc.Message) (*session, error) {
	select {
	case <-s.hasData:
		return s.data.Load().forMessage(m), nil
	case <-s.ended:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
