package mux

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// A link has two connections. The data connection carries the entries and records of partitions. The control connection
// carries everything else, so heartbeats, votes and the catalog never wait in a socket that is full of records. The link
// is up as soon as it has the control connection, and it ends when either one ends. An older build gets only one.

// runData adds the data connection to a control connection, and returns when either one has ended.
func (l *link) runData(ctx context.Context, control *session) error {
	role, _ := rpc.EncodeRequest(0, &rpc.RoleRequest{}, nil) // fails only for other requests
	if _, err := control.exchange(ctx, role, rpc.SendNow); errors.Is(err, rpc.ErrRefused) {
		control.setData(control)
		<-ctx.Done()
		return nil
	} else if err != nil {
		return err
	}
	control.measure()
	conn, err := l.dial(ctx, dataLostAfter)
	if err != nil {
		return fmt.Errorf("opening the data connection: %w", err)
	}
	s := newSession(ctx, conn, l.to, control.peer)
	defer s.end()
	s.isData.Store(true)
	role, _ = rpc.EncodeRequest(0, &rpc.RoleRequest{Data: true}, nil)
	_ = s.send(role, NoAnswer, rpc.SendNow) // run notices a failure
	control.setData(s)
	return s.run()
}

func (s *session) setData(data *session) {
	s.data.Store(data)
	close(s.hasData)
}

// forEntries returns the connection of this link that carries the entries of a group; nil if it is not open yet.
func (s *session) forEntries(group uint64) *session {
	if rpc.IsCatalog(group) {
		return s
	}
	return s.data.Load()
}

// awaitData returns the data connection of this link, or nil if the link ends first.
func (s *session) awaitData(ctx context.Context) (*session, error) {
	select {
	case <-s.hasData:
		return s.data.Load(), nil
	case <-s.ended:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
