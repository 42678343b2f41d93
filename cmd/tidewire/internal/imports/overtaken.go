package imports

import "context"

// Two runs of one import can be active at the same time. A partition refuses a line that a checkpoint of the other run
// covers, without comparing it. The run must then match that checkpoint before it takes the line for stored.

// catchUpLocked reads the partitions again if lines are overtaken or duplicates. Either these lines are stored
// afterwards, or the horizon is set.
func (r *Run[S]) catchUpLocked(ctx context.Context) error {
	if r.doubted == 0 {
		return nil
	}
	if err := r.waitLocked(ctx, func() bool { return r.flying == 0 }); err != nil {
		return err
	}
	for _, st := range r.streams {
		r.mu.Unlock()
		has, err := st.read(ctx, &r.options)
		r.mu.Lock()
		if err != nil {
			return err
		}
		passed, err := st.plan.learn(has)
		if err != nil {
			return err
		}
		if err := r.checkDuplicatesLocked(ctx, st, has); err != nil {
			return err
		}
		if err := r.checkOvertakenLocked(st, passed); err != nil {
			return err
		}
		if st.plan.expects() > 0 {
			r.horizon = max(r.horizon, st.plan.reach)
		}
	}
	if r.horizon == 0 {
		r.trustLocked()
	}
	return nil
}

// checkOvertakenLocked makes sure that a checkpoint covers each overtaken line of a stream, and compares those among
// these checkpoints that the plan has passed.
func (r *Run[S]) checkOvertakenLocked(st *stream, passed []checkpoint) error {
	covering := make(map[uint64]bool) // by the line of the checkpoint
	for t := r.ledger.start; t < r.ledger.end; t++ {
		e := r.ledger.at(t)
		if e.stream != st || e.state != overtaken {
			continue
		}
		finished := st.plan.finished[e.partition]
		if finished < e.line { // the partition has forgotten the import meanwhile
			return ErrOvertaken
		}
		covering[finished] = true
		e.state = covered
	}
	for _, c := range passed {
		if covering[c.line] && !r.ledger.has(c.mark) {
			return &ConflictError{Difference: DiffersUpTo, Line: c.line}
		}
	}
	return nil
}

// trustLocked takes the covered lines for stored, after the input has matched their checkpoints.
func (r *Run[S]) trustLocked() {
	for t := r.ledger.start; t < r.ledger.end; t++ {
		if e := r.ledger.at(t); e.state == covered {
			e.state = stored
			r.doubted--
		}
	}
	r.advanceLocked()
}
