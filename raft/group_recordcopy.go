package raft

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

const (
	// fetchAttempts is how often a replica may refuse a request for records before the follower gives up.
	fetchAttempts = 5
	fetchPause    = 200 * time.Millisecond
)

// recordCopy fetches the records [at, end) from another replica, one request at a time. It sizes each answer to take
// several round trips, so that a link with high latency is busy most of the time. On a link with low bandwidth the
// answers stay small, so little is lost if the connection breaks.
type recordCopy struct {
	group   *Group
	server  ServerID
	at, end storage.Offset
	bytes   int // for the next answer
}

func (g *Group) copyRecords(server ServerID, from, to storage.Offset) *recordCopy {
	return &recordCopy{group: g, server: server, at: from, end: to, bytes: firstAppendBytes}
}

var errCopyPaused = errors.New("the copy has paused for so long that it may miss tombstones")

// each calls add with the entries of each answer. It repeats a failed request as long as retry returns true.
func (c *recordCopy) each(ctx context.Context, add func(entries []byte) error, retry func(error) bool) error {
	leased := time.Now() // each answered request renews the server's lease on its tombstones
	for c.at < c.end {
		asked := time.Now()
		a, err := c.ask(ctx)
		switch {
		case time.Since(leased) > maxCopyPause:
			// The server's lease may have expired since the last answer, and the server may then have dropped
			// tombstones.
			return errCopyPaused
		case err != nil && retry(err) && backoff.Sleep(ctx, fetchPause):
			continue
		case err != nil:
			return err
		case a.Next <= c.at:
			// An answer without progress would repeat for ever.
			return rpc.Malformed("message", "records up to offset %d after a request from %d", a.Next, c.at)
		}
		if err := add(a.Entries); err != nil {
			return err
		}
		c.at = a.Next
		leased = asked
	}
	return nil
}

// ask requests the next records, and adapts the size of the following request.
func (c *recordCopy) ask(ctx context.Context) (a rpc.RecordsResponse, err error) {
	req := &rpc.SizedRecordsRequest{From: c.at, To: c.end, Bytes: c.bytes}
	began := time.Now()
	err = c.group.call(ctx, c.server, req, &a, nil)
	c.resize(time.Since(began), err)
	return a, err
}

// resize chooses the size of the next answer.
func (c *recordCopy) resize(took time.Duration, err error) {
	var roundTrip time.Duration
	if lane := c.group.cfg.Peers.Lane(c.group.cfg.ID, c.server); lane != nil {
		roundTrip = lane.RoundTrip()
	}
	linkIdles := took < 6*roundTrip // the link is idle for one round trip of each request
	quickAndSmall := took < time.Second/4 && c.bytes < recordsBytes
	tooSlow := took > max(time.Second, 16*roundTrip)
	switch {
	case err != nil || tooSlow:
		c.bytes = max(c.bytes/2, firstAppendBytes)
	case linkIdles || quickAndSmall:
		c.bytes = min(2*c.bytes, rpc.MaxRecordsBytes)
	}
}
