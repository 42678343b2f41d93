package mux

import (
	"time"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// A beat is sent as a request of Ask that gets no answer.
const beatKind = 0

// SendBeat sends a few bytes to Config.Beat of another node, if there is a connection. It does not block.
func (m *Mux) SendBeat(to rpc.ServerID, beat []byte) {
	if s := m.connected(to); s != nil {
		_ = s.send(rpc.Message{Kind: rpc.KindAsk, Head: append([]byte{beatKind}, beat...)}, NoAnswer, rpc.SendWithoutBlocking)
	}
}

// Silence returns for how long a node has given no sign of life on any connection, and its mean round trip.
func (m *Mux) Silence(of rpc.ServerID) (silence, roundTrip time.Duration) {
	s := m.connected(of)
	if s == nil {
		return 0, 0
	}
	if s.peer.clock.since(s.peer.heard.Load()) > PingAfter {
		s.noteCongestion()
		if data := s.data.Load(); data != nil {
			data.small.noteCongestion()
			data.bulk.noteCongestion()
		}
	}
	return s.peer.clock.since(max(s.peer.heard.Load(), s.peer.slow.Load())), time.Duration(s.trips.mean.Load())
}
