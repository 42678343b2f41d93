package nats

import (
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
	"github.com/tidewire/tidewire/proto/wire"
)

// tails pass on the new records of streams to the clients that subscribe to their subjects. A record comes from the log, so nobody sees one that may
// still be lost, and those of native clients come too.
//
// Every replica follows its log, but passes on only the records that it has received itself, as the leader. So exactly one node passes on a record,
// to the subscribers of all nodes, also while the leadership moves. If that node dies before, they miss the record.
type tails struct {
	server *Server
	mu     sync.Mutex                 // guards the fields below
	subs   map[*subscription]struct{} // those that may match the subjects of streams
	open   map[partition]*tail
	known  map[partition]replica // those of this node; empty without subs
	ended  bool
}

// partition names a partition of a stream.
type partition struct {
	stream uint64
	number uint32
}

// replica is a partition of this node, and the revision of its stream at the last look.
type replica struct {
	log      Log
	revision uint64
}

// tail follows one partition, from its end on.
type tail struct {
	log     Log
	reader  Reader
	wake    chan struct{}
	stop    chan struct{}
	members map[*subscription]struct{}
}

// begin says from which offset on a subscription gets the records of a tail.
type begin struct {
	*tail
	offset uint64
}

// add prepares for a subscription, which the router does not know yet.
func (t *tails) add(s *subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lookLocked()
	t.subs[s] = struct{}{}
	for key, r := range t.known {
		t.followLocked(key, r.log, s, false)
	}
}

// remove forgets a subscription.
func (t *tails) remove(s *subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.subs[s]; !known {
		return
	}
	s.conn.state.Add(-followBytes * int64(s.follows()))
	if delete(t.subs, s); len(t.subs) == 0 {
		clear(t.known)
	}
	for key, one := range t.open {
		if delete(one.members, s); len(one.members) == 0 {
			close(one.stop)
			delete(t.open, key)
		}
	}
}

// changed looks for streams that have appeared or changed.
func (t *tails) changed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.subs) > 0 {
		t.lookLocked()
	}
}

// lookLocked brings known up to date, and has the subscriptions follow the partitions that are new or have other subjects.
func (t *tails) lookLocked() {
	for key, r := range t.known {
		if !r.log.Gone() {
			continue
		}
		delete(t.known, key)
		if one := t.open[key]; one != nil {
			close(one.stop)
			delete(t.open, key)
		}
	}
	for _, st := range t.server.node.Catalog().Living() {
		for i := range st.Partitions {
			key := partition{st.ID, uint32(i)}
			r, known := t.known[key]
			if !known {
				var err error
				if r.log, err = t.server.node.Log(key.stream, key.number); err != nil { // this node has no replica, or not yet
					continue
				}
			}
			if revision := r.log.Stream().Revision; !known || revision != r.revision {
				t.known[key] = replica{r.log, revision}
				for s := range t.subs {
					t.followLocked(key, r.log, s, !known)
				}
			}
		}
	}
}

// followLocked has a subscription get the new records of a partition, if they can match. older says that the subscription is older than the replica.
func (t *tails) followLocked(key partition, log Log, s *subscription, older bool) {
	if t.ended || !slices.ContainsFunc(log.Stream().Subjects, func(f string) bool { return wire.Overlap(f, s.filter) }) {
		return
	}
	start, from, _ := log.Bounds()
	if older && log.Leads() { // it may have taken records already
		from = start
	}
	one := t.open[key]
	first := one == nil
	if first {
		one = &tail{log: log, reader: log.Reader(from), wake: make(chan struct{}, 1), stop: make(chan struct{}), members: make(map[*subscription]struct{})}
		t.open[key] = one
	}
	if _, member := one.members[s]; member {
		return
	}
	one.members[s] = struct{}{}
	all := []begin{{one, from}}
	if old := s.begins.Load(); old != nil {
		all = append(all, *old...)
	}
	all = slices.DeleteFunc(all, func(b begin) bool { return b.log.Gone() })
	s.conn.state.Add(followBytes * int64(len(all)-s.follows()))
	s.begins.Store(&all)
	if first {
		t.server.done.Go(func() { one.run(t.server) })
	}
}

// follows returns from how many partitions the subscription gets new records.
func (s *subscription) follows() int {
	if all := s.begins.Load(); all != nil {
		return len(*all)
	}
	return 0
}

func (t *tails) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	for key, one := range t.open {
		close(one.stop)
		delete(t.open, key)
	}
}

// run passes on records until stop is closed.
func (t *tail) run(s *Server) {
	defer t.reader.Close()
	defer t.log.Follow(func() { signal(t.wake) })()
	for {
		_, end, _ := t.log.Bounds()
		ahead := false
		next, err := t.reader.Next(func(r *Record) {
			m := message{subject: r.Subject, from: t, offset: r.Offset}
			if r.Own && s.router.listens(&m) && !protocol.Passed(r.Record) {
				m.head, m.data = protocol.RecordHead(r.Record), r.Value
				s.router.deliver(&m)
				ahead = ahead || m.ahead
			}
		})
		if ahead {
			time.Sleep(pause)
		}
		retry := (<-chan time.Time)(nil)
		switch {
		case err != nil && t.log.Gone():
			return
		case errors.Is(err, ErrLost): // the node has logged it, and plain subscribers cannot be told
			continue
		case err != nil:
			s.log.Warn("new records of a stream cannot be read for subscribers; the node tries again", zap.String("stream", t.log.Stream().Name), zap.Error(err))
			retry = time.After(time.Second)
		case next < end:
			select {
			case <-t.stop:
				return
			default:
			}
			continue
		}
		t.reader.Leave() // an erasure waits for every reader of the file
		select {
		case <-t.wake:
		case <-retry:
		case <-t.stop:
			return
		}
	}
}
