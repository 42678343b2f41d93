package broker

import (
	"github.com/tidewire/tidewire/cluster"
)

// A stream can get more partitions while clients use it:
//
//   - The nodes start them like those of a new stream. Subscriptions read them from their first record (loop.follow, loop.announceIncomplete).
//   - Members of consumers learn of them (Node.announceStream) and begin with the first record (attendance.inherit).
//   - Clients that publish to the stream are told (grown). A client that misses this learns of the partitions when it opens a producer, because
//     OPEN refuses an older map.
//
// What a client has sent before stays in its partition. So a producer that sends a batch again sends it where the first copy may be.

// roomToGrow is roomFor for the partitions that an update adds to a stream.
func (n *Node) roomToGrow(name string, update *cluster.StreamUpdate) (known func(), err error) {
	st := n.catalog.State().Stream(name)
	if st == nil || update.Partitions == nil || int64(*update.Partitions) <= int64(len(st.Partitions)) {
		return func() {}, nil
	}
	return n.roomFor(cluster.StreamSpec{Name: name, Partitions: *update.Partitions - uint32(len(st.Partitions))})
}

// grown tells the clients that publish to a stream that it has more partitions than before. First it waits until these take publishes, so that no
// client has to.
func (n *Node) grown(st *cluster.Stream, before int) {
	if !n.serves(st) {
		n.startHere(st)
	}
	looked := n.awaitLeaders(n.ctx, st, before)
	state := n.catalog.State()
	if st = state.Streams[st.ID]; st == nil || st.Deleted != 0 {
		return
	}
	var frames [2][]byte // by version
	for version := range frames {
		frames[version] = n.appendTopology(nil, uint8(version), 0, state, []*cluster.Stream{st}, looked)
	}
	n.eachLoop(func(l *loop) {
		for s := range l.sessions {
			if s.state == stateReady && s.publishesTo(st.ID) {
				s.contained(func(s *session) {
					if s.mayRead() { // otherwise the client may go on with the partitions that it knows
						s.write(frames[s.topologyVersion()])
						s.account()
					}
				})
			}
		}
	})
}

// publishesTo reports whether the client has a producer in the stream.
func (s *session) publishesTo(stream uint64) bool {
	for _, conv := range s.conversations {
		if p, ok := conv.(*producer); ok && p.part.stream().ID == stream {
			return true
		}
	}
	return false
}
