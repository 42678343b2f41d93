package consumers

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// A job fails for good when a worker rejects it, or when it has used up its deliveries. A queue without a dead-letter
// subject keeps it as a failed job. Such a job counts as done, so it is not delivered, is no lag and does not block its
// key. But it has not ended: a redrive reopens it.

const (
	// MaxFailedRanges is how many ranges of failed jobs make a queue full in a partition. The jobs that it has taken
	// by then can still fail.
	MaxFailedRanges = 1_000_000
	// MaxReasons is how many reasons a queue keeps in a partition. Consecutive jobs that fail alike share one.
	MaxReasons = 1000
)

// RedriveSuffix turns the name of a queue into that of its tracking queue, which remembers which of its dead letters
// were redriven or discarded.
const RedriveSuffix = ".redrive"

// failedJobs is what a consumer stores about failed jobs and redrives.
type failedJobs struct {
	kept     ranges   // the failed jobs; all are done
	reasons  []Reason // the oldest first, without overlap; all within kept
	reopened ranges   // the records that a redrive has reopened; none is done
	redrives uint64   // how many commands have reopened records
	carried  uint64   // see Carried
}

// Reason says why the jobs of a range have failed.
type Reason struct {
	Range
	Deliveries uint32
	Text       string
}

// FailedJobs returns the failed jobs in r, ascending.
func (c *Consumer) FailedJobs(r Range) []Range { return c.jobs.kept.within(r) }

// FirstFailedJobs returns the first ranges of failed jobs from an offset on, at most limit.
func (c *Consumer) FirstFailedJobs(from uint64, limit int) []Range {
	return c.jobs.kept.first(from, limit)
}

// CountFailed returns the number of failed jobs in r.
func (c *Consumer) CountFailed(r Range) uint64 { return c.jobs.kept.count(r) }

// HasFailed reports whether the queue has failed jobs.
func (c *Consumer) HasFailed() bool { return len(c.jobs.kept) > 0 }

// Carried returns the offset after the failed jobs that the last seek has left in place, or 0. Below it, the queue
// delivers only what a redrive reopens.
func (c *Consumer) Carried() uint64 { return c.jobs.carried }

// FullOfFailed reports whether the queue has reached MaxFailedRanges, and so takes no later records.
func (c *Consumer) FullOfFailed() bool { return len(c.jobs.kept) >= MaxFailedRanges }

// Reasons returns the newest reasons of the failed jobs, the oldest first.
func (c *Consumer) Reasons() []Reason { return slices.Clone(c.jobs.reasons) }

// NewestReason returns the reason of the job that has failed last; ok is false if the queue has none.
func (c *Consumer) NewestReason() (why Reason, ok bool) {
	if len(c.jobs.reasons) == 0 {
		return why, false
	}
	return c.jobs.reasons[len(c.jobs.reasons)-1], true
}

// Reopened returns the first ranges from an offset on that a redrive has reopened and that are not done, at most limit.
func (c *Consumer) Reopened(from uint64, limit int) []Range {
	return c.jobs.reopened.first(from, limit)
}

// Round tells the dead letters of one record apart. It is 0 unless a redrive has reopened the record, and higher after
// each redrive of it.
func (c *Consumer) Round(offset uint64) uint64 {
	if c.jobs.reopened.has(offset) {
		return c.jobs.redrives
	}
	return 0
}

// Rejected reports whether a record is about to become a dead letter or a failed job.
func (c *Consumer) Rejected(offset uint64) bool {
	f := c.failure(offset)
	return f != nil && f.Rejected
}

// ReasonIndex finds the reason of a failed job by its offset.
type ReasonIndex []Reason

// IndexReasons returns the index of the reasons that the queue has at present.
func (c *Consumer) IndexReasons() ReasonIndex {
	return slices.SortedFunc(slices.Values(c.jobs.reasons), byStart)
}

func byStart(a, b Reason) int { return cmp.Compare(a.Start, b.Start) }

// Of returns the reason of a job. It is zero if the queue has not kept it.
func (x ReasonIndex) Of(offset uint64) Reason {
	i, found := slices.BinarySearchFunc(x, Reason{Range: Range{Start: offset}}, byStart)
	if !found {
		i--
	}
	if i < 0 || x[i].End <= offset {
		return Reason{}
	}
	return x[i]
}

// Keep makes the records of why.Range failed jobs, whatever they were before. A reason without deliveries and text is
// not stored.
func (c *Commands) Keep(id uint64, why Reason) {
	c.numbers(opKeep, id, why.Start, why.End-why.Start, uint64(why.Deliveries))
	c.b = appendString(c.b, why.Text)
}

// Finish marks the records of r as processed. Unlike Done, it includes those that a redrive has reopened.
func (c *Commands) Finish(of *Consumer, r Range) {
	if of.jobs.reopened.overlaps(r) {
		c.numbers(opFinish, of.ID, r.Start, r.End-r.Start)
	} else {
		c.Done(of.ID, r)
	}
}

// Redrive reopens the failed jobs in the ranges, which must ascend.
func (c *Commands) Redrive(id uint64, all []Range) { c.withRanges(opRedrive, id, all) }

// Reopen reopens all records in the ranges that are done. The ranges must ascend.
func (c *Commands) Reopen(id uint64, all []Range) { c.withRanges(opReopen, id, all) }

// Discard ends the failed jobs in the ranges, which must ascend.
func (c *Commands) Discard(id uint64, all []Range) { c.withRanges(opDiscard, id, all) }

// LoseFailed ends the failed jobs in r, and counts them as lost. No member is warned, because the queue would not have
// delivered them.
func (c *Commands) LoseFailed(id uint64, r Range) {
	c.numbers(opLoseFailed, id, r.Start, r.End-r.Start)
}

// rangesPerCommand keeps a command below maxEntry.
const rangesPerCommand = 1 << 13

func (c *Commands) withRanges(op byte, id uint64, all []Range) {
	for some := range slices.Chunk(setOf(all), rangesPerCommand) {
		c.numbers(op, id)
		c.b = appendRanges(c.b, some)
	}
}

// applyToJobs reads and applies a command about failed jobs. It calls reopened with the records that it reopens.
func (s *State) applyToJobs(op byte, d *decoder, reopened func(*Consumer, []Range)) {
	c := s.byID[d.number()]
	applies := func() bool { return d.err == nil && c != nil && c.Config.Kind == wire.KindQueue }
	switch op {
	case opKeep:
		why := d.reason()
		if applies() {
			c.keep(why)
		}
	case opFinish:
		r := d.span()
		if applies() {
			c.jobs.reopened.remove(r)
			c.finish(r)
		}
	case opDiscard:
		all := d.ranges()
		if applies() {
			c.jobs.remove(all)
		}
	case opLoseFailed:
		r := d.span()
		if applies() {
			c.Lost += min(c.CountFailed(r), math.MaxUint64-c.Lost)
			c.jobs.remove(ranges{r})
		}
	case opRedrive, opReopen:
		all := d.ranges()
		if !applies() {
			return
		}
		if op == opRedrive {
			all = c.jobs.kept.common(all)
		}
		all = c.reopen(all)
		if len(all) > 0 {
			reopened(c, all)
		}
	}
}

// keep makes the records of why.Range failed jobs.
func (c *Consumer) keep(why Reason) {
	j := &c.jobs
	j.reopened.remove(why.Range)
	c.finish(why.Range)
	if j.kept.overlaps(why.Range) {
		j.removeReasons(ranges{why.Range})
	}
	j.kept.add(why.Range)
	if why.Deliveries == 0 && why.Text == "" {
		return
	}
	if n := len(j.reasons); n > 0 {
		last := &j.reasons[n-1]
		if last.End == why.Start && last.Deliveries == why.Deliveries && last.Text == why.Text {
			last.End = why.End
			return
		}
	}
	j.reasons = append(j.reasons, why)
	j.limitReasons()
}

// reopen makes those records of all unprocessed that are done, and returns them. The floor falls to the first one.
func (c *Consumer) reopen(all ranges) ranges {
	if len(all) > 0 && all[0].Start < c.Floor {
		c.done = slices.Insert(c.done, 0, Range{all[0].Start, c.Floor})
		c.Floor = all[0].Start
	}
	all = c.done.common(all)
	if len(all) == 0 {
		return nil
	}
	c.done.removeAll(all)
	c.jobs.remove(all)
	c.jobs.reopened.addAll(all)
	c.jobs.redrives++
	return all
}

// remove removes failed jobs with their reasons.
func (j *failedJobs) remove(all ranges) {
	j.kept.removeAll(all)
	j.removeReasons(all)
}

func (j *failedJobs) removeReasons(of ranges) {
	var left []Reason
	for _, why := range j.reasons {
		for _, part := range of.missing(why.Range) {
			why.Range = part
			left = append(left, why)
		}
	}
	j.reasons = left
	j.limitReasons()
}

func (j *failedJobs) limitReasons() {
	extra := max(len(j.reasons)-MaxReasons, 0)
	clear(j.reasons[:extra])
	j.reasons = j.reasons[extra:]
}

// below returns the failed jobs that a seek to an offset leaves. The queue delivers the others again.
func (j *failedJobs) below(offset uint64) failedJobs {
	rest := failedJobs{kept: slices.Clone(j.kept), reasons: j.reasons}
	rest.remove(setOf([]Range{{offset, math.MaxUint64}}))
	if n := len(rest.kept); n > 0 {
		rest.carried = rest.kept[n-1].End
	}
	return rest
}

func (j *failedJobs) used() bool { return len(j.kept) > 0 || j.redrives > 0 || j.carried > 0 }

func appendFailedJobs(b []byte, j *failedJobs) []byte {
	b = appendRanges(appendRanges(b, j.kept), j.reopened)
	b = binary.AppendUvarint(b, j.redrives)
	b = binary.AppendUvarint(b, j.carried)
	b = binary.AppendUvarint(b, uint64(len(j.reasons)))
	for _, why := range j.reasons {
		for _, n := range []uint64{why.Start, why.End - why.Start, uint64(why.Deliveries)} {
			b = binary.AppendUvarint(b, n)
		}
		b = appendString(b, why.Text)
	}
	return b
}

// failedJobs reads the failed jobs of c from a snapshot, and checks that they fit its progress.
func (d *decoder) failedJobs(c *Consumer) {
	j := &c.jobs
	j.kept = d.ranges()
	j.reopened = d.ranges()
	j.redrives = d.number()
	j.carried = d.number()
	for range d.count() {
		j.reasons = append(j.reasons, d.reason())
	}
	valid := len(j.reasons) <= MaxReasons && (len(j.reopened) == 0 || j.redrives > 0)
	valid = valid && (c.Config.Kind == wire.KindQueue || !j.used())
	for _, r := range j.kept {
		valid = valid && c.Next(r.Start) >= r.End
	}
	for _, r := range j.reopened {
		valid = valid && r.Start >= c.Floor && !c.done.overlaps(r)
	}
	end := uint64(0)
	for _, why := range c.IndexReasons() {
		valid = valid && why.Start >= end && j.kept.next(why.Start) >= why.End
		end = why.End
	}
	if !valid {
		d.fail("the failed jobs of consumer %q do not fit its progress", c.Name)
	}
}

func (d *decoder) reason() Reason {
	return Reason{Range: d.span(), Deliveries: d.number32(), Text: d.string()}
}
