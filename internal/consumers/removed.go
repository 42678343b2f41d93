package consumers

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// removedJobs are deliveries from an earlier leader that workers still process, but whose records are gone: compaction,
// a TTL or an erasure has removed them before this leader could read them. Until such a job ends, the records of its
// key wait. Any result ends it, even a failure, because it cannot be redelivered.
type removedJobs struct {
	jobs []record       // by ascending offset
	keys map[uint64]int // how many of them have each key
}

// ClaimRemoved accepts a worker's claims of running jobs whose records the queue does not have.
func (q *Queue) ClaimRemoved(w *Worker, claims []wire.Claim, now int64) {
	removed := &q.removed
	for _, c := range claims {
		if _, found := q.find(c.Offset); found || !c.Running() {
			// A record that the queue has is handled by Claim, and a claim that is not running holds back no key.
			continue
		}
		due := now + c.Wait.Milliseconds()
		removed.jobs = append(removed.jobs, record{offset: c.Offset, key: c.Key, worker: w, due: due})
		q.wakeAt(due)
		if removed.keys == nil {
			removed.keys = make(map[uint64]int)
		}
		if c.Key != 0 {
			removed.keys[c.Key]++
		}
	}
	slices.SortFunc(removed.jobs, func(a, b record) int { return cmp.Compare(a.offset, b.offset) })
}

// RunningRemoved returns the offsets of the removed jobs, ascending. The state may have them as done, but their workers
// can still publish results. They include claims of jobs that another worker has finished, because only the log can
// tell those apart.
func (q *Queue) RunningRemoved() (offsets []uint64) {
	for _, job := range q.removed.jobs {
		offsets = append(offsets, job.offset)
	}
	return offsets
}

// settleRemoved applies a worker's answer c to its removed jobs in r, and returns how many it has there.
func (q *Queue) settleRemoved(w *Worker, r Range, c *wire.Consumed, now int64) (held int) {
	i, _ := search(q.removed.jobs, r.Start)
	j, _ := search(q.removed.jobs, r.End)
	q.endRemoved(i, max(i, j), func(job *record) bool {
		if job.worker != w {
			return false
		}
		held++
		if c.Outcome == wire.OutcomeExtend {
			job.due = now + cmp.Or(c.Delay.Milliseconds(), q.ackWait())
			q.wakeAt(job.due)
		}
		return c.Outcome != wire.OutcomeExtend && c.Outcome != wire.OutcomeBegun
	})
	return held
}

// expireRemoved ends the removed jobs whose ack deadline has passed.
func (q *Queue) expireRemoved(now int64) {
	q.endRemoved(0, len(q.removed.jobs), func(job *record) bool { return job.due <= now })
	for _, job := range q.removed.jobs {
		q.wakeAt(job.due)
	}
}

// endRemoved ends each job of q.removed.jobs[i:j] for which ends returns true.
func (q *Queue) endRemoved(i, j int, ends func(*record) bool) {
	removed := &q.removed
	kept := i
	for k := i; k < j; k++ {
		if job := &removed.jobs[k]; !ends(job) {
			removed.jobs[kept] = *job
			kept++
		} else if job.key != 0 {
			removed.keys[job.key]--
			q.scanFrom = 0 // a record that waited for this job may be deliverable now
		}
	}
	removed.jobs = slices.Delete(removed.jobs, kept, j)
	if len(removed.jobs) == 0 {
		*removed = removedJobs{}
	}
}
