package nats

import (
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// sentPings matches the pongs on one route with their pings. It is safe for concurrent use.
//
// A ping also carries the version of its sender's ACLs and tokens, as a decimal number in SID.
type sentPings struct {
	mu      sync.Mutex      // guards pongs and the order of the pings; held while send runs
	pongs   []chan struct{} // one for each ping without an answer, oldest first
	version atomic.Uint64   // the highest ACL version that a ping has carried
}

// send adds a version to a ping and passes it to send. The channel is closed when the pong arrives.
func (s *sentPings) send(ping *protocol.Operation, version uint64, send func(*protocol.Operation)) <-chan struct{} {
	pong := make(chan struct{})
	ping.SID = strconv.AppendUint(nil, version, 10)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pongs = append(s.pongs, pong)
	send(ping)
	s.version.Store(max(s.version.Load(), version))
	return pong
}

// sentVersion reports whether a ping with at least this version has been sent.
func (s *sentPings) sentVersion(version uint64) bool { return s.version.Load() >= version }

// pong notes the answer to the oldest ping.
func (s *sentPings) pong() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pongs) > 0 {
		close(s.pongs[0])
		s.pongs = s.pongs[1:]
	}
}

// pingVersion returns the version in a ping, or 0 if it has none.
func pingVersion(ping *protocol.Operation) uint64 {
	version, _ := strconv.ParseUint(string(ping.SID), 10, 63)
	return version
}
