//go:build sim

package sim

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// model says what the consumer with one name must and may get. It knows no nodes, leaders or replicas: only the calls
// of clients, and when they began and ended. If these leave a result open, the model allows both.
type model struct {
	records []*modelRecord
	history []*change // the first one has no consumer
	used    time.Time // the consumer was created or had a member at this time or later
}

func newModel() *model { return &model{history: []*change{{}}} }

// truth is ordered, so min means "and".
type truth int

const (
	no truth = iota
	maybe
	yes
)

// notYet is the time of an event that has not happened.
var notYet = time.Date(9000, 1, 1, 0, 0, 0, 0, time.UTC)

type modelStream struct {
	name, subjects string
	partitions     []time.Time // when the call began that added each
	deleted        bool
}

type modelRecord struct {
	stream      *modelStream
	subject     string
	sent, acked time.Time
	place       // known after the ack
}

// filterSet is sorted.
type filterSet []string

func (f filterSet) overlaps(subjects string) bool {
	return slices.ContainsFunc(f, func(filter string) bool { return wire.Overlap(filter, subjects) })
}

func (f filterSet) includes(other filterSet) bool {
	return !slices.ContainsFunc(other, func(filter string) bool { return !slices.Contains(f, filter) })
}

// afterJoin returns the filters of a consumer after a member has joined with own. Only a wider filter replaces one.
func (f filterSet) afterJoin(own filterSet) filterSet {
	if f.includes(own) {
		return f
	}
	all := slices.Clone(own)
	for _, filter := range f {
		if !slices.ContainsFunc(own, func(wider string) bool { return wire.Covers(wider, filter) }) {
			all = append(all, filter)
		}
	}
	slices.Sort(all)
	return all
}

// definition is what an operator sees of a consumer, apart from its progress. It is zero if there is no consumer.
type definition struct {
	filters filterSet
	modelSettings
}

type modelSettings struct {
	queue, paused   bool
	expire, ackWait time.Duration
}

func (d definition) exists() bool { return len(d.filters) > 0 }

// change is a call that has changed the consumer, and the progress until the next one.
type change struct {
	definition
	start        *modelStart   // of a creation, a join or a seek
	byJoin       bool          // a member has made it
	clockError   time.Duration // 0 if the change needs no clock
	began, ended time.Time
	heard        time.Time // until then, a part of the cluster may follow an earlier change

	delivered map[*modelRecord]bool
	stored    map[*modelRecord]time.Time // when a commit or an ack was confirmed
}

type modelStart struct {
	from wire.From
	at   time.Time    // for FromTime
	only *modelStream // nil: all streams
}

type modelMember struct {
	filters     filterSet
	joined      time.Time
	first, last int // the changes that it may meet; last is 0 until its consumer is deleted
	got         []*modelRecord
}

// now returns the last change.
func (m *model) now() *change { return m.history[len(m.history)-1] }

// begin adds a change before its call. The caller sets ended.
func (m *model) begin(d definition, start *modelStart) *change {
	if !m.now().exists() {
		m.used = time.Now()
	}
	m.history = append(m.history, &change{definition: d, start: start, began: time.Now(), ended: notYet, heard: notYet})
	return m.now()
}

// hear notes that the whole cluster follows the last change.
func (m *model) hear() {
	for _, c := range m.history[m.lastHeard()+1:] {
		c.heard = time.Now()
	}
}

func (m *model) lastHeard() int {
	i := len(m.history) - 1
	for m.history[i].heard.Equal(notYet) {
		i--
	}
	return i
}

// startsBefore reports whether the start of a change leaves a record to be read.
func (c *change) startsBefore(r *modelRecord) truth {
	earliest, latest := c.began, c.ended
	if c.start.from == wire.FromTime {
		earliest, latest = c.start.at, c.start.at
	}
	laterPartition := r.stream.partitions[r.partition].After(c.ended)
	switch {
	case c.start.from == wire.FromFirst, laterPartition, !r.sent.Before(latest.Add(c.clockError)):
		return yes
	case r.acked.After(earliest.Add(-c.clockError)):
		return maybe
	}
	return no
}

// owes reports whether the consumer has yet to process a record after change n. It counts the commits and acks that
// were confirmed by a time.
func (m *model) owes(r *modelRecord, n int, by time.Time) truth {
	owed, hasOffsets := yes, false
	for i, c := range m.history[1 : n+1] {
		before := m.history[i].filters
		read, reads := before.overlaps(r.stream.subjects), c.filters.overlaps(r.stream.subjects)
		newlyMatched := c.filters.overlaps(r.subject) && !before.overlaps(r.subject)
		if hasOffsets && newlyMatched && r.sent.Before(c.ended.Add(c.clockError)) {
			owed = min(owed, maybe) // all filters share one offset
		}
		switch s := c.start; {
		case !c.exists(), read && !reads:
			owed, hasOffsets = yes, false
			continue
		case !reads, s == nil, s.only != nil && s.only != r.stream:
		case !hasOffsets:
			owed = c.startsBefore(r)
		case c.byJoin: // its start counts only in newly reached streams
		case c.queue && s.from != wire.FromFirst && owed != yes: // acks stay if a queue moves forward
			owed = min(c.startsBefore(r), maybe)
		default:
			owed = c.startsBefore(r)
		}
		hasOffsets = hasOffsets || reads
		if at, ok := c.stored[r]; ok && !at.After(by) {
			owed = no
		} else if c.delivered[r] {
			owed = min(owed, maybe)
		}
	}
	if !m.history[n].filters.overlaps(r.subject) {
		return no
	}
	return owed
}

// lag returns the records that a call which began at this time must count, and how many it may count.
func (m *model) lag(s *modelStream, began time.Time) (least []place, most int) {
	for _, r := range m.records {
		if r.stream != s {
			continue
		}
		owed := m.owes(r, len(m.history)-1, began)
		if owed == yes && !r.acked.After(began) {
			least = append(least, r.place)
		}
		if owed != no {
			most++
		}
	}
	return least, most
}

// join returns a member, before its call.
func (m *model) join(filters filterSet) *modelMember {
	return &modelMember{filters: filters, joined: time.Now(), first: m.lastHeard()}
}

// deliver notes a delivery, and reports whether the member may get the record.
func (m *model) deliver(to *modelMember, r *modelRecord) (allowed bool) {
	last := len(m.history) - 1
	if to.last != 0 {
		last = to.last
	}
	for n := to.first; n <= last && !allowed; n++ {
		replaced := n+1 < len(m.history) && !r.sent.Before(m.history[n+1].heard)
		allowed = !replaced && !m.history[n].paused && m.owes(r, n, to.joined) != no
	}
	c := m.history[last]
	if c.delivered == nil {
		c.delivered = map[*modelRecord]bool{}
	}
	c.delivered[r], to.got = true, append(to.got, r)
	return allowed && to.filters.overlaps(r.stream.subjects)
}

// store notes that records were committed or acked, at the earliest after change n. So a later seek may undo that.
func (m *model) store(n int, records []*modelRecord) {
	c := m.history[n]
	if c.stored == nil {
		c.stored = map[*modelRecord]time.Time{}
	}
	for _, r := range records {
		if _, ok := c.stored[r]; !ok {
			c.stored[r] = time.Now()
		}
	}
}

// mayEnd reports whether a member may have joined a consumer that was then deleted, or that then lost one of its filters.
func (m *model) mayEnd(member *modelMember) (deleted, narrowed bool) {
	joined := false
	for _, c := range m.history[member.first:] {
		fits := c.filters.includes(member.filters)
		deleted, narrowed = deleted || joined && !c.exists(), narrowed || joined && !fits && c.exists()
		joined = joined || fits
	}
	return deleted, narrowed
}

// mayExpire reports whether a consumer with this definition may have expired by now.
func (m *model) mayExpire(d definition) bool {
	return d.expire > 0 && !d.paused && time.Since(m.used) >= d.expire
}
