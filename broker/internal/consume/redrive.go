package consume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// A redrive reopens the records of a queue's dead letters (reopen.go). It can publish the other letters again, under
// their original subjects.
//
// The tracking queue NAME.redrive remembers which dead letters of the queue NAME were redriven or discarded: it has
// acked them. It is stored in the partitions with the letters, so it is replicated with them. If a consumer with
// another filter has that name, such as that of another team's queue NAME, a hash of the dead-letter subject follows
// NAME.
//
// A letter is published with an ID made of its partition and offset. If the node is killed before it has marked the
// letter, deduplication keeps the next redrive from publishing it twice. A reopened record has no such guard: the next
// redrive reopens it again.
const (
	// lettersPerMark is how many letters are published before they are marked in the tracking queue.
	lettersPerMark = 64
	// lettersPerReopen is how many letters have their records reopened together.
	lettersPerReopen = 1000
	// redriveBytes is about how many bytes of records are read at a time.
	redriveBytes = 1 << 20
	// maxRedriveLargeBytes is how many bytes of large records a node publishes for one call, so that the call ends in time.
	maxRedriveLargeBytes = wire.MaxRecord
)

// redriveAnswer is the result of a redrive at one node.
type redriveAnswer struct {
	api.Redriven
	Partitions []uint32 // those of the dead-letter stream that the node leads
	Error      string   `json:",omitempty"` // why it has stopped
	Code       wire.Code
	Bits       wire.ErrorBits
	About      wire.About `json:",omitzero"`

	large int // bytes of the large records that the node has published
}

// Redrive redrives or discards dead letters. The leaders of the partitions with the dead letters do the work, one after
// the other.
func (cs *Consumers) Redrive(ctx context.Context, r api.Redrive) (out api.Redriven, err error) {
	state := cs.Catalog.State()
	st := state.StreamOf(r.DeadLetter)
	if st == nil {
		return out, &wire.Error{Code: wire.CodeUnknownStream, Subject: r.DeadLetter,
			Message: fmt.Sprintf("stream %q: does not exist: no stream captures this subject of dead letters", r.DeadLetter)}
	}
	for _, server := range cs.peers.Everyone(state) {
		var reply redriveAnswer
		if failed := cs.peers.Ask(ctx, server, peer.AskRedrive, r, &reply); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		out.Published += reply.Published
		out.Reopened += reply.Reopened
		r.Count -= reply.Published
		for _, l := range reply.Letters {
			out.Add(l)
		}
		r.Done = append(r.Done, reply.Partitions...)
		atLimit := r.Count <= 0 || reply.More
		switch {
		case reply.Error != "":
			return out, &wire.Error{Code: reply.Code, Bits: reply.Bits, About: reply.About, Message: reply.Error}
		case atLimit && !r.Check:
			// If More is false, the count ran out exactly at a node's last letter, so there may be none left at all.
			if !reply.More {
				cs.endRedrive(ctx, r)
			}
			out.More = true
			return out, nil
		}
	}
	done := len(slices.Compact(slices.Sorted(slices.Values(r.Done)))) // a node of 0.3.0 skips none
	if done == len(st.Partitions) {
		cs.endRedrive(ctx, r)
		return out, nil // nodes that did not answer lead none of them
	}
	return out, &wire.Error{
		Code:       wire.CodeNotLeader,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Message: fmt.Sprintf("%d of %d partitions of stream %q, which has the dead letters, do not answer: %v",
			len(st.Partitions)-done, len(st.Partitions), st.Name, err),
	}
}

// redriveHere redrives the dead letters of the partitions that this node leads.
func (cs *Consumers) redriveHere(ctx context.Context, r api.Redrive) (out redriveAnswer, _ error) {
	remaining := r
	for _, p := range cs.replicas.Partitions.All() {
		if st := p.Stream(); p.Gone.Load() || !st.Captures(r.DeadLetter) || slices.Contains(r.Done, p.Number) {
			continue
		}
		// A deposed leader may not know which letters are redriven. Confirm also succeeds once it has become a follower.
		if !p.Leads() || p.Confirm(ctx) != nil || !p.Leads() {
			continue
		}
		out.Partitions = append(out.Partitions, p.Number)
		if out.More {
			continue
		}
		remaining.Count = r.Count - out.Published
		if err := cs.redrive(ctx, Of(p), &remaining, &out); err != nil {
			out.Error = err.Error()
			out.Code = wire.CodeInternal
			if wireErr := env.ToWire(err); wireErr != nil {
				out.Code = wireErr.Code
				out.Bits = wireErr.Bits
				out.About = wireErr.About
				if wireErr == err {
					out.Error = wireErr.Message
				}
			}
			if replica.AsReadError(err).Why == 0 { // the errors of a read name the partition already
				out.Error = fmt.Sprintf("%v: %s", p, out.Error)
			}
			return out, nil
		}
	}
	return out, nil
}

// redrive takes up to r.Count dead letters of this partition, and adds what it did to out. With r.Check, a dry run,
// it only counts them. Before it returns, it marks how far it has come in the tracking queue.
func (cs *Consumers) redrive(ctx context.Context, p *Partition, r *api.Redrive, out *redriveAnswer) error {
	if err := p.part.Stream().RefusesConsumers(); err != nil && !r.Check { // the tracking queue is a consumer
		return err
	}
	if _, busy := cs.redriving.LoadOrStore(p, true); busy {
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message:    "another redrive is under way: wait for its end",
		}
	}
	defer cs.redriving.Delete(p)
	tracker := redriveTracker{Partition: p, name: trackerName(p, r), dryRun: r.Check, from: p.Replica().Start()}
	if err := tracker.begin(r); err != nil {
		return err
	}
	run := redriveRun{redriveTracker: &tracker, request: r, out: out}
	reader := p.Replica().Reader(tracker.from)
	defer reader.Close()
	high := p.Replica().High()
	var held *memory.Reservation // for a large letter, until it is published
	defer func() { held.Release() }()
	reserved := 0 // the size of held
	for reader.Position() < high {
		from := reader.Position()
		reader.Allow(reserved)
		if reserved == 0 {
			held.Release()
		}
		chunk, err := reader.Next(high, redriveBytes)
		reserved = memory.Needs(err)
		if reserved > 0 { // the next entry is large: reserve memory, and read it again
			held.Release()
			held, err = cs.Memory.LargeCopy.Await(ctx, reserved)
			if err == nil {
				continue
			}
		}
		switch gap := replica.AsReadError(err); {
		case gap.Why == replica.Lost && !r.Check && !tracker.published(gap.End-1):
			// One redrive reports the loss, and the next one continues after it.
			if failed := tracker.markUpTo(gap.End); failed != nil {
				return failed
			}
			return fmt.Errorf("dead letters may be lost; repeat the redrive for the others: %w", err)
		case gap.Final() && gap.End > from:
			// The records are deleted, or their loss was reported before, or this is a dry run: continue after the gap.
			reader.Seek(gap.End)
			continue
		case err != nil:
			// Keep the progress so far, so that the next redrive does not publish those letters again.
			return errors.Join(err, tracker.markUpTo(from))
		}
		if reader.Position() == from {
			break
		}
		found, err := tracker.letters(chunk, r)
		if err != nil {
			return err
		}
		if err := run.handle(ctx, found); err != nil || out.More {
			return err
		}
	}
	return tracker.markUpTo(high)
}

// redriveRun is a redrive in one partition of the dead letters.
type redriveRun struct {
	*redriveTracker
	request *api.Redrive
	out     *redriveAnswer
	count   int // how many letters it has redriven or discarded
}

// handle redrives, discards or counts the letters of a chunk. It sets out.More if a limit stops it.
func (x *redriveRun) handle(ctx context.Context, letters []letter) error {
	for len(letters) > 0 && !x.out.More {
		// Reopen no more records than the count allows, because that happens before the letters are taken one by one.
		room := lettersPerReopen
		if !x.request.Check {
			room = min(room, x.request.Count-x.count)
		}
		n := 0
		for ; n < len(letters) && (room > 0 || !letters[n].wanted); n++ {
			if letters[n].wanted {
				room--
			}
		}
		if n == 0 {
			return x.stopAt(&letters[0])
		}
		if err := x.reopen(ctx, letters[:n]); err != nil {
			return err
		}
		for i := 0; i < n && !x.out.More; i++ {
			if err := x.take(ctx, &letters[i]); err != nil {
				return err
			}
		}
		letters = letters[n:]
	}
	return nil
}

// reopen reopens the records of the letters that have one, and marks these letters at once.
func (x *redriveRun) reopen(ctx context.Context, letters []letter) error {
	err := x.node.reopenOriginals(ctx, x.request, letters)
	if x.request.Check {
		return err
	}
	var reopened []uint64
	for i := range letters {
		if letters[i].reopens {
			reopened = append(reopened, letters[i].LetterOffset)
		}
	}
	x.count += len(reopened)
	x.out.Published += len(reopened)
	x.out.Reopened += len(reopened)
	return errors.Join(err, x.mark(reopened))
}

// take handles one letter after reopen.
func (x *redriveRun) take(ctx context.Context, l *letter) error {
	r := x.request
	switch {
	case l.wanted && r.Check:
		x.out.Add(api.DeadLetters{Reason: l.Reason, Subject: l.Subject, Reopens: l.reopens, Count: 1})
		return nil
	case l.reopens:
		return nil
	case !l.wanted || r.SparesOrphans:
		// Mark the records before this letter, and continue marking after it.
		err := x.markUpTo(l.LetterOffset)
		x.from = l.LetterOffset + 1 // leave it unmarked, for another redrive
		return err
	case r.Discard:
	case x.out.large >= maxRedriveLargeBytes:
		return x.stopAt(l)
	default:
		if err := x.node.publishAgain(ctx, x.Partition, l); err != nil {
			err = fmt.Errorf("the dead letter at offset %d, which had the subject %q: %w", l.LetterOffset, l.Subject, err)
			return errors.Join(err, x.markUpTo(l.LetterOffset))
		}
		if len(l.batch) > wire.MaxBatch {
			x.out.large += len(l.batch)
		}
	}
	x.count++
	x.out.Published++
	if !r.Discard && x.count%lettersPerMark == 0 {
		return x.markUpTo(l.LetterOffset + 1)
	}
	return nil
}

// stopAt ends the redrive at a limit. l is the first letter for the next call.
func (x *redriveRun) stopAt(l *letter) error {
	x.out.More = true
	return x.markUpTo(l.LetterOffset)
}

// publishAgain publishes a letter, unless that was done before.
func (cs *Consumers) publishAgain(ctx context.Context, p *Partition, l *letter) error {
	// After a restore from a backup, another letter can have the offset, but not the time.
	id := wire.IDOf(fmt.Sprintf("redrive %d/%d/%d/%d", p.Replica().Stream().ID, p.Replica().Number, l.LetterOffset, l.stored))
	return cs.Forward(ctx, l.Subject, l.Key, l.batch, id[:])
}

// endRedrive checks with a dry run whether any dead letters of the queue are left. If not, it tells all nodes to forget
// their counts of them.
func (cs *Consumers) endRedrive(ctx context.Context, r api.Redrive) {
	if r.Check {
		return
	}
	r.Check = true
	r.JobSelection = api.JobSelection{}
	r.Origins = nil
	r.Done = nil
	if left, err := cs.Redrive(ctx, r); err != nil || len(left.Letters) > 0 {
		return
	}
	cs.noteRedriven(ctx, r)
}
