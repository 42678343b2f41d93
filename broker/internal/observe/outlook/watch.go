package outlook

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file measures the consumers that are far behind: how fast records arrive in their streams, and how fast each of
// their members processes them. consumers.go forecasts from that when they catch up or lose records.

const (
	lateAfter             = time.Minute     // a partition with this lag is late, and its consumer gets a forecast
	maxForecastConsumers  = 128             // consumers that one node forecasts
	maxForecastPartitions = 4096            // the node adds no further consumer once it forecasts this many partitions
	blockedAfter          = 5 * time.Minute // a record that fails for so long, without a limit of deliveries, is expected to stay
	rateSmoothing         = 2 * time.Minute // time constant of the moving average of a partition's rate
	minInterval           = 5 * time.Second // between two measurements
	maxInterval           = time.Minute     // after a longer gap, the measurement begins again
)

// Watch measures consumers from successive snapshots of the whole cluster. The zero value is ready for
// use. It is not safe for concurrent use.
type Watch struct {
	meters
	lags *Lags
}

// meters is what one measurement leaves for the next.
type meters struct {
	counters map[meterKey]counter // of partitions
	paces    map[meterKey]Pace    // of streams and members
}

// meterKey names what is measured. Without a consumer, that is the arriving records.
type meterKey struct {
	consumer, stream, member string
	partition                int
}

// counter is how far the records of a partition have arrived, or were processed.
type counter struct {
	offset       uint64
	leader       uint64
	rate         float64 // records a second since the last measurement
	smoothedRate float64 // the moving average of rate
	member       string  // for a consumer: who processes the partition; see memberOf
}

// measurement turns one snapshot into Lags.
type measurement struct {
	*diagnose.Snapshot
	last, next meters  // from the previous measurement, and for the following one
	seconds    float64 // since the previous measurement
	report     *Report
	lags       *Lags
	shares     map[string][]float64 // by stream: the fraction of its records that each partition gets
}

// Observe returns the lags that the node of the snapshot forecasts. report is that node's latest one, or nil.
func (w *Watch) Observe(s *diagnose.Snapshot, report *Report) *Lags {
	m := &measurement{
		Snapshot: s,
		seconds:  diagnose.WatchEvery.Seconds(),
		report:   cmp.Or(report, new(Report)),
		next:     meters{counters: make(map[meterKey]counter), paces: make(map[meterKey]Pace)},
		lags:     &Lags{Time: s.Now, Streams: make(map[string]*Arrivals)},
		shares:   make(map[string][]float64),
	}
	if w.lags != nil {
		switch apart := s.Now.Sub(w.lags.Time); {
		case apart < 0 || apart > maxInterval: // begin again, without the last counters
		case apart < minInterval:
			// So short an interval would give noisy rates. Keep the last result.
			return w.lags
		default:
			m.last = w.meters
			m.seconds = apart.Seconds()
		}
	}
	behind := slices.DeleteFunc(slices.Clone(s.Consumers), func(c *adminv1.Consumer) bool {
		return s.Unwatched[c.Name] || !slices.ContainsFunc(c.PartitionStates, m.isLate)
	})
	// The largest lags come first, so they get a forecast if not all consumers fit.
	slices.SortStableFunc(behind, func(a, b *adminv1.Consumer) int { return cmp.Compare(b.Lag.Records, a.Lag.Records) })
	partitions := 0
	for _, c := range behind {
		lateHere := func(p *adminv1.ConsumerPartition) bool { return m.isLate(p) && m.forecastsHere(p.Stream) }
		hasRoom := len(m.lags.Consumers) < maxForecastConsumers && partitions < maxForecastPartitions
		if hasRoom && slices.ContainsFunc(c.PartitionStates, lateHere) {
			m.lags.Consumers = append(m.lags.Consumers, m.lagOf(c))
			partitions += len(c.PartitionStates)
		}
	}
	w.meters = m.next
	w.lags = m.lags
	return w.lags
}

// forecastsHere reports whether this node (m.Asked) forecasts the consumers of a stream. Among the nodes that make such
// forecasts, the first with a replica of the stream does, because it knows the stream's history. If there is none, the
// first of the cluster does. Elections do not change the choice.
func (m *measurement) forecastsHere(stream string) bool {
	st := m.Named[stream]
	if st == nil {
		return false
	}
	for _, g := range st.Groups {
		for _, r := range g.Replicas {
			if n := m.Node(r.Node); n != nil && n.ForecastsLags && !r.Joining {
				return n.Id == m.Asked
			}
		}
	}
	first := slices.IndexFunc(m.Nodes, func(n *diagnose.Node) bool { return n.ForecastsLags })
	return first >= 0 && m.Nodes[first].Id == m.Asked
}

// age returns how long the oldest unprocessed record of a partition has been due.
func (m *measurement) age(p *adminv1.ConsumerPartition) time.Duration {
	if p.Lag.GetOldest() == nil {
		return 0
	}
	return max(m.Now.Sub(p.Lag.Oldest.AsTime()), 0)
}

// isLate reports whether a consumer is far behind in a partition: its oldest record has waited for lateAfter, or
// retention is already deleting its unprocessed records.
func (m *measurement) isLate(p *adminv1.ConsumerPartition) bool {
	return m.age(p) >= lateAfter || (isLosing(p) && p.Lag.GetRecords() > 0)
}

// isLosing reports whether a consumer has just lost records in a partition. A new leader does not know when that was. A
// consumer that has lost some then counts as losing while it is in the older half of the log.
func isLosing(p *adminv1.ConsumerPartition) bool {
	if p.SinceLost != nil {
		return p.SinceLost.AsDuration() < lateAfter
	}
	return p.Lost > 0 && p.Position < (p.StartOffset+p.HighWatermark)/2
}

// count updates the counter of a partition that has reached an offset. The rate normally comes from the difference of
// the offsets, which is exact even if commits are rare or the leader changes.
//
// In two cases count takes the rate that the leader has reported instead: for the first measurement, and while the
// offset also moves over lost records (losing). A new leader has not measured a rate yet, so then the last rate stays.
func (m *measurement) count(k meterKey, g *diagnose.Group, offset uint64, reported float64, losing bool) counter {
	c, known := m.last.counters[k]
	switch {
	case !known:
		c.rate = reported
		c.smoothedRate = reported
	case !losing:
		c.rate = float64(g.Skipped.Records(c.offset, offset)) / m.seconds
	case c.leader == g.Leader:
		c.rate = reported
	}
	c.offset = offset
	c.leader = g.Leader
	c.smoothedRate += (c.rate - c.smoothedRate) * (1 - math.Exp(-m.seconds/rateSmoothing.Seconds()))
	return c
}

// pace adds the latest rate of a stream or a member, and returns its current rate.
func (m *measurement) pace(k meterKey, latest float64) float64 {
	p := m.last.paces[k]
	p.Add(latest, m.seconds)
	m.next.paces[k] = p
	return p.Rate()
}

// measureStream adds the rate at which records arrive in a stream to m.lags, unless it is there already.
func (m *measurement) measureStream(st *diagnose.Stream) {
	if m.lags.Streams[st.Name] != nil {
		return
	}
	var rate, bytes, bytesHere float64
	shares := make([]float64, len(st.Groups))
	for i := range st.Groups {
		g := &st.Groups[i]
		k := meterKey{stream: st.Name, partition: i}
		if g.Leader != 0 {
			const losing = false
			c := m.count(k, g, g.High, g.Records, losing)
			m.next.counters[k] = c
			rate += c.rate
			shares[i] = c.smoothedRate
		}
		bytes += float64(g.Bytes)
		if slices.ContainsFunc(g.Replicas, func(r diagnose.Replica) bool { return r.Node == m.Asked && !r.Joining }) {
			bytesHere += float64(g.Bytes)
		}
	}
	m.shares[st.Name] = normalized(shares)

	arrivals := &Arrivals{Rate: m.pace(meterKey{stream: st.Name}, rate)}
	// The node's history has the bytes that its own replicas wrote. Scale converts them to records of the whole stream.
	i := slices.IndexFunc(m.report.Streams, func(s Stream) bool { return s.Name == st.Name })
	if i >= 0 && bytesHere > 0 {
		usual := &m.report.Streams[i].Usual
		arrivals.Scale = usual.PerByte * bytes / bytesHere // a partition that holds more also gets more
		if usual.Learned != nil && arrivals.Scale > 0 {
			arrivals.Learned = usual.Learned
			arrivals.Warns = usual.Warns
			arrivals.Past = historyTail(usual.History, m.oldestOf(st))
		}
		for _, v := range usual.Recent {
			if !math.IsNaN(v) {
				arrivals.Recent = append(arrivals.Recent, float32(v*arrivals.Scale))
			}
		}
	}
	m.lags.Streams[st.Name] = arrivals
}

// oldestOf returns the longest lag among the consumers of a stream.
func (m *measurement) oldestOf(st *diagnose.Stream) (oldest time.Duration) {
	for _, c := range st.Consumers {
		oldest = max(oldest, m.Lag(c))
	}
	return oldest
}

// historyTail returns the last values of a history, enough to cover the duration d. Each value is for half an hour. The
// result begins after the last gap (NaN), so it may be shorter.
func historyTail(history []float64, d time.Duration) []float64 {
	earliest := max(len(history)-1-int(d/forecast.Slot), 0)
	first := len(history)
	for first > earliest && !math.IsNaN(history[first-1]) {
		first--
	}
	return history[first:]
}

// normalized scales weights to a sum of 1. They become even if all are 0.
func normalized(weights []float64) []float64 {
	const least = 1e-9
	sum := 0.0
	for _, w := range weights {
		sum += w + least
	}
	for i, w := range weights {
		weights[i] = (w + least) / sum
	}
	return weights
}

// lagOf measures a consumer. It groups the partitions by member, because those of one member share its speed.
func (m *measurement) lagOf(c *adminv1.Consumer) Lag {
	lag := Lag{Consumer: c.Name}
	byStream := make(map[string]LagIn)
	members := make(map[string]Member)
	memberRates := make(map[string]float64)
	lateIn := make(map[string]bool)
	for _, p := range c.PartitionStates {
		st := m.Named[p.Stream]
		if st == nil || int(p.Partition) >= len(st.Groups) {
			continue
		}
		m.measureStream(st)
		k := meterKey{consumer: c.Name, stream: p.Stream, partition: int(p.Partition)}
		processed := m.count(k, &st.Groups[p.Partition], p.Position+p.FinishedAbove, p.Speed, isLosing(p))
		// While the members join a new leader, the partition counts for its previous one.
		if processed.member == "" || !p.Rejoining {
			processed.member = memberOf(c, p)
		}
		b := m.backlogOf(st, p)
		b.Speed = processed.smoothedRate
		// The progress of the later records does not help a record that keeps failing. So that record is simulated as
		// a member of its own, which does not move.
		if blocked(c, p) {
			held := b
			held.Speed = 0
			held.Left = b.Left + b.Done
			held.Done = 0
			lag.Members = append(lag.Members, Member{held})
		}
		m.next.counters[k] = processed
		members[processed.member] = append(members[processed.member], b)
		memberRates[processed.member] += processed.rate
		lateIn[p.Stream] = lateIn[p.Stream] || b.late
		byStream[p.Stream] = LagIn{
			Stream: p.Stream,
			Left:   byStream[p.Stream].Left + p.Lag.GetRecords(),
			Oldest: max(byStream[p.Stream].Oldest, b.Oldest),
			AtMost: byStream[p.Stream].AtMost || p.Lag.GetAtMost(),
		}
	}
	speeds := make(map[string]float64) // by stream
	for _, name := range slices.Sorted(maps.Keys(members)) {
		member := members[name]
		behind := m.distributeSpeed(member, m.pace(meterKey{consumer: c.Name, member: name}, memberRates[name]))
		for _, b := range member {
			speeds[b.Stream] += b.Speed
		}
		if len(behind) > 0 {
			lag.Members = append(lag.Members, behind)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byStream)) {
		if one := byStream[name]; lateIn[name] && m.forecastsHere(name) {
			one.Speed = speeds[name]
			lag.Streams = append(lag.Streams, one)
		}
	}
	return lag
}

// memberOf names the member whose speed a partition shares. The workers of a queue count as one.
func memberOf(c *adminv1.Consumer, p *adminv1.ConsumerPartition) string {
	if p.Owner != "" {
		return "member " + p.Owner
	}
	name := "nobody"
	if c.Queue != nil && len(c.Members) > 0 {
		name = "workers"
	}
	if c.Id == 0 { // each stream may have another consumer with this name
		name += " in " + p.Stream
	}
	return name
}

// blocked reports whether a queue is expected to keep the oldest record of a partition.
func blocked(c *adminv1.Consumer, p *adminv1.ConsumerPartition) bool {
	endless := c.Queue.GetMaxDeliveries() == 0 || p.Oldest.GetRejected()
	return endless && p.Oldest.GetFailures() > 0 && p.PositionIdle.AsDuration() >= blockedAfter
}

// backlogOf describes a partition, without its speed.
func (m *measurement) backlogOf(st *diagnose.Stream, p *adminv1.ConsumerPartition) Backlog {
	g := &st.Groups[p.Partition]
	r := st.Retention
	since := func(offset uint64) float64 {
		return float64(g.Skipped.Records(offset, p.HighWatermark))
	}
	b := Backlog{
		Stream:      st.Name,
		Share:       m.shares[st.Name][p.Partition],
		Oldest:      m.age(p),
		Delay:       p.OldestDelay.AsDuration(),
		RecordBytes: float64(g.Bytes) / max(since(p.StartOffset), 1),
		late:        m.isLate(p),
	}
	if p.Lag.GetRecords() > 0 {
		after := since(max(p.Position, p.StartOffset))
		b.Left = max(after-float64(p.FinishedAbove+p.Delayed), float64(p.Lag.Records))
		b.Done = max(after-b.Left, 0)
	}
	if st.Sealed {
		return b
	}
	b.Limits.MaxAge = r.GetMaxAge().AsDuration()
	if !st.KeepsWhenFull {
		b.Limits.CountBytes = float64(r.GetMaxRecords()) * b.RecordBytes
		b.Limits.MaxBytes = Lower(float64(r.GetMaxBytes()), b.Limits.CountBytes)
	}
	return b
}

// distributeSpeed sets the speed of each partition of a member, from the member's current speed. The partitions that
// keep up get what arrives in them. The late ones share the rest, in the proportion of their recent speeds.
//
// It returns the partitions to simulate: none if all keep up, only the late ones if the member makes no progress in
// them, and otherwise all.
func (m *measurement) distributeSpeed(member Member, speed float64) Member {
	keepsUp := func(b Backlog) bool { return !b.late }
	arriving := func(b Backlog) float64 { return b.Share * m.lags.Streams[b.Stream].Rate }
	var keepUpSpeed, lateSpeed float64
	var weights []float64
	for _, b := range member {
		if keepsUp(b) {
			keepUpSpeed += arriving(b)
		} else {
			lateSpeed += b.Speed
			weights = append(weights, b.Speed)
		}
	}
	rest := max(speed-keepUpSpeed, 0)
	anyLate := len(weights) > 0
	lateAreStuck := lateSpeed < speed/100 && rest < speed/10
	weights = normalized(weights)
	if lateAreStuck {
		rest = 0
	}
	for i, b := range member {
		if keepsUp(b) {
			// A member that is too slow even for these partitions serves each of them in proportion.
			member[i].Speed = arriving(b) * min(speed/max(keepUpSpeed, 1e-9), 1)
		} else {
			member[i].Speed = rest * weights[0]
			weights = weights[1:]
		}
	}
	if lateAreStuck || !anyLate {
		return slices.DeleteFunc(slices.Clone(member), keepsUp)
	}
	return member
}
