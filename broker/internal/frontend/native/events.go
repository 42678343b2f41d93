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

// Listener returns the listener through which the replicas report their changes to this front end.
func (srv *Server) Listener() replica.Listener { return loopListener{srv} }

// Wakers and the following methods implement replica.Listener, which says when each is called.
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
	e.server.EachLoopWait(func(l *Loop) { l.eachSession(func(s *session) { s.addFilters(parts, st) }) })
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

func (e loopListener) Stranded() { e.server.eachSession((*session).endStaleWaits) }

func (e loopListener) Changed(st *catalog.Stream) {
	if e.server.streamWatches.Load() > 0 {
		e.server.eachSession(func(s *session) { s.announceStream(st) })
	}
}

// Grown tells the clients that publish to the stream. A client that misses this learns of the partitions when it opens
// a producer, because OPEN refuses an older map.
func (e loopListener) Grown(st *catalog.Stream, partitionStates map[uint64]replica.State) {
	var frames [env.Sides][newestTopology + 1][]byte // by side and version
	for side := range env.Sides {
		for version := range frames[side] {
			topology := e.server.topologyWith(side, uint8(version), 0, e.server.Catalog.State(),
				[]*catalog.Stream{st}, partitionStates)
			frames[side][version] = topology.AppendFrames(nil, 0)
		}
	}
	e.server.eachSession(func(s *session) {
		// Otherwise the client may continue with the partitions that it knows.
		if s.state == stateReady && s.publishesTo(st.ID) && s.mayRead() {
			s.write(frames[s.side][s.topologyVersion()])
			s.updateOutbound()
		}
	})
}

func (e loopListener) Incomplete(st *catalog.Stream) {
	e.server.eachSession(func(s *session) { s.announceIncomplete(st) })
}

// recreateTime is how long the node waits before it tells clients that a stream is deleted. During this time, a Go
// client holds new records, in case the stream is created again. After it, the records fail at once.
const recreateTime = 10 * time.Second

// Deleted tells the clients that publish to the stream, so that they close their producers. If the stream is purged, it
// also tells all gateways, which live long and would otherwise remember every stream.
func (e loopListener) Deleted(st *catalog.Stream, purged bool) {
	srv := e.server
	if purged {
		srv.eachSession(func(s *session) { s.forgetPurged(st.ID) })
	}
	time.AfterFunc(recreateTime, func() {
		state := srv.Catalog.State()
		current := state.Streams[st.ID]
		exists := current != nil && current.Deleted == 0
		if srv.Ctx.Err() != nil || exists {
			return
		}
		srv.eachSession(func(s *session) {
			if s.state != stateReady || !s.knowsReplicas() {
				return
			}
			if (purged && s.gateway) || s.publishesTo(st.ID) {
				s.sendTopology(0, state, []*catalog.Stream{st})
			}
		})
	})
}

// eachSession has the loops call f for all sessions, and does not wait for that.
func (srv *Server) eachSession(f func(*session)) { srv.eachLoop(func(l *Loop) { l.eachSession(f) }) }

// eachSession calls f for the sessions of the loop. A panic in it ends one session.
func (l *Loop) eachSession(f func(*session)) {
	for s := range l.sessions {
		s.runRecovering(f)
	}
}

// Committed posts publications that are done to their loops. Raft calls it once for each commit, on the
// goroutine of the state machine.
func (srv *Server) Committed(done []*engine.Batch) {
	for i := 0; i < len(done); {
		// Consecutive publications of one loop are posted under one lock. Each Owner is read before it is posted,
		// because it belongs to the loop afterwards.
		l := done[i].Owner.(*publication).producer.session.loop
		isFirstRun := i == 0
		l.mu.Lock()
		for ; i < len(done); i++ {
			pub := done[i].Owner.(*publication)
			if pub.producer.session.loop != l {
				break
			}
			l.mail.done = append(l.mail.done, pub)
		}
		if isFirstRun && i == len(done) { // all belong to one loop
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
