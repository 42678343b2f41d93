package nats

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/proto/wire"
)

// A tail follows the log of one partition, and passes its new records to the clients that subscribe to their subjects.
// The records come from the log, so subscribers see only committed ones, and also those of native clients.
//
// Every replica follows its log, but passes on only the records that it has received itself, as the leader. So exactly
// one node passes on a record, to the subscribers of all nodes, also while the leadership moves. If that node dies
// before, they miss the record.

// tailSet has the tails of one node. Its methods are safe for concurrent use.
type tailSet struct {
	server   *Server
	mu       sync.Mutex                 // guards the fields below
	subs     map[*tailFollower]struct{} // those that may match the subjects of streams
	open     map[partitionKey]*tail
	replicas map[partitionKey]knownReplica // those of this node; empty without subs
	ended    bool
}

// newTailSet returns a set without subscriptions.
func newTailSet(s *Server) *tailSet {
	return &tailSet{
		server:   s,
		subs:     make(map[*tailFollower]struct{}),
		open:     make(map[partitionKey]*tail),
		replicas: make(map[partitionKey]knownReplica),
	}
}

// tailFollower is the part of a subscription that follows tails. The zero value follows none.
type tailFollower struct {
	filter string
	state  *memory.Account
	starts atomic.Pointer[[]tailStart] // replaced as a whole
}

const followBytes = 64 // for each partition whose new records a subscription gets

// wants reports whether the subscription is older than a record of a tail. The tail may lag behind the log, and a new
// subscriber must not get the records that were stored before it subscribed.
func (s *tailFollower) wants(from *tail, offset uint64) bool {
	if all := s.starts.Load(); all != nil {
		for _, start := range *all {
			if start.tail == from {
				return offset >= start.offset
			}
		}
	}
	return true
}

// partitionKey names a partition of a stream.
type partitionKey struct {
	stream uint64
	number uint32
}

// knownReplica is a local replica, and the revision that its stream had at the last refresh.
type knownReplica struct {
	log      partitionLog
	revision uint64
}

// tail follows one partition, from its end on.
type tail struct {
	log     partitionLog
	reader  streamrules.Reader
	wake    chan struct{}
	stop    chan struct{}
	members map[*tailFollower]struct{}
}

// tailStart says from which offset on a subscription gets the records of a tail.
type tailStart struct {
	*tail
	offset uint64
}

// add prepares for a subscription, which the router does not know yet.
func (set *tailSet) add(s *tailFollower, filter string, state *memory.Account) {
	s.filter = filter
	s.state = state
	set.mu.Lock()
	defer set.mu.Unlock()
	set.refreshLocked()
	set.subs[s] = struct{}{}
	for key, r := range set.replicas {
		const predatesReplica = false
		set.followLocked(key, r.log, s, predatesReplica)
	}
}

// remove forgets a subscription.
func (set *tailSet) remove(s *tailFollower) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if _, known := set.subs[s]; !known {
		return
	}
	s.state.Add(-followBytes * int64(s.follows()))
	delete(set.subs, s)
	if len(set.subs) == 0 {
		clear(set.replicas)
	}
	for key, running := range set.open {
		delete(running.members, s)
		if len(running.members) == 0 {
			close(running.stop)
			delete(set.open, key)
		}
	}
}

// changed looks for streams that have appeared or changed.
func (set *tailSet) changed() {
	set.mu.Lock()
	defer set.mu.Unlock()
	if len(set.subs) > 0 {
		set.refreshLocked()
	}
}

// refreshLocked brings t.replicas up to date, and has the subscriptions follow the partitions that are new or
// have other subjects.
func (set *tailSet) refreshLocked() {
	for key, r := range set.replicas {
		if !r.log.Gone() {
			continue
		}
		delete(set.replicas, key)
		if running := set.open[key]; running != nil {
			close(running.stop)
			delete(set.open, key)
		}
	}
	for _, st := range set.server.Catalog.State().Living() {
		for i := range st.Partitions {
			key := partitionKey{stream: st.ID, number: uint32(i)}
			r, known := set.replicas[key]
			if !known {
				var err error
				r.log, err = set.server.logOf(key.stream, key.number)
				if err != nil { // this node has no replica, or not yet
					continue
				}
			}
			if revision := r.log.Stream().Revision; !known || revision != r.revision {
				set.replicas[key] = knownReplica{log: r.log, revision: revision}
				for s := range set.subs {
					set.followLocked(key, r.log, s, !known)
				}
			}
		}
	}
}

// followLocked has a subscription get the new records of a partition, if they can match. predatesReplica says that
// the subscription was made before this node had the replica.
func (set *tailSet) followLocked(key partitionKey, log partitionLog, s *tailFollower, predatesReplica bool) {
	if set.ended ||
		!slices.ContainsFunc(log.Stream().Subjects, func(f string) bool { return wire.Overlap(f, s.filter) }) {
		return
	}
	start, from, _ := log.Bounds()
	if predatesReplica && log.Leads() {
		// The leader may have stored records between its start and this call. The subscription is older than all of
		// them, so it begins at the log start.
		from = start
	}
	running := set.open[key]
	first := running == nil
	if first {
		running = &tail{
			log:     log,
			reader:  log.Reader(from),
			wake:    make(chan struct{}, 1),
			stop:    make(chan struct{}),
			members: make(map[*tailFollower]struct{}),
		}
		set.open[key] = running
	}
	if _, member := running.members[s]; member {
		return // the stream has changed, and the subscription keeps its start offset
	}
	running.members[s] = struct{}{}
	all := []tailStart{{tail: running, offset: from}}
	if old := s.starts.Load(); old != nil {
		all = append(all, *old...)
	}
	all = slices.DeleteFunc(all, func(ts tailStart) bool { return ts.log.Gone() })
	s.state.Add(followBytes * int64(len(all)-s.follows()))
	s.starts.Store(&all)
	if first {
		set.server.goroutines.Go(func() { running.run(set.server) })
	}
}

// follows returns from how many partitions the subscription gets new records.
func (s *tailFollower) follows() int {
	if all := s.starts.Load(); all != nil {
		return len(*all)
	}
	return 0
}

// close stops all tails.
func (set *tailSet) close() {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.ended = true
	for key, running := range set.open {
		close(running.stop)
		delete(set.open, key)
	}
}

// run passes on records until stop is closed.
func (t *tail) run(s *Server) {
	defer t.reader.Close()
	turn := large.Turn{Pool: s.largeOut, Wake: func() {
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}}
	defer turn.Close()
	defer t.log.part.CommitWatchers.Add(turn.Wake)()
	for {
		_, end, _ := t.log.Bounds()
		mustPause := false
		next := uint64(0)
		hold, err := turn.Read(func(hold *large.Hold) (err error) {
			t.reader.Allow(hold.Entry())
			next, err = t.reader.Next(func(r *streamrules.Record) {
				mustPause = s.router.deliverNewRecord(t, r, hold) || mustPause
			})
			return err
		})
		if hold != nil {
			t.reader.Leave() // the reader still holds the large entry
			hold.Resize(hold.Entry())
			hold.Release()
		}
		if mustPause {
			time.Sleep(senderPause)
		}
		var retry <-chan time.Time
		switch {
		case err != nil && t.log.Gone():
			return
		case errors.Is(err, large.ErrWaits):
			// The next record is large. turn.Wake signals when there is memory for it.
		case errors.Is(err, streamrules.ErrLost):
			// The node has logged the loss, and the protocol has no way to tell plain subscribers of it.
			continue
		case err != nil:
			s.log.Warn("new records of a stream cannot be read for subscribers; the node tries again",
				zap.String("stream", t.log.Stream().Name), zap.Error(err))
			retry = time.After(time.Second)
		case next < end:
			// More records are there already, so the tail does not wait. It still checks whether it has to stop.
			select {
			case <-t.stop:
				return
			default:
			}
			continue
		}
		turn.ReleaseUnused()
		// An erasure waits for every reader of a segment, so the tail releases its segment before it waits.
		t.reader.Leave()
		select {
		case <-t.wake:
		case <-retry:
		case <-t.stop:
			return
		}
	}
}
