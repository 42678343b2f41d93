package native

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
)

// loopListener passes the changes of partitions on to the event loops (replica.Listener).
type loopListener struct{ server *Server }

// Listener returns what the replicas tell of their changes.
func (srv *Server) Listener() replica.Listener { return loopListener{srv} }

func (e loopListener) Wakers() []replica.Waker {
	all := make([]replica.Waker, len(e.server.loops))
	for i, l := range e.server.loops {
		all[i] = &watch{loop: l}
	}
	return all
}

func (e loopListener) Started(parts []*replica.Partition) {
	e.server.eachLoop(func(l *Loop) { l.follow(parts) })
}

func (e loopListener) Narrow(parts []*replica.Partition, st *catalog.Stream) {
	e.server.EachLoopWait(func(l *Loop) { l.eachSession(func(s *session) { s.narrow(parts, st) }) })
}

func (e loopListener) Updated(parts []*replica.Partition) {
	e.server.EachLoopWait(func(l *Loop) { l.follow(parts) })
}

func (e loopListener) NotStarted(st *catalog.Stream) {
	e.server.eachSession(func(s *session) { s.endSubscriptionsTo(st) })
}

func (e loopListener) Arrived(p *replica.Partition) {
	e.server.eachSession(func(s *session) { s.subscribeAgain(p) })
}

func (e loopListener) Stopped(parts []*replica.Partition) {
	gone := make(map[*replica.Partition]bool, len(parts))
	for _, p := range parts {
		gone[p] = true
	}
	e.server.eachSession(func(s *session) { s.forget(gone) })
}

func (e loopListener) Stranded() { e.server.eachSession((*session).endWaits) }

func (e loopListener) Changed(st *catalog.Stream) {
	if e.server.streamWatches.Load() > 0 {
		e.server.eachSession(func(s *session) { s.announceStream(st) })
	}
}

// Grown tells the clients that publish to the stream. A client that misses this learns of the partitions when it opens a producer, because
// OPEN refuses an older map.
func (e loopListener) Grown(st *catalog.Stream, looked map[uint64]replica.State) {
	var frames [env.Sides][newestTopology + 1][]byte // by side and version
	for side := range env.Sides {
		for version := range frames[side] {
			frames[side][version] = e.server.topologyWith(side, uint8(version), 0, e.server.Catalog.State(), []*catalog.Stream{st}, looked).AppendFrames(nil, 0)
		}
	}
	e.server.eachSession(func(s *session) {
		if s.state == stateReady && s.publishesTo(st.ID) && s.mayRead() { // otherwise the client may go on with the partitions that it knows
			s.write(frames[s.side][s.topologyVersion()])
			s.account()
		}
	})
}

func (e loopListener) Incomplete(st *catalog.Stream) {
	e.server.eachSession(func(s *session) { s.announceIncomplete(st) })
}

// recreateTime is how long clients are not told of a deletion. Until then, a Go client holds new records for a stream
// that takes the place of the deleted one. After it, they fail at once.
const recreateTime = 10 * time.Second

// Deleted tells the clients that publish to the stream, so that they close their producers. The gateways learn of
// each purge: they live long, and would remember each stream.
func (e loopListener) Deleted(st *catalog.Stream, purged bool) {
	srv := e.server
	if purged {
		srv.eachSession(func(s *session) { s.purged(st.ID) })
	}
	time.AfterFunc(recreateTime, func() {
		state := srv.Catalog.State()
		if now := state.Streams[st.ID]; srv.Ctx.Err() != nil || now != nil && now.Deleted == 0 {
			return
		}
		srv.eachSession(func(s *session) {
			if s.state == stateReady && s.knowsReplicas() && (purged && s.gateway || s.publishesTo(st.ID)) {
				s.topology(0, state, []*catalog.Stream{st})
			}
		})
	})
}

// eachSession has the loops call f for all sessions, and does not wait for that.
func (srv *Server) eachSession(f func(*session)) { srv.eachLoop(func(l *Loop) { l.eachSession(f) }) }

// eachSession calls f for the sessions of the loop. A panic in it ends one session.
func (l *Loop) eachSession(f func(*session)) {
	for s := range l.sessions {
		s.contained(f)
	}
}

// Committed posts publications that are done to their loops. Raft calls it once for each commit, on the goroutine of the state machine.
func (srv *Server) Committed(done []*engine.Batch) {
	for i := 0; i < len(done); {
		// One lock for each run of publications of the same loop. Owners are read before they are posted, as they belong to the loop after
		// that.
		l := done[i].Owner.(*publication).producer.session.loop
		all := i == 0
		l.mu.Lock()
		for ; i < len(done); i++ {
			pub := done[i].Owner.(*publication)
			if pub.producer.session.loop != l {
				break
			}
			l.mail.done = append(l.mail.done, pub)
		}
		if all && i == len(done) {
			l.wakeLocked()
			return
		}
		l.mu.Unlock()
	}
	for _, l := range srv.loops { // each loop is woken once, for all that it has
		l.mu.Lock()
		if len(l.mail.done) > 0 {
			l.wakeLocked()
		} else {
			l.mu.Unlock()
		}
	}
}
