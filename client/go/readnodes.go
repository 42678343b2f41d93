package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A subscription reads everything from one node, if that node has a replica of every partition that the filter matches.
// That conversation is its main session. Otherwise the client reads the missing partitions from other nodes, with one
// extra session for each node. The first node reports the partitions that it does not have in TOPOLOGY frames, at the
// start and after each change.

// chooseNode returns the connection to the node at which to subscribe: the one that has all matching
// partitions, or else the most. Among these, it prefers a node that leads none of the partitions,
// because leaders are busy with publishers. Among equal nodes, it chooses another one each time.
// A node in the client's zone comes before all of these.
func (s *Subscription) chooseNode(ctx context.Context) (*conn, error) {
	c := s.c
	if _, err := c.main(ctx); err != nil {
		return nil, err
	}
	_, err := c.metadata(ctx, wire.Metadata{Select: wire.SelectFilter, Name: s.filter})
	if err != nil && !errors.Is(err, ErrUnknownStream) {
		return nil, err
	}
	nodes := c.rankNodes(s.places())
	for _, node := range nodes {
		if cn, err := c.connToNode(ctx, node); err == nil {
			return cn, nil
		} else if ctx.Err() != nil {
			return nil, err
		}
	}
	return c.main(ctx)
}

// rankNodes returns the nodes that have any of the partitions. The best node to read from comes first.
func (c *Client) rankNodes(places map[partitionKey]place) []uint64 {
	has := make(map[uint64]int)   // by node: how many of the partitions it has
	leads := make(map[uint64]int) // by node: 1 if it leads any of them
	for _, at := range places {
		for _, node := range at.replicas {
			has[node]++
		}
		leads[at.leader] = 1
	}
	nodes := make([]uint64, 0, len(has))
	for node := range has {
		nodes = append(nodes, node)
	}
	slices.Sort(nodes)
	if len(nodes) > 1 {
		turn := int(c.rotation.Add(1) % uint64(len(nodes)))
		nodes = append(nodes[turn:len(nodes):len(nodes)], nodes[:turn]...)
	}
	// The node with the most partitions comes first, and among equals one that leads none.
	slices.SortStableFunc(nodes, func(a, b uint64) int { return cmp.Or(has[b]-has[a], leads[a]-leads[b]) })
	c.sortForReading(nodes)
	return nodes
}

// matchingPlaces returns the partitions of all streams that capture a subject which matches the filter, and where they are.
func (t *topology) matchingPlaces(filter string) map[partitionKey]place {
	t.mu.RLock()
	defer t.mu.RUnlock()
	places := make(map[partitionKey]place)
	for _, st := range t.streams {
		if !st.mayMatch(filter) {
			continue
		}
		st.mu.Lock()
		for i, at := range st.places {
			places[partitionKey{st.id, uint32(i)}] = at
		}
		st.mu.Unlock()
	}
	return places
}

// readMissingLocked makes the client read partitions from other nodes that the node of the main session does not have.
func (s *Subscription) readMissingLocked(delay time.Duration) {
	if s.err != nil || s.main == nil {
		return // openOnce calls this again when there is a main session
	}
	s.findDelay = max(s.findDelay, delay)
	if s.findingMissing {
		// The running readMissing may have looked at the partitions already, so it must look once more before it ends.
		s.findAgain = true
		return
	}
	s.findingMissing = s.c.spawn(s.readMissing)
}

// readMissing opens extra sessions until the subscription reads every partition. It runs in its own goroutine.
func (s *Subscription) readMissing() {
	for attempt := 0; ; attempt++ {
		s.mu.Lock()
		pause := s.findDelay
		s.findDelay = 0
		s.mu.Unlock()
		if pause > 0 && s.c.sleep(s.c.ctx, 0, pause) != nil {
			return
		}
		places := s.places()
		s.mu.Lock()
		s.keepMissingLocked(places)
		if len(places) == 0 {
			again := s.findAgain
			s.findAgain = false
			s.findingMissing = again
			s.mu.Unlock()
			if again {
				continue
			}
			return
		}
		s.mu.Unlock()
		err := s.readSome(places)
		if err == nil {
			attempt = -1 // progress resets the backoff
			continue
		}
		if e := (*Error)(nil); errors.As(err, &e) && servedElsewhere(e) {
			// This node does not serve the partitions, which need not end the subscription. Turn the error into a
			// retriable one. If the node does not know the stream, the client's topology may be out of date, so refresh
			// it first.
			if e.Code == wire.CodeUnknownStream {
				for key := range places {
					if st := s.c.topology.byID(key.stream); st != nil {
						s.c.refreshPlaces(st, key.partition)
					}
				}
			}
			err = &Error{Code: wire.CodeNotLeader, Retriable: true, Transient: true, RetryAfter: e.RetryAfter}
		}
		if err = s.c.retry(s.c.ctx, attempt, repeatable, err); err != nil {
			s.end(err)
			return
		}
	}
}

// keepMissingLocked reduces places to the partitions that need a new extra session: the main node lacks them, and no
// extra session reads them. If the main session has to be reopened first, it removes all.
func (s *Subscription) keepMissingLocked(places map[partitionKey]place) {
	if s.main == nil {
		clear(places)
		return
	}
	for key, at := range places {
		onlyElsewhere := len(at.replicas) > 0 && !slices.Contains(at.replicas, s.main.cn.welcome.Node)
		if s.err != nil || !onlyElsewhere || s.ownSessionLocked(key) != nil {
			delete(places, key)
		}
	}
	for key := range s.main.skipped {
		if s.ownSessionLocked(key) == nil { // the main session has to go on where the other one stopped
			clear(places)
			s.reopenLocked(0)
			return
		}
	}
}

// ownSessionLocked returns the extra session that reads the partition, or nil.
func (s *Subscription) ownSessionLocked(key partitionKey) *readSession {
	for _, rs := range s.extra {
		if rs.partitions[key] {
			return rs
		}
	}
	return nil
}

// readSome subscribes to the partitions that one node has: the node that has the most of them.
func (s *Subscription) readSome(places map[partitionKey]place) error {
	var last error
	for _, node := range s.c.rankNodes(places) {
		cn, err := s.c.connToNode(s.c.ctx, node)
		if err != nil {
			last = err
			continue
		}
		parts := make(map[partitionKey]bool)
		for key, at := range places {
			if slices.Contains(at.replicas, node) {
				parts[key] = true
			}
		}
		return s.openOn(s.c.ctx, cn, parts)
	}
	return last
}

// servedElsewhere reports whether an error only means that this node does not serve the partitions at the moment.
func servedElsewhere(e *Error) bool {
	unknownHere := e.Code == wire.CodeUnknownPart || e.Code == wire.CodeUnknownStream
	return e.Retriable || e.Code == wire.CodeNotLeader || unknownHere
}
