package diagnose

import (
	"math"
	"sort"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// nearLimit is the fraction of a retention limit at which a consumer's oldest unprocessed record is in danger.
	nearLimit = 0.75
	// burstAge is how old that record must be before a limit of size or number endangers a consumer with members. A
	// burst can fill a small stream at once.
	burstAge = 10 * time.Second
	// freshLoss is for how long a loss is a problem after a client has learned of it. Then it is a note.
	freshLoss = 30 * time.Second
)

// limit is a kind of retention limit. Its value is the flag that sets the limit.
type limit string

const (
	ageLimit    limit = "--max-age"
	sizeLimit   limit = "--max-bytes"
	numberLimit limit = "--max-records"
)

// adviseKeeping adds a command that raises the stream's retention limits, each until the consumer's backlog takes at
// most half of it. The limit toDouble is at least doubled.
func (s *Snapshot) adviseKeeping(f *Finding, text string, st *Stream, c *adminv1.Consumer, toDouble limit) {
	// fractions says how much of each limit the backlog takes.
	fractions := map[limit]float64{toDouble: 1}
	for _, p := range partitionsIn(c, st) {
		if p.Lag.GetRecords()+p.Delayed > 0 {
			s.eachLimit(st, p, func(l limit, fraction float64) { fractions[l] = max(fractions[l], fraction) })
		}
	}
	r := st.Retention
	args := []any{"stream", "edit", operand(st.Name)}
	if age := r.GetMaxAge().AsDuration(); age > 0 {
		fractions[ageLimit] = max(fractions[ageLimit], float64(longestDelay(c, st))/float64(age))
	}
	if times := math.Ceil(2 * fractions[ageLimit]); times > 1 {
		args = append(args, ageLimit, prose.Duration(time.Duration(times)*r.MaxAge.AsDuration()))
	}
	if times := math.Ceil(2 * fractions[sizeLimit]); times > 1 {
		args = append(args, sizeLimit, units.BytesText(int64(times)*int64(r.MaxBytes)))
	}
	if times := math.Ceil(2 * fractions[numberLimit]); times > 1 {
		args = append(args, numberLimit, uint64(times)*r.MaxRecords)
	}
	f.do(text, args...)
}

// nearestLimit returns the retention limit that is closest to deleting the consumer's oldest unprocessed record in p,
// and the fraction of that limit which the record has reached.
func (s *Snapshot) nearestLimit(st *Stream, p *adminv1.ConsumerPartition) (l limit, fraction float64) {
	s.eachLimit(st, p, func(other limit, near float64) {
		if near > fraction || l == "" {
			l = other
			fraction = near
		}
	})
	return l, fraction
}

// eachLimit calls visit for each retention limit that can delete the consumer's oldest unprocessed record in p. It passes
// the fraction of the limit that the record has reached.
func (s *Snapshot) eachLimit(st *Stream, p *adminv1.ConsumerPartition, visit func(l limit, fraction float64)) {
	consider := func(l limit, used, most float64) {
		if most > 0 {
			visit(l, used/most)
		}
	}
	consider(ageLimit, float64(s.storedFor(p)), float64(st.Retention.GetMaxAge().AsDuration()))
	if st.KeepsWhenFull || p.HighWatermark <= p.StartOffset {
		return
	}
	var g Group
	if int(p.Partition) < len(st.Groups) {
		g = st.Groups[p.Partition]
	}
	// The limits of size and number delete the oldest unprocessed record when the backlog, which begins with it, exceeds
	// them. The backlog's size is estimated from the mean size of a record.
	oldest := max(p.Position, p.StartOffset, p.Oldest.GetOffset())
	backlog := float64(g.Skipped.Records(oldest, p.HighWatermark))
	consider(numberLimit, backlog, float64(st.Retention.GetMaxRecords()))
	if int(p.Partition) < len(st.Groups) {
		stored := float64(max(g.Skipped.Records(p.StartOffset, p.HighWatermark), 1))
		consider(sizeLimit, backlog*float64(g.Bytes)/stored, float64(st.Retention.GetMaxBytes()))
	}
}

// storedFor is how long a partition has had the oldest record of a consumer's lag.
func (s *Snapshot) storedFor(p *adminv1.ConsumerPartition) time.Duration {
	if p.Lag.GetOldest() == nil {
		return 0
	}
	return s.Now.Sub(p.Lag.Oldest.AsTime()) + p.OldestDelay.AsDuration()
}

// partitionsIn returns the partitions of a consumer in one stream. The node sorts them by the names of their streams.
func partitionsIn(c *adminv1.Consumer, st *Stream) []*adminv1.ConsumerPartition {
	all := c.PartitionStates
	start := sort.Search(len(all), func(i int) bool { return all[i].Stream >= st.Name })
	end := sort.Search(len(all), func(i int) bool { return all[i].Stream > st.Name })
	return all[start:end]
}

// nearestLimitIn does what nearestLimit does, over all partitions of a stream. at is the partition in which the
// consumer is nearest to a limit, or nil if it has no backlog in the stream.
func (s *Snapshot) nearestLimitIn(
	st *Stream, c *adminv1.Consumer,
) (l limit, fraction float64, at *adminv1.ConsumerPartition) {
	for _, p := range partitionsIn(c, st) {
		other, near := s.nearestLimit(st, p)
		if p.Lag.GetRecords()+p.Delayed > 0 && (at == nil || near > fraction) {
			l = other
			fraction = near
			at = p
		} else if l == "" {
			l = other
		}
	}
	return l, fraction, at
}

// examineLosing warns if retention will delete records that a consumer has not processed.
func (s *Snapshot) examineLosing(found *Findings, c *adminv1.Consumer) {
	if since, lost := sinceLost(c); lost && since < freshLoss {
		return // examineLost says more
	}
	for _, st := range s.StreamsOf(c) {
		if age := st.Retention.GetMaxAge().AsDuration(); age > 0 && longestDelay(c, st) >= age { // the limit was lowered
			f := found.add(levelWarning, "consumer-losing", AboutConsumer(c),
				"Queue %s will lose delayed records of stream %s before they are due.", c.Name, st.Name).
				because("The stream %s, and the longest delay is %s.", st.keeps(), prose.Duration(longestDelay(c, st)))
			s.adviseKeeping(f, "Keep records for longer:", st, c, ageLimit)
			continue
		}
		l, fraction, p := s.nearestLimitIn(st, c)
		if p == nil || l == "" {
			continue
		}
		beyondBurst := l == ageLimit || (len(c.Members) == 0 && !p.Rejoining) || s.Lag(c) >= burstAge || p.Delayed > 0
		near := fraction >= nearLimit && beyondBurst
		forecast := s.Forecasts.Of(c.Name, st.Name)
		when := "soon"
		switch expected := forecast.GetLosesTime(); {
		case !near && (expected == nil || !forecast.Warns):
			continue
		case near && fraction >= 1:
			when = "at any moment"
		case expected != nil:
			when = "in " + prose.Roughly(max(expected.AsTime().Sub(s.Now), 0))
		case forecast != nil:
			when = "if it falls further behind"
		}
		f := found.add(levelWarning, "consumer-losing", AboutConsumer(c),
			"Consumer %s may lose records of stream %s %s.", c.Name, st.Name, when).
			because("The stream %s, whether consumers have processed the records or not.", st.keeps())
		if near {
			f.because("In partition %d, the oldest unprocessed record has reached %.0f%% of that.",
				p.Partition, 100*fraction)
		}
		s.adviseKeeping(f, "Keep more until the consumer has caught up:", st, c, l)
	}
}

// longestDelay returns the longest delay among the records of a stream that a queue holds back.
func longestDelay(c *adminv1.Consumer, st *Stream) (longest time.Duration) {
	for _, p := range partitionsIn(c, st) {
		longest = max(longest, p.LongestDelay.AsDuration())
	}
	return longest
}

// sinceLost returns the time since a consumer last lost records. known is false if no leader has seen that.
func sinceLost(c *adminv1.Consumer) (since time.Duration, known bool) {
	for _, p := range c.PartitionStates {
		if p.SinceLost != nil && (!known || p.SinceLost.AsDuration() < since) {
			since = p.SinceLost.AsDuration()
			known = true
		}
	}
	return since, known
}

// examineLost reports the records that were deleted before a consumer had processed them.
func (s *Snapshot) examineLost(found *Findings, c *adminv1.Consumer) {
	var most *adminv1.ConsumerPartition
	atLeast := uint64(0)
	for _, p := range c.PartitionStates {
		atLeast += p.LostAtLeast
		if p.Lost > most.GetLost() {
			most = p
		}
	}
	if most == nil {
		return
	}
	since, known := sinceLost(c)
	level := LevelProblem
	what := "has lost "
	switch {
	case atLeast == 0:
		level = levelWarning
		what = "may have lost up to "
	case atLeast < c.Lost:
		what = "has lost between " + prose.Count(atLeast) + " and "
	}
	st := s.Named[most.Stream]
	cause := "Retention or a purge"
	limited := st != nil && len(st.limits()) > 0
	if !limited {
		cause = "A purge or an earlier limit of the stream"
	}
	if !known || since >= freshLoss || !limited {
		level = levelNote
	}
	f := found.add(level, "consumer-lost", AboutConsumer(c), "Consumer %s %s%s.", c.Name, what,
		prose.Plural(c.Lost, "record")).
		because("%s deleted them before the consumer had processed them.", cause)
	if atLeast < c.Lost {
		f.because("Some may not have matched its filters, or may have been removed before.")
	}
	if since >= freshLoss {
		f.because("That was %s ago.", prose.Roughly(since))
	}
	if limited {
		f.because("Stream %s %s.", st.Name, st.keeps())
		if l, _, _ := s.nearestLimitIn(st, c); l != "" {
			s.adviseKeeping(f,
				"If it was retention, keep enough for the consumer's longest outage or lag, for example:", st, c, l)
		}
	}
	if known && since == 0 && len(c.Members) == 0 {
		f.do("Start its application. It learns which records are missing, and continues with the oldest remaining one.")
	}
	f.do("See where it has lost them. A backup may still have them:", "consumer", "show", operand(c.Name))
}
