package raft

import (
	"context"
	"errors"
	"fmt"

	hraft "github.com/hashicorp/raft"
)

// A link has two connections. The data connection carries the entries and records of partitions. The control connection
// carries everything else, so heartbeats, votes and the catalog never wait in a socket that is full of records. The link
// is up as soon as it has the control connection, and it ends when either one ends. An older build gets only one.

// roleRequest tells the other node what a connection is for.
type roleRequest struct{ data bool }

// carriesData reports whether a request or its answer may be large.
func carriesData(group uint64, request any) bool {
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		return len(r.Entries) > 0 && !isCatalog(group)
	case *surveyRequest:
		return r.from < r.to || r.snapshot
	case *outlineRequest, *hraft.InstallSnapshotRequest, *InstallRecordsRequest, *RecordsRequest, *sizedRecordsRequest, *EntriesRequest:
		return true
	}
	return false
}

func isCatalog(id uint64) bool {
	group, _ := SplitGroup(id)
	return group == 0
}

// runData adds the data connection to a control connection, and returns when either one has ended.
func (l *link) runData(ctx context.Context, control *session) error {
	role, _ := encodeRequest(0, &roleRequest{}, nil) // fails only for other requests
	if _, err := control.exchange(ctx, role, sendNow); errors.Is(err, ErrRefused) {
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
	role, _ = encodeRequest(0, &roleRequest{data: true}, nil)
	_ = s.send(role, noAnswer, sendNow) // run notices a failure
	control.setData(s)
	return s.run()
}

func (s *session) setData(data *session) {
	s.data.Store(data)
	close(s.hasData)
}

// forEntries returns the connection of this link that carries the entries of a group; nil if it is not open yet.
func (s *session) forEntries(group uint64) *session {
	if isCatalog(group) {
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
