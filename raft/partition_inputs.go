package raft

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/storage"
)

// An input is a partition that a consumer reads, and whose results are stored here. The leader learns the consumer's
// progress from the input's leader, in a query that the caller carries out. It needs the progress for three things:
//
//   - It releases the pins of finished records. It notes the progress before that, so a record that is unfinished in the
//     noted progress has lost no pin, and its result is new.
//   - A result of any other record without a pin may be late. But the record may also have been delivered again since
//     the progress was noted. So the batch waits for the next query, and is refused only if that confirms the end.
//   - A result with a pin of another generation waits for a query too, unless the noted progress is of its own
//     generation. If the answer has yet another one, the worker has missed a seek, and its result is late.

// inputs is what the leader knows of its inputs in the current term. Partition.mu guards it.
type inputs struct {
	noted   map[sources.Key]*notedProgress
	waiting []waitingBatch // in the order of their arrival
	arrived uint64         // how many batches have waited; it never goes back
	pinned  int            // records with a source since the last call of SourcesDue
	checked []sourced      // for reuse by checkSourcesLocked
}

type notedProgress struct {
	sources.Progress
	before   storage.Offset // where the partition ended when the query began
	released bool           // Releases has seen it
}

// waitingBatch is a batch that is not stored, and whose error depends on the next query of a source.
type waitingBatch struct {
	pending *Pending
	number  uint64 // inputs.arrived with this batch
	source  sources.Key
	records []sourced // those in doubt
}

// awaitInputLocked makes a batch wait if it has a result that may be late, and reports whether it did.
func (p *Partition) awaitInputLocked(pend *Pending, records []sourced) bool {
	var doubted []sourced
	var first *sources.Ref
	for _, r := range records {
		if !p.inputs.doubts(&r) {
			continue
		}
		if first == nil {
			first = new(*r.ref) // the caller reuses its memory
		}
		if *r.ref == *first { // the other sources have their turn when the batch is sent again
			r.ref = first
			doubted = append(doubted, r)
		}
	}
	if len(doubted) == 0 {
		return false
	}
	in := &p.inputs
	in.arrived++
	in.waiting = append(in.waiting, waitingBatch{pending: pend, number: in.arrived, source: first.Key, records: doubted})
	p.cfg.SourcesDue()
	return true
}

// doubts reports whether only a new query can decide on a result.
func (in *inputs) doubts(r *sourced) bool {
	if r.verdict != sources.Unknown {
		return r.verdict == sources.Moved
	}
	noted := in.noted[r.ref.Key]
	return noted == nil || noted.Ended.Has(r.sequence)
}

// Input describes a source that is a consumer.
type Input struct {
	sources.Summary
	Changed bool // it has stored records since the last query that succeeded
	Waiting bool // a batch waits for a query
}

// Inputs returns the sources that are consumers. It returns none unless this node leads.
func (p *Partition) Inputs() (all []Input) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term == 0 {
		return nil
	}
	var waiting map[sources.Key]bool
	for _, w := range p.inputs.waiting {
		if waiting == nil {
			waiting = make(map[sources.Key]bool)
		}
		waiting[w.source] = true
	}
	for s := range p.state.sources.Consumers {
		noted := p.inputs.noted[s.Key]
		changed := s.Unfinished > 0 && (noted == nil || uint64(noted.before) < s.End)
		all = append(all, Input{Summary: s, Changed: changed, Waiting: waiting[s.Key]})
		delete(waiting, s.Key)
	}
	for key := range waiting { // the source was forgotten after the batch had arrived
		all = append(all, Input{Key: key, Waiting: true})
	}
	return all
}

// InputQuery is one query for the progress of a source. Only one may be under way for a source and a partition.
type InputQuery struct {
	p       *Partition
	source  sources.Key
	term    storage.Term
	before  storage.Offset
	arrived uint64 // the query decides the batches up to this number
}

// QueryInput begins a query. The caller then reads the progress, with a read that sees all earlier acks and seeks, and
// calls Answer or Fail.
func (p *Partition) QueryInput(source sources.Key) InputQuery {
	p.mu.Lock()
	defer p.mu.Unlock()
	return InputQuery{p: p, source: source, term: p.term, before: p.state.end, arrived: p.inputs.arrived}
}

// Answer notes the progress, and answers the batches that have waited for it. It keeps progress.Ended. If the consumer
// does not exist, the next Releases forgets the source, unless keep is set.
func (q InputQuery) Answer(progress sources.Progress, keep bool) {
	p := q.p
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term == 0 || p.term != q.term { // another leader may have released pins by a newer progress
		return
	}
	if p.inputs.noted == nil {
		p.inputs.noted = make(map[sources.Key]*notedProgress)
	}
	p.inputs.noted[q.source] = &notedProgress{Progress: progress, before: q.before, released: keep && progress.Generation == 0}
	q.refuseLocked(ErrSourceFinished, time.Millisecond, func(r *sourced) bool {
		missedSeek := r.verdict == sources.Moved && r.ref.Generation != progress.Generation
		return missedSeek || progress.Ended.Has(r.sequence)
	})
}

// inputRetry is how long a client waits before it sends a batch again whose query has failed.
const inputRetry = 100 * time.Millisecond

// Fail ends a query without an answer. The clients send their batches again. With final, the results in doubt are
// refused, so that they do not hold up their producers' other records.
func (q InputQuery) Fail(final bool) {
	q.p.mu.Lock()
	defer q.p.mu.Unlock()
	q.refuseLocked(ErrSourceSilent, inputRetry, func(*sourced) bool { return final })
}

// refuseLocked answers the batches that wait for the query. The records that are refused get reason. A batch
// without any may be sent again after a delay.
func (q InputQuery) refuseLocked(reason error, delay time.Duration, refused func(*sourced) bool) {
	p := q.p
	p.inputs.waiting = slices.DeleteFunc(p.inputs.waiting, func(w waitingBatch) bool {
		if w.source != q.source || w.number > q.arrived {
			return false
		}
		var refusal *SourceError
		for i := range w.records {
			if r := &w.records[i]; refused(r) {
				refusal = refusal.with(reason, r)
			}
		}
		w.pending.Err = &UndecidedError{RetryAfter: delay}
		if refusal != nil {
			w.pending.Err = refusal
		}
		p.answers = append(p.answers, w.pending)
		return true
	})
	p.answerLocked()
}

// forgetInputsLocked is called when this node stops leading. It answers the waiting batches with err.
func (p *Partition) forgetInputsLocked(err error) {
	for _, w := range p.inputs.waiting {
		w.pending.Err = err
		p.answers = append(p.answers, w.pending)
	}
	p.answerLocked()
	p.inputs = inputs{arrived: p.inputs.arrived}
}

// Releases returns the commands for ChangeSources that remove what the newly noted progress has made needless.
func (p *Partition) Releases() (commands [][]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(p.inputs.noted), sources.Key.Compare) {
		switch noted := p.inputs.noted[key]; {
		case !noted.released:
			noted.released = true
			commands = append(commands, p.state.sources.Release(key, noted.Progress, uint64(noted.before))...)
		case !p.state.sources.Has(key):
			delete(p.inputs.noted, key)
		}
	}
	return commands
}
