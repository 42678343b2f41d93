package mux

import (
	"context"
	"slices"
	"sync"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// lane sends the appends of one group to one node, in order (rpc.Lane). It ends with its link.
//
// Order is guaranteed only within one connection. So a lane switches between the two data connections only when its
// last append is answered. A bulk frame waits for that answer. A small append does not wait, but follows the bulk
// frames on their connection.
type lane struct {
	group   uint64
	control *session
	conns   dataConns
	last    call // the last append that was sent
}

// lane returns a lane for the appends of a group to a server, or nil if the connections for it are not open.
func (m *Mux) lane(group uint64, to rpc.ServerID) rpc.Lane {
	if control := m.connected(to); control != nil {
		if conns := control.forEntries(group); conns.small != nil {
			return &lane{group: group, control: control, conns: conns}
		}
	}
	return nil
}

// connFor returns the connection for the next append. If after is not nil, the append must wait until that is closed.
func (l *lane) connFor(m rpc.Message) (conn *session, after <-chan struct{}) {
	conn = l.conns.forMessage(m)
	if l.last.session == nil || l.last.session == conn {
		return conn, nil
	}
	after = l.last.end()
	if after != nil && conn == l.conns.small {
		// Unanswered bulk frames are ahead. On its own connection, the small append could overtake them.
		return l.conns.bulk, nil
	}
	return conn, after
}

// TrySend does not send bulk frames, because they may have to wait, and their checksum takes long.
func (l *lane) TrySend(req *hraft.AppendEntriesRequest) rpc.AwaitAnswer {
	msg, err := rpc.EncodeRequest(l.group, req, nil)
	if err != nil || msg.Size > BulkBytes {
		return nil
	}
	conn, _ := l.connFor(msg)
	c, err := conn.begin(msg, rpc.SendWithoutBlocking)
	if err != nil {
		return nil
	}
	l.last = c
	return c.awaitAppend
}

// Send waits until the frame is being written. So the groups that catch up take turns, and each queues one frame.
func (l *lane) Send(ctx context.Context, req *hraft.AppendEntriesRequest) (rpc.AwaitAnswer, error) {
	msg, err := rpc.EncodeRequest(l.group, req, nil)
	if err != nil {
		return nil, err
	}
	conn, after := l.connFor(msg)
	if after != nil {
		select {
		case <-after:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	msg.Taken = make(chan struct{})
	c, err := conn.start(ctx, msg, rpc.SendWithoutBlocking)
	if err != nil {
		return nil, err
	}
	l.last = c
	select {
	case <-msg.Taken:
	case <-conn.ended:
	case <-ctx.Done():
		c.abandon()
		return nil, ctx.Err()
	}
	return c.awaitAppend, nil
}

func (l *lane) RoundTrip() time.Duration { return l.control.trips.shortest() }

func (l *lane) Crowded() bool {
	return max(l.conns.small.smallBytes.Load(), l.conns.bulk.smallBytes.Load()) > unansweredBytes
}

func (c call) awaitAppend(ctx context.Context, resp *hraft.AppendEntriesResponse) error {
	answer, err := c.wait(ctx)
	if err != nil {
		return err
	}
	return rpc.DecodeResponse(rpc.KindAppend, answer, resp)
}

// appendQueues makes a server handle the appends of each group one after the other, in the order of their arrival.
type appendQueues struct {
	mu      sync.Mutex
	waiting map[uint64][]job // by group; present while a goroutine serves that group
}

// add queues j if a goroutine is serving its group, and reports whether it did. Otherwise it marks the group as served,
// and the caller must start serving j.
func (q *appendQueues) add(j job) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	jobs, served := q.waiting[j.frame.group]
	if served {
		jobs = append(jobs, j)
	}
	q.waiting[j.frame.group] = jobs
	return served
}

// take returns the appends of a group that wait. If there are none, the caller stops serving the group.
func (q *appendQueues) take(group uint64) []job {
	q.mu.Lock()
	defer q.mu.Unlock()
	jobs := q.waiting[group]
	q.waiting[group] = nil
	if jobs == nil {
		delete(q.waiting, group)
	}
	return jobs
}

// entriesOf returns the request of j if it is an append with entries, or else nil.
func entriesOf(j job) *hraft.AppendEntriesRequest {
	if r, ok := j.request.(*hraft.AppendEntriesRequest); ok && len(r.Entries) > 0 {
		return r
	}
	return nil
}

// serveAppends serves an append with entries, and then those of its group that have arrived meanwhile.
func (s *server) serveAppends(ctx context.Context, first job) {
	s.appends.Add(1)
	defer s.appends.Add(-1)
	group := first.frame.group
	for jobs := []job{first}; len(jobs) > 0; {
		req, n := joinAppends(jobs)
		answer, err := s.serveGroup(ctx, group, req, nil)
		// The joined appends all get the one answer.
		for _, j := range jobs[:n] {
			s.answer(ctx, j.frame, answer, err, rpc.SendNow)
			<-s.slots
		}
		jobs = slices.Delete(jobs, 0, n)
		if len(jobs) == 0 {
			jobs = s.queues.take(group)
		}
	}
}

// joinAppends merges the first n jobs, as many as continue each other and fit, into one append. So they share one sync.
func joinAppends(jobs []job) (req *hraft.AppendEntriesRequest, n int) {
	req = entriesOf(jobs[0])
	bytes := rpc.PayloadBytes(req.Entries)
	for n = 1; n < len(jobs); n++ {
		next := entriesOf(jobs[n])
		index, term := rpc.LastOf(req)
		bytes += rpc.PayloadBytes(next.Entries)
		continues := next.Term == req.Term && next.PrevLogEntry == index && next.PrevLogTerm == term
		fits := bytes <= rpc.MaxAppendBytes && len(req.Entries)+len(next.Entries) <= rpc.MaxAppendEntries
		if !continues || !fits {
			break
		}
		req.Entries = append(req.Entries, next.Entries...)
		req.LeaderCommitIndex = next.LeaderCommitIndex
	}
	return req, n
}
