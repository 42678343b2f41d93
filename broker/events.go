package broker

import "github.com/tidewire/tidewire/cluster"

// loopListener passes the changes of partitions on to the event loops (replica.Listener).
type loopListener struct{ n *Node }

// listener returns what the replicas tell of their changes.
func (n *Node) listener() listener { return loopListener{n} }

func (e loopListener) wakers() []waker {
	all := make([]waker, len(e.n.loops))
	for i, l := range e.n.loops {
		all[i] = &watch{loop: l}
	}
	return all
}

func (e loopListener) started(parts []*partition) { e.n.eachLoop(func(l *loop) { l.follow(parts) }) }

func (e loopListener) narrow(parts []*partition, st *cluster.Stream) {
	e.n.eachLoopWait(func(l *loop) { l.eachSession(func(s *session) { s.narrow(parts, st) }) })
}

func (e loopListener) updated(parts []*partition) {
	e.n.eachLoopWait(func(l *loop) { l.follow(parts) })
}

func (e loopListener) arrived(p *partition) {
	e.n.eachSession(func(s *session) { s.subscribeAgain(p) })
}

func (e loopListener) stopped(parts []*partition) {
	gone := make(map[*partition]bool, len(parts))
	for _, p := range parts {
		gone[p] = true
	}
	e.n.eachSession(func(s *session) { s.forget(gone) })
}

func (e loopListener) stranded() { e.n.eachSession((*session).endWaits) }

func (e loopListener) changed(st *cluster.Stream) {
	if e.n.streamWatches.Load() > 0 {
		e.n.eachSession(func(s *session) { s.announceStream(st) })
	}
}

// grown tells the clients that publish to the stream. A client that misses this learns of the partitions when it opens a producer, because
// OPEN refuses an older map.
func (e loopListener) grown(st *cluster.Stream, looked map[uint64]replicaState) {
	var frames [2][]byte // by version
	for version := range frames {
		frames[version] = e.n.appendTopology(nil, uint8(version), 0, e.n.catalog.State(), []*cluster.Stream{st}, looked)
	}
	e.n.eachSession(func(s *session) {
		if s.state == stateReady && s.publishesTo(st.ID) && s.mayRead() { // otherwise the client may go on with the partitions that it knows
			s.write(frames[s.topologyVersion()])
			s.account()
		}
	})
}

func (e loopListener) incomplete(st *cluster.Stream) {
	e.n.eachSession(func(s *session) { s.announceIncomplete(st) })
}

func (e loopListener) purged(stream uint64) { e.n.eachSession(func(s *session) { s.purged(stream) }) }

// eachSession has the loops call f for all sessions, and does not wait for that.
func (n *Node) eachSession(f func(*session)) { n.eachLoop(func(l *loop) { l.eachSession(f) }) }

// eachSession calls f for the sessions of the loop. A panic in it ends one session.
func (l *loop) eachSession(f func(*session)) {
	for s := range l.sessions {
		s.contained(f)
	}
}
