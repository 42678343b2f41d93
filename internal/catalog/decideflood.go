package catalog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// A "flood" is a stream that is written so fast that it is about to fill a disk. The autopilot gives it a rate limit.

const (
	// floodWithin is how soon a disk must be full before the autopilot sets a rate limit. Looking further ahead would
	// throttle peaks that pass by themselves. If the disk is full within adviseWithin, the autopilot only warns.
	floodWithin  = 10 * time.Minute
	adviseWithin = time.Hour
	// spendOver is the time in which a throttled stream would use up the free space, if its limit stayed.
	spendOver = 24 * time.Hour
	// reviewsPerLift is how often the autopilot adjusts a limit within Limits.LiftAfter.
	reviewsPerLift = 3
	// throttledFor is how long a stream counts as throttled after a publisher has had to wait.
	throttledFor = time.Minute
)

// limitFloods gives a rate limit to a stream that is about to fill a disk, and adjusts or lifts the limits that streams
// have. It moves nothing, so it works in a cluster of any size, and waits for no move.
func (d *decider) limitFloods() {
	for _, id := range slices.Sorted(maps.Keys(d.CurrentAutopilot().Throttles)) {
		d.reviewLimit(id)
	}
	hasStep := make(map[uint64]bool) // the streams that already have a step, by id
	for _, id := range d.fillingNodes() {
		n := d.observed.Nodes[id]
		st := d.Streams[n.Filling]
		if st == nil || hasStep[st.ID] || st.Deleted != 0 || st.Restoring {
			continue
		}
		// reviewLimit has handled the streams that have a limit. A stream that retention stops in time needs none.
		if d.Throttle(st.ID).Rate != 0 || d.boundedBySize(st) {
			continue
		}
		// The forecast may lag, or be due to other streams and files. So the stream's present rate alone must use at
		// least half of the free space until the disk is expected to be full.
		rate, _ := d.rateAt(st, id)
		seconds := max(n.FullAfter, floodWithin).Seconds()
		if 2*rate*seconds < float64(n.Capacity-n.Used) {
			continue
		}
		hasStep[st.ID] = true
		d.addFirstLimit(st, id, fmt.Sprintf(
			"One stream writes %s/s to the disk of node %d, which will be full in about %s.",
			prose.Size(int64(rate)), id, prose.Roughly(n.FullAfter)))
	}
}

// fillingNodes returns the nodes whose disks will be full within adviseWithin, the soonest first.
func (d *decider) fillingNodes() []uint64 {
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(d.observed.Nodes)), func(id uint64) bool {
		n := d.observed.Nodes[id]
		return !n.answers() || n.Capacity == 0 || n.FullAfter <= 0 || n.FullAfter > adviseWithin
	})
	slices.SortStableFunc(ids, func(a, b uint64) int {
		return cmp.Compare(d.observed.Nodes[a].FullAfter, d.observed.Nodes[b].FullAfter)
	})
	return ids
}

// addFirstLimit adds the step that gives a stream its first rate limit, unless the operator's limit is as low.
func (d *decider) addFirstLimit(st *Stream, node uint64, reason string) {
	_, free := d.freeFor(st)
	a := Action{Kind: KindFlood, Node: node, Reason: reason, Stream: st.ID, Throttle: throttleOf(st, 0, free)}
	if st.RateLimit != 0 && st.RateLimit <= a.Throttle.Rate {
		return
	}
	rate := prose.Size(a.Throttle.Rate)
	status := StatusWould
	switch {
	case d.observed.Nodes[node].FullAfter > floodWithin:
		a.Change = fmt.Sprintf("That may pass, so the autopilot sets no limit until %s are left.",
			prose.Roughly(floodWithin))
		status = StatusWaits
	case d.mode == ModeOn && d.CurrentAutopilot().Throttling:
		a.Change = fmt.Sprintf("The autopilot limits it to %s/s.", rate)
		status = StatusDue
	default:
		a.Change = fmt.Sprintf("The autopilot would limit it to %s/s.", rate)
	}
	d.steps = append(d.steps, Step{Action: a, Status: status})
}

// reviewLimit lifts or adjusts the autopilot's rate limit of a stream, or reports that it stays.
func (d *decider) reviewLimit(id uint64) {
	st := d.Streams[id]
	current := d.Throttle(id)
	a := Action{Kind: KindFloodOver, Stream: id, Change: "The autopilot lifts its own limit."}
	age := d.now.Sub(time.UnixMilli(current.Time)).Abs()
	if st == nil || st.Deleted != 0 {
		a.Reason = "A throttled stream was deleted."
		d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
		return
	}
	node, free := d.freeFor(st)
	a.Node = node
	switch {
	case st.RateLimit != 0 && st.RateLimit <= current.Rate:
		a.Reason = "An operator has given a throttled stream a limit that is as low."
	case node != 0 && d.boundedBySize(st):
		a.Reason = "The size limit of a throttled stream keeps it from filling a disk."
	case min(d.observed.unthrottled(id), age) >= d.observed.LiftAfter:
		// Only the time since the limit was set counts. Without the minimum, a new limit could be lifted before any
		// publisher has had to wait for it.
		a.Reason = fmt.Sprintf("A throttled stream has stayed below its limit for %s.",
			prose.Roughly(d.observed.LiftAfter))
	default:
		d.adjustLimit(st, node, free, age)
		return
	}
	d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
}

// boundedBySize reports whether retention by size stops a stream before it has used half of the free space of any known
// disk.
func (d *decider) boundedBySize(st *Stream) bool {
	if st.Retention.MaxBytes == 0 {
		return false
	}
	// Retention deletes whole segments, and the active one is allocated in advance.
	maxBytes := float64(st.Retention.MaxBytes) + 2*float64(d.observed.SegmentBytes)
	growth := make(map[uint64]float64)
	for i := range st.Partitions {
		p := &st.Partitions[i]
		for _, id := range p.Nodes {
			size := float64(d.observed.Nodes[id].Replicas[p.Group])
			if size > maxBytes { // retention has not run yet, or may not delete
				return false
			}
			growth[id] += maxBytes - size
		}
	}
	for id, bytes := range growth {
		if n := d.observed.Nodes[id]; n.answers() && n.Capacity > 0 && 2*bytes > float64(n.Capacity-n.Used) {
			return false
		}
	}
	return true
}

// adjustLimit fits the rate limit of a stream to the free space. It does so periodically, and at once if half of the
// free space is gone. age is the time since the limit was set.
func (d *decider) adjustLimit(st *Stream, node uint64, free float64, age time.Duration) {
	current := d.Throttle(st.ID)
	a := Action{
		Kind:     KindFlood,
		Node:     node,
		Stream:   st.ID,
		Throttle: current,
		Reason:   "One stream would fill a disk without a rate limit.",
	}
	due := age >= d.observed.LiftAfter/reviewsPerLift || free < float64(current.Free)/2
	atLimit := d.observed.Time.Sub(d.observed.Throttled[st.ID]) <= throttledFor
	// The estimate below assumes that the stream has published at its limit since the limit was set. So it needs a
	// stream that is at its limit, and a disk that is known.
	if due && atLimit && node != 0 && age > 0 {
		// Published bytes that have not made the disk fuller were freed by retention or compaction. A move or a larger
		// disk frees space only once, so the estimate is at most twice the current limit.
		freed := float64(current.Rate) + (free-float64(current.Free))/age.Seconds()
		a.Throttle = throttleOf(st, min(max(freed, 0), 2*float64(current.Rate)), free)
	}

	rate := prose.Size(a.Throttle.Rate)
	if a.Throttle.Rate != current.Rate {
		a.Change = fmt.Sprintf("The autopilot changes its limit from %s/s to %s/s.", prose.Size(current.Rate), rate)
		d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
	} else {
		a.Change = fmt.Sprintf("The autopilot limits it to %s/s, until it has stayed below that for %s.",
			rate, prose.Roughly(d.observed.LiftAfter))
		d.steps = append(d.steps, Step{Action: a, Status: StatusDoing})
	}
}

// throttleOf returns the rate limit for a stream. free is how many more bytes its disks can take, and freed how many
// bytes a second retention and compaction delete.
func throttleOf(st *Stream, freed, free float64) Throttle {
	// Spread the free space over the time in which it is used up. With a maximum age, a stream holds only the records
	// of that time, so a rate that fills the disk no sooner is enough.
	over := spendOver
	if age := st.Retention.MaxAge; age > 0 {
		over = min(over, age)
	}
	// Round down to a multiple of the smallest limit.
	rate := uint64(freed+free/over.Seconds()) / wire.LeastRateLimit * wire.LeastRateLimit
	return Throttle{Rate: max(rate, wire.LeastRateLimit), Free: int64(free)}
}

// freeFor returns the node whose disk a stream fills first, and after how many more published bytes. The node is 0 if
// no disk of the stream is known.
func (d *decider) freeFor(st *Stream) (node uint64, free float64) {
	for _, id := range slices.Sorted(maps.Keys(d.observed.Nodes)) {
		n := d.observed.Nodes[id]
		if _, share := d.rateAt(st, id); share > 0 && n.answers() && n.Capacity > 0 {
			if bytes := float64(max(n.Capacity-n.Used, 0)) / share; node == 0 || bytes < free {
				node = id
				free = bytes
			}
		}
	}
	return node, free
}

// rateAt returns the rate at which a node stores the records of a stream, in bytes a second, and its share of the
// stream's total rate. The share is at least the fraction of the partitions that the node holds, because the partitions
// of a throttled stream take turns, so some may be idle at the moment.
func (d *decider) rateAt(st *Stream, node uint64) (rate, share float64) {
	var all, held float64
	for i := range st.Partitions {
		p := &st.Partitions[i]
		all += d.observed.Rates[p.Group]
		if slices.Contains(p.Nodes, node) {
			rate += d.observed.Rates[p.Group]
			held++
		}
	}
	return rate, max(held/float64(len(st.Partitions)), rate/max(all, 1))
}
