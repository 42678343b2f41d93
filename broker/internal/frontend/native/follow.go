package native

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file keeps subscriptions up to date when partitions start, move or are deleted.

// maxRemembered bounds the partitions in resumeAt, over all subscriptions of a connection. In a partition that is not
// remembered, a subscription begins at the first record.
const maxRemembered = 4096

// announceIncomplete tells a client that subscribes to a stream that this node lacks partitions of it. If the client
// cannot read them from other nodes, its subscription ends.
func (s *session) announceIncomplete(st *catalog.Stream) {
	notified := false
	for sub := range s.subscriptions {
		switch {
		case sub.namedPartitions || !env.Overlaps(st, sub.pattern):
		case !s.knowsReplicas():
			s.finish(sub.corr)
			s.refuseRequest(sub.corr, errIncomplete(st))
		case !notified:
			notified = true
			s.sendTopology(0, s.server.Catalog.State(), []*catalog.Stream{st})
		}
	}
}

// follow has the subscriptions of this loop read partitions that have started.
func (l *Loop) follow(started []*replica.Partition) {
	streams := make(map[uint64][]*replica.Partition)
	for _, p := range started {
		id := p.Stream().ID
		streams[id] = append(streams[id], p)
	}
	for s := range l.sessions {
		for _, parts := range streams {
			s.runRecovering(func(s *session) { s.follow(parts) })
		}
	}
}

// follow has the session's subscriptions read partitions of one stream that have started or changed.
func (s *session) follow(parts []*replica.Partition) {
	for sub := range s.subscriptions {
		st := parts[0].Stream()
		if !env.Overlaps(st, sub.pattern) {
			continue
		}
		// One filter serves all partitions: AllSubjects of a stream only grows, and all partitions apply a change
		// together.
		filter := filterFor(sub.pattern, st, parts[0].Upcoming.Load())
		for _, p := range parts {
			key := replica.Key{Stream: st.ID, Number: p.Number}
			// A restore has ended below the cursor. The client subscribes again, and the leader decides where it begins.
			if c := sub.cursors[key]; c != nil && c.beyondEnd() {
				s.finish(sub.corr)
				s.refuseRequest(sub.corr, p.NotLeader())
				break
			}
			// A subscription that named its partitions takes no new ones, and only resumes those that it has read
			// before. For a replica that joins this node, see subscribeAgain.
			if _, remembered := sub.resumeAt[key]; (sub.namedPartitions && !remembered) || p.Joining.Load() {
				continue
			}
			if _, ok := sub.cursors[key]; !ok {
				if err := s.checkCursorLimit(sub.pattern, 1); err != nil {
					s.refuse(sub.corr, err) // the subscription continues with the partitions that it has
					break
				}
				sub.attach(key, p, filter, sub.startIn(key, p))
			}
		}
	}
}

// startIn returns where the subscription begins in a partition that has started: at the first record or, if the stream
// was deleted and undeleted, at the offset that the subscription had reached.
func (sub *subscription) startIn(key replica.Key, p *replica.Partition) wire.Start {
	start, ok := sub.resumeAt[key]
	if !ok {
		return wire.Start{From: wire.FromFirst}
	}
	delete(sub.resumeAt, key)
	sub.session.remembered--
	if start.From == wire.FromOffset {
		// An offset above the high watermark would fail in locate, and that would end the whole subscription.
		start.Value = min(start.Value, p.High())
	}
	return start
}

// remember notes where the subscription continues in a partition that does not exist now.
func (sub *subscription) remember(key replica.Key, start wire.Start) {
	if _, known := sub.resumeAt[key]; !known {
		if sub.session.remembered >= maxRemembered {
			return
		}
		sub.session.remembered++
	}
	if sub.resumeAt == nil {
		sub.resumeAt = make(map[replica.Key]wire.Start)
	}
	sub.resumeAt[key] = start
}

// forgetPurged drops the remembered offsets in a stream that cannot be undeleted any more.
func (s *session) forgetPurged(stream uint64) {
	if s.remembered == 0 {
		return
	}
	for sub := range s.subscriptions {
		for key := range sub.resumeAt {
			if key.Stream == stream {
				delete(sub.resumeAt, key)
				s.remembered--
			}
		}
	}
}

// forget ends the cursors in partitions that are closing, and tells the client of each stream once. The subscription
// continues with the other partitions.
func (sub *subscription) forget(gone map[*replica.Partition]bool) {
	notified := make(map[uint64]bool)
	for key, c := range sub.cursors {
		if !gone[c.part] {
			continue
		}
		sub.remember(key, c.resumeStart())
		sub.detach(key, c)
		if !notified[key.Stream] {
			notified[key.Stream] = true
			sub.session.refuse(sub.corr, catalog.UnknownStream(c.part.Stream().Name,
				"was deleted; the subscription continues with the other streams that its filter matches"))
		}
	}
	sub.dropEndedCursors()
}

// forget ends the conversations in partitions that are closing. Producers stay open but release the partitions, and
// their next batch is refused.
func (s *session) forget(gone map[*replica.Partition]bool) {
	s.endMovedSubscriptions(gone)
	for corr, conv := range s.conversations {
		switch conv := conv.(type) {
		case *subscription:
			conv.forget(gone)
		case *consumption:
			if gone[conv.part] {
				conv.fail(s.server.replicas.GoneError(conv.part))
			}
		case *fetch:
			if gone[conv.cursor.part] {
				s.finish(corr)
				s.refuseRequest(corr, s.server.replicas.GoneError(conv.cursor.part))
			}
		case *producer:
			if gone[conv.Partition()] {
				conv.Release()
			}
		}
	}
}

// addFilters gives a filter to cursors that have none, if the stream is about to capture subjects that their
// subscription does not match.
func (s *session) addFilters(parts []*replica.Partition, st *catalog.Stream) {
	s.recheckFetches(parts, st)
	for sub := range s.subscriptions {
		if len(sub.cursors) == 0 || sub.bucket || env.Covers(st, sub.pattern) ||
			!env.Overlaps(parts[0].Stream(), sub.pattern) {
			continue // it reads none of the partitions, may see all their records, or has each of them checked
		}
		for _, p := range parts {
			key := replica.Key{Stream: st.ID, Number: p.Number}
			c := sub.cursors[key]
			if c == nil || c.filter != "" {
				continue
			}
			// A reader goroutine may be using the cursor, so the loop cannot change its filter. A new cursor with the
			// filter continues from the same offset.
			place := c.resumeStart()
			sub.detach(key, c)
			sub.attach(key, p, sub.pattern, place)
		}
		sub.dropEndedCursors()
	}
}

// subscribeAgain ends the subscriptions that match the stream of a new local replica, so that the client subscribes
// again. The client has read that partition from another node so far, and only the client knows its offset.
func (s *session) subscribeAgain(p *replica.Partition) {
	st := p.Stream()
	for sub := range s.subscriptions {
		_, reads := sub.cursors[replica.Key{Stream: st.ID, Number: p.Number}]
		if !reads && !sub.namedPartitions && env.Overlaps(st, sub.pattern) {
			s.finish(sub.corr)
			s.refuseRequest(sub.corr, p.NotLeader())
		}
	}
}

// endMovedSubscriptions ends the subscriptions that read partitions which have moved to other nodes. It first sends the
// new topology, so that the client can subscribe there at its current offsets.
func (s *session) endMovedSubscriptions(gone map[*replica.Partition]bool) {
	notified := make(map[uint64]bool)
	for sub := range s.subscriptions {
		var moved *replica.Partition
		for _, c := range sub.cursors {
			if gone[c.part] && c.part.Moved.Load() {
				moved = c.part
				break
			}
		}
		if moved == nil {
			continue
		}
		state := s.server.Catalog.State()
		if st := state.Streams[moved.Stream().ID]; st != nil && s.knowsReplicas() && !notified[st.ID] {
			notified[st.ID] = true
			s.sendTopology(0, state, []*catalog.Stream{st})
		}
		s.finish(sub.corr)
		s.refuseRequest(sub.corr, s.server.replicas.GoneError(moved))
	}
}

// publishesTo reports whether the client has a producer in the stream.
func (s *session) publishesTo(stream uint64) bool {
	for _, conv := range s.conversations {
		if p, ok := conv.(*producer); ok && p.Partition().Stream().ID == stream {
			return true
		}
	}
	return false
}
