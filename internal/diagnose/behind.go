package diagnose

import (
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// arrivalRate is how many records the streams of a consumer get in a second.
func (s *Snapshot) arrivalRate(c *adminv1.Consumer) (rate float64) {
	for _, st := range s.StreamsOf(c) {
		rate += st.Activity.PublishedRecords
	}
	return rate
}

// hotShare returns the fraction of a stream's records that a partition gets, if the partition is hot: it gets three
// times its even share, or 70%. Otherwise it returns 0.
func (st *Stream) hotShare(partition uint32) float64 {
	if st == nil || int(partition) >= len(st.Groups) || len(st.Groups) == 1 || st.Activity.PublishedRecords == 0 {
		return 0
	}
	share := st.Groups[partition].Records / st.Activity.PublishedRecords
	if share >= min(0.7, 3/float64(len(st.Groups))) {
		return share
	}
	return 0
}

// explainBehind adds a finding for a consumer that makes progress but lags. The remedy depends on where the lag is: a
// hot key, one slow member, too few partitions, or too few members.
func (s *Snapshot) explainBehind(found *Findings, c *adminv1.Consumer) *Finding {
	f := found.add(levelWarning, "consumer-behind", AboutConsumer(c), "Consumer %s lags by %s.",
		c.Name, prose.Roughly(s.Lag(c))).
		because("It has %s. It processes %s, and its streams get %s.",
			s.describeLag(c), prose.Rate(c.Speed), prose.Rate(s.arrivalRate(c)))
	if forecast := s.Forecasts.Of(c.Name, c.Streams...); forecast.GetCaughtUpTime() != nil {
		f.because("By the forecast it catches up in %s.",
			prose.Roughly(max(forecast.CaughtUpTime.AsTime().Sub(s.Now), 0)))
	} else if forecast != nil {
		f.because("By the forecast it does not catch up within a week.")
	}
	var worst *adminv1.ConsumerPartition
	for _, p := range c.PartitionStates {
		if worst == nil || p.Lag.GetRecords() > worst.Lag.GetRecords() {
			worst = p
		}
	}
	enoughMembers := c.Queue == nil && len(c.Members) >= int(c.Partitions) // more members would get nothing
	switch st := s.Named[worst.GetStream()]; {
	case worst.GetCrowding() > mostCrowding && (c.Queue != nil || enoughMembers):
		f.because("%.0f%% of the records that wait in %s/%d have one key, or one subject and no key. They stay in order, so neither more members nor more partitions help.",
			100*worst.Crowding, worst.Stream, worst.Partition).
			do("Make its application faster, or have the publishers use more keys. " + spreading)
	case c.Queue == nil && st.hotShare(worst.GetPartition()) > 0:
		f.because("Partition %s/%d gets %.0f%% of the stream's records, probably for a hot key. Only one member reads it, so more members do not help.",
			worst.Stream, worst.Partition, 100*st.hotShare(worst.Partition)).
			do("Have the publishers spread their keys, or make its application faster. " + spreading)
	case c.Queue == nil && worst.GetOwner() != "" && hasOtherOwner(c, worst.Owner) &&
		float64(lagOf(c, worst.Owner)) > mostCrowding*float64(c.Lag.Records):
		f.because("Member %s has %s of them, and the others keep up.", worst.Owner, prose.Count(lagOf(c, worst.Owner))).
			do("Look at that member and its machine. See its partitions:", "consumer", "show", operand(c.Name))
	case enoughMembers && st != nil && worst.Crowding > 0:
		f.do("Make its application faster. Only one member reads each partition, so more members need more partitions. New records would spread over them:",
			"stream", "edit", operand(st.Name), "--partitions", 2*st.Partitions)
	case enoughMembers:
		f.do("Make its application faster. See where it lags:", "consumer", "show", operand(c.Name))
	default:
		f.do("Make its application faster, or run more instances of it. See where it lags:",
			"consumer", "show", operand(c.Name))
	}
	return f
}

func hasOtherOwner(c *adminv1.Consumer, member string) bool {
	return slices.ContainsFunc(c.PartitionStates, func(p *adminv1.ConsumerPartition) bool {
		return p.Owner != "" && p.Owner != member
	})
}

// lagOf returns the lag in the partitions of one member.
func lagOf(c *adminv1.Consumer, member string) (records uint64) {
	for _, p := range c.PartitionStates {
		if p.Owner == member {
			records += p.Lag.GetRecords()
		}
	}
	return records
}

const spreading = "Publishers can spread keyless records that need no order: pub --spread, or client.Spread in Go."
