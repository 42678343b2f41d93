package native

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// subscription is the conversation that a SUBSCRIBE frame opens. It has a cursor in each partition of each stream that
// matches its filter. Only its session's loop touches it.
type subscription struct {
	session         *session
	corr            uint32
	pattern         string
	namedPartitions bool      // it reads only the partitions that it named
	bucket          bool      // it watches a KV bucket: see wire.Subscribe.Bucket
	began           time.Time // when the client first subscribed, from wire.Subscribe.Age; zero: unknown
	credit          int64     // bytes that may still be pushed; the last frame may exceed them
	reserved        int64     // bytes that reads under way may return
	uncount         func()    // removes it from the client's quotas
	cursors         map[replica.Key]*cursor
	waiting         []*cursor // cursors that wait for credit, in the order in which they will be fed
	// resumeAt says where to continue in partitions that do not exist now, because their streams may be undeleted.
	resumeAt map[replica.Key]wire.Start
}

// subscribe serves SUBSCRIBE. In a cluster, that can take three steps: wait for the latest catalog, wait for lagging
// replicas (subscribeConfirmed), and open the cursors (subscribeHere).
func (s *session) subscribe(corr uint32, q *wire.Subscribe) error {
	if err := wire.ValidFilter(q.Filter); err != nil {
		return err
	}
	if q.Consumer != "" {
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: fmt.Sprintf("consumer %q: consumers are served by CONSUME", q.Consumer),
		}
	}
	if err := s.authorize(auth.Read, "", q.Filter); err != nil {
		return err
	}
	for i, at := range q.Partitions {
		if i > 0 && at.Stream == q.Partitions[i-1].Stream {
			continue
		}
		if err := s.mayKnow(at.Stream); err != nil {
			return err
		}
	}
	confirmed := make(map[*replica.Partition]bool)
	if !s.server.needsLatestCatalog(q) {
		return s.subscribeConfirmed(corr, q, confirmed)
	}
	return s.subscribeAfter(corr, q, confirmed, func(ctx context.Context) error {
		if err := s.server.Catalog.Confirm(ctx); !s.server.CutOff() {
			return err
		}
		return nil // a partitioned node serves the records that it has, and then ends the subscription
	})
}

// needsLatestCatalog reports whether the node must bring its catalog up to date before it subscribes. With a stale
// catalog, the node could mistake an existing partition for one created after the subscription, and read it from the
// first record. That is harmless only if the client wants the first record anyway, and the node knows every partition
// for which the client gives an offset.
func (srv *Server) needsLatestCatalog(q *wire.Subscribe) bool {
	if !srv.Clustered || len(q.Partitions) > 0 {
		return false
	}
	streams := srv.Catalog.State().Streams
	return q.Start.From != wire.FromFirst || slices.ContainsFunc(q.Positions, func(at wire.Position) bool {
		st := streams[at.Stream]
		return st == nil || int(at.Partition) >= len(st.Partitions)
	})
}

// subscribeConfirmed subscribes once the matching replicas are open and have caught up with their leaders. A replica
// that lags could wrongly deny that the start offset exists. confirmed has the replicas that have caught up already:
// more replicas can start during the wait, so the function may run several times.
func (s *session) subscribeConfirmed(corr uint32, q *wire.Subscribe, confirmed map[*replica.Partition]bool) error {
	// In this order, a replica that starts between the two calls is in at least one of the results.
	notStarted := s.server.notStarted(q)
	all, err := s.server.candidatePartitions(q)
	if err != nil {
		return err
	}
	lagging := slices.DeleteFunc(s.server.lagging(q, all), func(p *replica.Partition) bool { return confirmed[p] })
	if len(notStarted)+len(lagging) == 0 {
		return s.subscribeHere(corr, q, all)
	}
	for _, p := range lagging {
		// Marking the replica before the wait is safe: if Confirm fails, the subscription ends.
		confirmed[p] = true
	}
	return s.subscribeAfter(corr, q, confirmed, func(ctx context.Context) error {
		if err := s.server.startStreams(ctx, notStarted); err != nil {
			return err
		}
		return s.server.replicas.Confirm(ctx, lagging)
	})
}

// subscribeAfter calls wait off the loop, and then subscribeConfirmed.
func (s *session) subscribeAfter(corr uint32, q *wire.Subscribe, confirmed map[*replica.Partition]bool,
	wait func(context.Context) error) error {
	err := s.runOffLoop(corr, wait, func() {
		err := s.authorize(auth.Read, "", q.Filter) // the ACLs may have changed
		if err == nil {
			err = s.subscribeConfirmed(corr, q, confirmed)
		}
		if err != nil {
			s.refuseRequest(corr, err)
		}
	})
	if err == nil {
		// The client may send CREDIT during the wait. creditFrame adds that credit to q.
		s.conversations[corr].(*request).subscribe = q
	}
	return err
}

// lagging returns the replicas that may not know a position where the subscription begins, although their
// partitions have it.
func (srv *Server) lagging(q *wire.Subscribe, all map[replica.Key]*replica.Partition) (found []*replica.Partition) {
	if !srv.Clustered {
		return nil
	}
	positions := make(map[replica.Key]wire.Start, len(q.Positions))
	for _, at := range q.Positions {
		positions[replica.Key{Stream: at.Stream, Number: at.Partition}] = wire.Start{
			From:  wire.FromOffset,
			Value: at.Offset,
		}
	}
	for key, p := range all {
		start, given := positions[key]
		if !given {
			start = q.Start
		}
		if p.MayLag() && p.Lags(start) && !p.AwaitsRestore(start) && env.Overlaps(p.Stream(), q.Filter) {
			found = append(found, p)
		}
	}
	return found
}

// subscribeHere serves SUBSCRIBE after this node's replicas know every position where it begins.
func (s *session) subscribeHere(corr uint32, q *wire.Subscribe, all map[replica.Key]*replica.Partition) error {
	if err := s.grantCredit(q.Credit); err != nil {
		return err
	}
	incomplete := s.server.incompleteStreams(q)
	if len(incomplete) > 0 && !s.knowsReplicas() {
		s.releaseCredit(int64(q.Credit))
		return errIncomplete(incomplete[0])
	}
	sub := &subscription{
		session:         s,
		corr:            corr,
		pattern:         q.Filter,
		namedPartitions: len(q.Partitions) > 0,
		credit:          int64(q.Credit),
		cursors:         make(map[replica.Key]*cursor),
	}
	sub.bucket = q.Bucket
	sub.began = s.timeAgo(q.Age)
	if err := s.addCountedConversation(s.readMeter, corr, sub, &sub.uncount); err != nil {
		s.releaseCredit(sub.credit)
		return err
	}
	s.loop.count.Subscriptions.Add(1)
	s.client.Note(roster.Use{Kind: roster.Subscribe, Subject: q.Filter})
	type place struct {
		start  wire.Start
		filter string
	}
	starts := make(map[replica.Key]place) // for the partitions that the filter matches
	type streamVersions struct{ current, upcoming *catalog.Stream }
	type match struct {
		overlaps bool
		filter   string
	}
	// Compare the filter with each stream once, not for each partition: a stream may have thousands of them, and
	// hundreds of subjects.
	comparisons := make(map[streamVersions]match)
	for key, p := range all {
		st := streamVersions{current: p.Stream(), upcoming: p.Upcoming.Load()}
		comparison, known := comparisons[st]
		if !known {
			comparison.overlaps = env.Overlaps(st.current, q.Filter)
			if comparison.overlaps {
				comparison.filter = filterFor(q.Filter, st.current, st.upcoming)
			}
			comparisons[st] = comparison
		}
		if comparison.overlaps {
			starts[key] = place{start: q.Start, filter: comparison.filter}
		}
	}
	if err := s.checkCursorLimit(q.Filter, len(starts)); err != nil {
		s.finish(corr)
		return err
	}
	given := make(map[replica.Key]struct{})
	// An offset that the client gives for a partition overrides q.Start. There may be hundreds of thousands of them, so
	// remember limits how many are kept for partitions that the filter does not match now.
	for _, p := range q.Positions {
		key := replica.Key{Stream: p.Stream, Number: p.Partition}
		start := wire.Start{From: wire.FromOffset, Value: p.Offset}
		if at, matches := starts[key]; matches {
			starts[key] = place{start: start, filter: at.filter}
			given[key] = struct{}{}
		} else {
			// The stream may be deleted at the moment. If it is undeleted, the subscription continues at this offset.
			sub.remember(key, start)
		}
	}
	if q.Start.From == wire.FromOffset && len(starts) > 1 && len(given) < len(starts) {
		s.finish(corr)
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Subject: q.Filter,
			Message: fmt.Sprintf(
				"filter %q matches %d partitions, and an offset is valid in only one: give an offset for each",
				q.Filter, len(starts)),
		}
	}
	// OK must precede the records, and attach may send records at once.
	s.out = wire.AppendEmpty(s.output(), wire.OpOK, corr)
	for key, at := range starts {
		sub.attach(key, all[key], at.filter, at.start)
		if s.conversations[corr] != conversation(sub) {
			return nil // the position does not exist, and the client has been told
		}
	}
	if len(incomplete) > 0 {
		// The topology tells the client on which nodes to read the partitions that this node lacks.
		s.sendTopology(0, s.server.Catalog.State(), incomplete)
	}
	return nil
}

// candidatePartitions returns the partitions that a subscription may read here: those that it names, or all.
//
// Errors: those of Replicas.Find, if a named partition is not here.
func (srv *Server) candidatePartitions(q *wire.Subscribe) (map[replica.Key]*replica.Partition, error) {
	if len(q.Partitions) == 0 {
		return srv.replicas.Partitions.Arrived(), nil
	}
	named := make(map[replica.Key]*replica.Partition, len(q.Partitions))
	for _, at := range q.Partitions {
		p, err := srv.replicas.Find(at.Stream, at.Partition)
		if err != nil {
			return nil, err
		}
		named[replica.Key{Stream: at.Stream, Number: at.Partition}] = p
	}
	return named, nil
}

// incompleteStreams returns the streams that match a subscription and of which this node lacks partitions.
func (srv *Server) incompleteStreams(q *wire.Subscribe) (found []*catalog.Stream) {
	if !srv.Clustered || len(q.Partitions) > 0 {
		return nil
	}
	for _, st := range srv.Catalog.State().Living() {
		if !srv.replicas.ReadsAll(st) && env.Overlaps(st, q.Filter) {
			found = append(found, st)
		}
	}
	return found
}

// errIncomplete is the error for a client that can read only from this node, and would miss records of the stream.
func errIncomplete(st *catalog.Stream) error {
	return &wire.Error{Code: wire.CodeUnsupported, Stream: st.Name, Message: fmt.Sprintf(
		"this node has no replica of some partitions of stream %q, and this client cannot read them from other nodes: use a newer client",
		st.Name)}
}

// checkCursorLimit returns an error if the connection would read more partitions than it may.
func (s *session) checkCursorLimit(filter string, more int) error {
	limit := s.server.Config().MaxCursors
	if more <= limit && (s.cursors+more-1)/s.limitFactor() < limit {
		return nil
	}
	return &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Subject: filter, Message: fmt.Sprintf(
		"filter %q meets %d partitions, and this connection reads %d already, limit %d: use narrower filters, or more connections",
		filter, more, s.cursors, limit)}
}

// filterFor returns the filter that a cursor needs in the partitions of a stream; "" if pattern matches all its
// records. upcoming is what the stream is about to become, or nil. If a stream has several replicas, records with new
// subjects can arrive before this node learns of the subjects from the catalog.
func filterFor(pattern string, current, upcoming *catalog.Stream) string {
	switch {
	case pattern == ">":
		return ""
	case current.Replicas > 1, !env.Covers(current, pattern), upcoming != nil && !env.Covers(upcoming, pattern):
		return pattern
	}
	return ""
}

// attach begins reading a partition.
func (sub *subscription) attach(key replica.Key, p *replica.Partition, filter string, start wire.Start) {
	if _, ok := sub.cursors[key]; ok || sub.session.conversations[sub.corr] != conversation(sub) {
		return // it reads the partition already, or an error in an earlier partition has ended it
	}
	if sub.bucket && p.Stream().Name != sub.pattern {
		return // another stream, which captured the subject before the bucket did
	}
	c := &cursor{session: sub.session, part: p, sink: sub, corr: sub.corr, start: start, filter: filter}
	c.tombstones.Since = sub.began
	if sub.bucket {
		c.filter = ""
		c.bucket = sub.session.newBucketWatch()
	}
	sub.cursors[key] = c
	sub.session.cursors++
	p.Traffic.Subscribed()
	if err := c.locate(); err != nil {
		c.fail(err)
		return
	}
	c.feed()
}

// detach ends reading a partition. Call dropEndedCursors after the last partition.
func (sub *subscription) detach(key replica.Key, c *cursor) {
	delete(sub.cursors, key)
	sub.session.cursors--
	c.part.Traffic.Unsubscribed()
	c.end()
}

// dropEndedCursors forgets the cursors that ended while they waited for credit.
func (sub *subscription) dropEndedCursors() {
	sub.waiting = slices.DeleteFunc(sub.waiting, func(c *cursor) bool { return c.state == cursorEnded })
}

// end implements conversation.
func (sub *subscription) end() {
	if sub.credit > 0 {
		sub.session.releaseCredit(sub.credit)
	}
	sub.session.loop.count.Subscriptions.Add(-1)
	sub.uncount()
	sub.session.remembered -= len(sub.resumeAt)
	sub.waiting = nil
	sub.resumeAt = nil
	for _, c := range sub.cursors {
		c.part.Traffic.Unsubscribed()
		c.end()
	}
	sub.session.cursors -= len(sub.cursors)
	clear(sub.cursors)
}

// starved implements sink.
func (sub *subscription) starved(c *cursor) { sub.waiting = append(sub.waiting, c) }

// hasCredit implements sink.
func (sub *subscription) hasCredit() bool { return sub.credit > 0 }

// room implements sink.
func (sub *subscription) room() int { return int(max(sub.credit-sub.reserved, 0)) }

// reserve implements sink.
func (sub *subscription) reserve(bytes int) { sub.reserved += int64(bytes) }

// release implements sink.
func (sub *subscription) release(bytes int) { sub.reserved -= int64(bytes) }

// feedWaiting implements sink.
func (sub *subscription) feedWaiting() {
	if sub.credit > 0 {
		sub.feed()
	}
}

// frameSent implements sink.
func (sub *subscription) frameSent(_ *cursor, size int) bool {
	// The connection's total counts only positive credit, so the part of the frame that overdraws is not released.
	used := min(int64(size), max(sub.credit, 0))
	sub.session.releaseCredit(used)
	sub.credit -= int64(size)
	return true
}

// caughtUp implements sink.
func (sub *subscription) caughtUp(*cursor) bool { return true }

// failed implements sink. The client is told of the error. The subscription continues after the records that cannot be
// read, unless the client asked for records that never existed.
func (sub *subscription) failed(_ *cursor, err error, skipped bool) bool {
	s := sub.session
	we := *s.server.WireError(err)
	if !skipped {
		s.finish(sub.corr)
		s.refuseRequest(sub.corr, &we)
		return false
	}
	s.out = we.AppendFor(s.output(), sub.corr, s.features)
	return true
}

// grantCredit adds credit that the client gives to the connection's total. It returns an error if that exceeds the limit.
func (s *session) grantCredit(bytes uint64) error {
	if limit := s.creditLimit(); bytes > uint64(limit) || s.credit+int64(bytes) > limit {
		return &wire.Error{
			Code:    wire.CodeCredit,
			Value:   uint64(limit),
			Message: fmt.Sprintf("%d bytes of credit on top of %d, limit %d on a connection", bytes, s.credit, limit),
		}
	}
	s.credit += int64(bytes)
	s.loop.count.Credit.Add(int64(bytes))
	return nil
}

// releaseCredit subtracts credit from the connection's total: credit that was used, or that a subscription had left
// when it ended.
func (s *session) releaseCredit(bytes int64) {
	s.credit -= bytes
	s.loop.count.Credit.Add(-bytes)
}

// creditFrame serves CREDIT. An error ends the connection.
func (s *session) creditFrame(f wire.Frame) error {
	s.costly = true // many cursors may continue
	var cr wire.Credit
	if err := cr.DecodeVersion(f.Body, f.Version); err != nil {
		return err
	}
	if r, ok := s.conversations[f.Corr].(*request); ok && r.subscribe != nil {
		// The SUBSCRIBE still waits in subscribeAfter. subscribeHere grants this credit together with the initial one.
		r.subscribe.Credit += min(cr.Bytes, math.MaxUint64-r.subscribe.Credit)
		return nil
	}
	if m, ok := s.conversations[f.Corr].(*consumption); ok {
		return m.addCredit(cr)
	}
	sub, ok := s.conversations[f.Corr].(*subscription)
	if !ok {
		return nil // the subscription has ended while the credit was on its way
	}
	// Credit first pays back what was overdrawn. That part does not count as outstanding.
	overdrawn := uint64(max(-sub.credit, 0))
	if cr.Bytes > overdrawn {
		if err := s.grantCredit(cr.Bytes - overdrawn); err != nil {
			return err
		}
	}
	sub.credit += int64(min(cr.Bytes, 1<<62))
	if sub.credit > 0 {
		sub.feed()
	}
	return nil
}

// feed wakes the cursors that wait for credit, in turn, so that no partition starves another.
func (sub *subscription) feed() {
	for sub.credit > 0 && len(sub.waiting) > 0 {
		c := sub.waiting[0]
		if c.state == cursorStarved && sub.room() == 0 {
			// Reads under way have reserved all the credit. The cursor keeps its place, and feedWaiting calls feed
			// again when a read ends.
			return
		}
		sub.waiting = sub.waiting[1:]
		if c.state == cursorStarved {
			c.state = cursorIdle
			c.feed()
		}
	}
}

// subscriptions yields the open subscriptions of the session.
func (s *session) subscriptions(yield func(*subscription) bool) {
	for _, conv := range s.conversations {
		if sub, ok := conv.(*subscription); ok && !yield(sub) {
			return
		}
	}
}
