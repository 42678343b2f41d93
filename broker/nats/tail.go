package nats

import (
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// tails pass on the new records of streams to the clients that subscribe to their subjects. A record comes from the log, so nobody sees one that may
// still be lost, and those of native clients come too.
type tails struct {
	server *Server
	mu     sync.Mutex                 // guards the fields below
	subs   map[*subscription]struct{} // those that may match the subjects of streams
	open   map[partition]*tail
	known  map[uint64]uint64 // the revisions of all streams, by their ids
	ended  bool
}

// partition names a partition of a stream.
type partition struct {
	stream uint64
	number uint32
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
	t.subs[s] = struct{}{}
	for _, st := range t.server.node.Catalog().Living() {
		t.followLocked(st, s)
	}
}

// remove forgets a subscription.
func (t *tails) remove(s *subscription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.subs[s]; !known {
		return
	}
	delete(t.subs, s)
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
	now := make(map[uint64]uint64)
	for _, st := range t.server.node.Catalog().Living() {
		now[st.ID] = st.Revision
		if revision, known := t.known[st.ID]; known && revision == st.Revision {
			continue
		}
		for s := range t.subs {
			t.followLocked(st, s)
		}
	}
	t.known = now
	for key, one := range t.open {
		if one.log.Gone() {
			close(one.stop)
			delete(t.open, key)
		}
	}
}

// followLocked has a subscription get the new records of a stream, if they can match.
func (t *tails) followLocked(st *cluster.Stream, s *subscription) {
	if t.ended || !slices.ContainsFunc(st.Subjects, func(f string) bool { return wire.Overlap(f, s.filter) }) {
		return
	}
	for i := range st.Partitions {
		key := partition{st.ID, uint32(i)}
		one := t.open[key]
		if one == nil {
			log, err := t.server.node.Log(key.stream, key.number)
			if err != nil {
				t.server.log.Debug("a subscription gets no records of a stream, as this node has no replica", zap.String("stream", st.Name), zap.Error(err))
				continue
			}
			start, end, _ := log.Bounds()
			if _, known := t.known[st.ID]; !known { // it was created since
				end = start
			}
			one = &tail{log: log, reader: log.Reader(end), wake: make(chan struct{}, 1), stop: make(chan struct{}), members: make(map[*subscription]struct{})}
			t.open[key] = one
			t.server.done.Go(func() { one.run(t.server) })
		}
		if _, member := one.members[s]; !member {
			one.members[s] = struct{}{}
			_, end, _ := one.log.Bounds()
			var all []begin
			if old := s.begins.Load(); old != nil {
				all = slices.Clone(*old)
			}
			all = append(all, begin{one, end})
			s.begins.Store(&all)
		}
	}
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
	defer t.log.Follow(func() {
		select {
		case t.wake <- struct{}{}:
		default:
		}
	})()
	for {
		_, end, _ := t.log.Bounds()
		next, err := t.reader.Next(func(r *Record) {
			m := message{subject: r.Subject, from: t, offset: r.Offset}
			if s.router.listens(&m) {
				m.head, m.data = recordHead(r.Record), r.Value
				s.router.deliver(&m, nil)
			}
		})
		retry := (<-chan time.Time)(nil)
		switch {
		case err != nil && t.log.Gone():
			return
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
		select {
		case <-t.wake:
		case <-retry:
		case <-t.stop:
			return
		}
	}
}
