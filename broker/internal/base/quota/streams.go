package quota

import (
	"maps"
	"math/rand/v2"
	"sync"
	"time"
)

// Streams has this node's shares of the rate limits of streams, by their ids. The zero value is ready. Its methods are
// safe for concurrent use.
type Streams struct {
	mu     sync.Mutex
	shares map[uint64]*streamShare
}

// streamShare is this node's token bucket for one stream.
type streamShare struct {
	bucket
	limit uint64 // of the whole cluster
}

// Demand is how many bytes a second the publishers at one node want, by the id of the stream.
type Demand map[uint64]float64

// shortestRetry is added to each delay, so that a throttled client does not send each small batch twice. The bucket
// keeps the tokens that accrue meanwhile.
const shortestRetry = 10 * time.Millisecond

// Delay returns 0 if a stream accepts a batch of any size now, and otherwise how long the client should wait. Until the
// next Share, the node has an equal share of a new limit.
func (s *Streams) Delay(stream, limit uint64, nodes int, now time.Time) time.Duration {
	return s.Take(stream, limit, nodes, 0, now)
}

// Take returns the same as Delay, and charges the bytes in the same step if that is 0. So of several concurrent
// batches, only one can exceed the rate.
func (s *Streams) Take(stream, limit uint64, nodes, bytes int, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	share := s.shares[stream]
	if share == nil || share.limit != limit {
		if s.shares == nil {
			s.shares = make(map[uint64]*streamShare)
		}
		share = &streamShare{bucket: newBucket(float64(limit)/float64(max(nodes, 1)), now), limit: limit}
		s.shares[stream] = share
	}
	if delay := share.delay(now); delay > 0 { // the jitter gives each client the same chance to come first
		return delay + shortestRetry + rand.N(shortestRetry)
	}
	share.take(float64(bytes), now)
	return 0
}

// Charge counts bytes without checking the limit. A negative number refunds bytes that the node has not stored after
// all.
func (s *Streams) Charge(stream uint64, bytes int, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if share := s.shares[stream]; share != nil {
		share.take(float64(bytes), now)
	}
}

// Demand returns the demand of the publishers at this node, as the last Share has measured it.
func (s *Streams) Demand() Demand {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(Demand, len(s.shares))
	for stream, share := range s.shares {
		all[stream] = share.wants(float64(share.limit))
	}
	return all
}

// Keep forgets the streams that have no limit any more, and those to which nobody publishes here. It reports whether
// any are left.
func (s *Streams) Keep(limited func(stream uint64) bool, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.shares, func(stream uint64, share *streamShare) bool {
		idle := share.level >= 0 && now.Sub(share.used) > idleShare
		return !limited(stream) || idle
	})
	return len(s.shares) > 0
}

// idleShare is how long a node keeps its share of a stream without a publish.
const idleShare = time.Minute

// Share divides each limit by the demand here and at the other nodes.
func (s *Streams) Share(others []Demand, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wants := make([]float64, len(others))
	for stream, share := range s.shares {
		for i, other := range others {
			wants[i] = other[stream]
		}
		share.divide(float64(share.limit), wants, now)
	}
}
