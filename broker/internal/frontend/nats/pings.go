package nats

import (
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// This file matches the pongs on a route with their pings.
//
// A ping also carries the version of its sender's ACLs and tokens, as a decimal number in SID.

// SentPings has the pings that a node has sent on one route. It is safe for concurrent use.
type SentPings struct {
	mu      sync.Mutex      // guards pongs and the order of the pings; held while send runs
	pongs   []chan struct{} // one for each ping without an answer, oldest first
	version atomic.Uint64   // the highest in a ping
}

// Send adds a version to a ping and passes it to send. The channel is closed when the pong arrives.
func (s *SentPings) Send(ping *protocol.Operation, version uint64, send func(*protocol.Operation)) <-chan struct{} {
	pong := make(chan struct{})
	ping.SID = strconv.AppendUint(nil, version, 10)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pongs = append(s.pongs, pong)
	send(ping)
	s.version.Store(max(s.version.Load(), version))
	return pong
}

// Told reports whether a ping with at least this version has been sent.
func (s *SentPings) Told(version uint64) bool { return s.version.Load() >= version }

// Pong notes the answer to the oldest ping.
func (s *SentPings) Pong() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pongs) > 0 {
		close(s.pongs[0])
		s.pongs = s.pongs[1:]
	}
}

// PingVersion returns the version in a ping, or 0 if it has none.
func PingVersion(ping *protocol.Operation) uint64 {
	version, _ := strconv.ParseUint(string(ping.SID), 10, 63)
	return version
}
