package mux

import (
	"time"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// A beat is a small periodic message from one node to another, outside of any group. It is sent as a request of Ask
// with the kind beatKind, and gets no answer.
const beatKind = 0

// SendBeat sends a few bytes to Config.Beat of another node, if there is a connection. It does not block.
func (m *Mux) SendBeat(to rpc.ServerID, beat []byte) {
	if s := m.connected(to); s != nil {
		msg := rpc.Message{Kind: rpc.KindAsk, Head: append([]byte{beatKind}, beat...)}
		_ = s.send(msg, NoAnswer, rpc.SendWithoutBlocking)
	}
}

// Silence returns for how long a node has given no sign of life on any connection, and its mean round trip.
func (m *Mux) Silence(of rpc.ServerID) (silence, roundTrip time.Duration) {
	s := m.connected(of)
	if s == nil {
		return 0, 0
	}
	if s.peer.clock.since(s.peer.lastArrival.Load()) > PingAfter {
		s.noteCongestion()
		if data := s.data.Load(); data != nil {
			data.small.noteCongestion()
			data.bulk.noteCongestion()
		}
	}
	lastSignOfLife := max(s.peer.lastArrival.Load(), s.peer.lastSlowProgress.Load())
	return s.peer.clock.since(lastSignOfLife), time.Duration(s.trips.mean.Load())
}
