package saved

import (
	"math"
	"slices"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// NeedsFailedJobs reports whether only a cluster that keeps failed jobs can store the consumer.
func (c *Consumer) NeedsFailedJobs() bool { return len(c.Failed) > 0 || c.Config.DiscardFailed }

// Ended returns the offsets that are done, without the failed jobs.
func (p *Progress) Ended() offsets.Set {
	done := setOf(slices.Concat([]consumers.Range{{End: p.Floor}}, p.Done))
	return done.Without(setOf(p.Failed))
}

// RemoveFailed removes failed jobs with their reasons. It does not change which offsets are done.
func (p *Progress) RemoveFailed(jobs offsets.Set) {
	p.Failed = rangesOf(setOf(p.Failed).Without(jobs))
	var left []consumers.Reason
	for _, why := range p.Reasons {
		for _, part := range (offsets.Set{offsets.Range(why.Range)}).Without(jobs) {
			why.Range = consumers.Range(part)
			left = append(left, why)
		}
	}
	p.Reasons = left
}

// addFailed adds the failed jobs of other that p lacks, with their reasons.
func (p *Progress) addFailed(other Progress) {
	other.RemoveFailed(setOf(p.Failed))
	p.Failed = rangesOf(offsets.Union(setOf(p.Failed), setOf(other.Failed)))
	p.Reasons = slices.Concat(p.Reasons, other.Reasons)
}

// Start returns the offset at which Create puts the consumer: Floor, or the first failed job if that is lower. So no
// failed job counts as ended before Advance or Follow has added the rest.
func (p *Progress) Start() uint64 {
	if len(p.Failed) > 0 {
		return min(p.Floor, p.Failed[0].Start)
	}
	return p.Floor
}

// AdvanceFailed appends to out the commands that give a consumer the failed jobs and the reasons that it lacks. They
// must precede any command that marks these jobs as done: if the log ends between the two, the jobs have ended.
func (p *Progress) AdvanceFailed(to *consumers.Consumer, out *consumers.Commands) {
	for _, r := range p.Failed {
		for _, part := range (offsets.Set{offsets.Range(r)}).Without(setOf(to.FailedJobs(r))) {
			out.Keep(to.ID, consumers.Reason{Range: consumers.Range(part)})
		}
	}
	known := to.IndexReasons()
	for _, why := range p.Reasons {
		if known.Of(why.Start) != why {
			out.Keep(to.ID, why)
		}
	}
}

// Reopened returns the records of a consumer that a redrive has reopened, and that are not done.
func Reopened(c *consumers.Consumer) offsets.Set { return setOf(c.Reopened(0, math.MaxInt)) }

func setOf(all []consumers.Range) (s offsets.Set) {
	for _, r := range all {
		s.Append(offsets.Range(r))
	}
	return s
}

func rangesOf(s offsets.Set) (all []consumers.Range) {
	for _, r := range s {
		all = append(all, consumers.Range(r))
	}
	return all
}
