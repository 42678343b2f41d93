package broker

import (
	"github.com/tidewire/tidewire/cluster"
)

// A stream can get more partitions while clients use it:
//
//   - The nodes start them like those of a new stream. Subscriptions read them from their first record.
//   - Members of consumers learn of them, and begin with the first record (consume/inherit.go).
//   - Clients that publish to the stream are told (grown).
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
	if st = n.catalog.State().Streams[st.ID]; st != nil && st.Deleted == 0 {
		n.hooks.listener.grown(st, looked)
	}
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
