package consume

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// This file lists, redrives and discards the failed jobs of a queue, and lists its dead letters. The leader reads the
// record of each job, so it never shows the reason of a record that is erased.

const (
	// searchTime is how long a leader searches for one request. The sender continues with another one.
	searchTime = time.Second
	// rangesAtOnce is how many ranges of jobs a search takes from the state at a time.
	rangesAtOnce = 4096
	// maxPageBytes is about how many bytes of subjects, keys and reasons an answer has.
	maxPageBytes = 512 << 10
)

// KeepsFailedJobs reports whether the cluster's data format has failed jobs and reopened records. Until it has, a queue
// without a dead-letter subject drops such jobs, and a redrive publishes every dead letter.
func (cs *Consumers) KeepsFailedJobs() bool { return cs.Catalog.State().Format == catalog.NewestFormat }

// RequireFailedJobs returns an error unless KeepsFailedJobs. what names the feature that the client has asked for.
func (cs *Consumers) RequireFailedJobs(what string) error {
	if cs.KeepsFailedJobs() {
		return nil
	}
	return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
		"%s needs data format %d, which the cluster has not begun: `tidewire why` says what it waits for",
		what, catalog.NewestFormat)}
}

// keepsFailedLocked reports whether a queue keeps a job that fails for good.
func (p *Partition) keepsFailedLocked(c *consumers.Consumer) bool {
	return c.Config.DeadLetter == "" && !c.Config.DiscardFailed && p.canKeepFailed(c)
}

// canKeepFailed is keepsFailedLocked without the settings. A NATS consumer behaves as in JetStream.
func (p *Partition) canKeepFailed(c *consumers.Consumer) bool {
	return c.Config.Kind == wire.KindQueue && !ofNATS(p.part.Stream(), c) && p.node.KeepsFailedJobs()
}

// leaderAnswer is a result of a leader, or why it has refused the request.
type leaderAnswer[T any] struct {
	Result  T
	Refused *wire.Error `json:",omitempty"`
}

// answerOf wraps the result of a request. A change of the leader stays an error, so that the sender retries.
func answerOf[T any](cs *Consumers, result T, err error) (leaderAnswer[T], error) {
	if err == nil || errors.Is(err, raft.ErrNotLeader) {
		return leaderAnswer[T]{Result: result}, err
	}
	return leaderAnswer[T]{Refused: cs.WireError(err)}, nil
}

// askLeader sends a question to the leader of a partition. If the question changes something, it is sent only once.
func askLeader[T any](ctx context.Context, cs *Consumers, at replica.Key, changes bool, q peer.Question,
	request any) (result T, err error) {
	st := cs.Catalog.State().Streams[at.Stream]
	if st == nil {
		return result, ErrUndecided("a stream of the queue has just been removed: repeat the call")
	}
	send := cs.replicas.AtLeader
	if changes {
		send = cs.replicas.OnceAtLeader
	}
	var answer leaderAnswer[T]
	err = send(ctx, st, at.Number, q, request, &answer)
	if err == nil && answer.Refused != nil {
		err = answer.Refused
	}
	return answer.Result, err
}

// confirmedLeader returns a partition that this node leads, after a majority has confirmed that.
func (cs *Consumers) confirmedLeader(ctx context.Context, at replica.Key) (*Partition, error) {
	part, err := cs.replicas.FindLed(at.Stream, at.Number)
	if err != nil {
		return nil, err
	}
	if part.Confirm(ctx) != nil {
		return nil, part.NotLeader()
	}
	return Of(part), nil
}

// Jobs sends a request about failed jobs or dead letters to the leader of its partition. It checks no permissions.
func (cs *Consumers) Jobs(ctx context.Context, r *api.JobsRequest) (api.JobsPage, error) {
	changes := r.Action == api.RedriveJobs || r.Action == api.DiscardJobs
	return askLeader[api.JobsPage](ctx, cs, replica.Key{Stream: r.Stream, Number: r.Partition}, changes, peer.AskJobs, r)
}

// jobsHere serves Jobs at the leader.
func (cs *Consumers) jobsHere(ctx context.Context, r api.JobsRequest) (leaderAnswer[api.JobsPage], error) {
	p, err := cs.confirmedLeader(ctx, replica.Key{Stream: r.Stream, Number: r.Partition})
	if err != nil {
		return leaderAnswer[api.JobsPage]{}, err
	}
	s := jobSearch{Partition: p, request: &r, deadline: time.Now().Add(searchTime)}
	if r.State == api.JobDeadLetter {
		err = s.findLetters(ctx)
	} else {
		err = s.findJobs(ctx)
	}
	s.page.Groups = s.groups.Letters
	return answerOf(cs, s.page, err)
}

// jobSearch is the state of one JobsRequest at the leader.
type jobSearch struct {
	*Partition
	request  *api.JobsRequest
	deadline time.Time

	page     api.JobsPage
	groups   api.Redriven
	selected []consumers.Range // the jobs to redrive or discard
	bytes    int               // of the text in the answer
}

// queueLocked returns the queue with a name, or nil. It returns an error if the queue reads more than the filters for
// which the client was authorized.
func (p *Partition) queueLocked(name string, authorized []string) (*consumers.Consumer, error) {
	c := p.consumerLocked(name)
	switch {
	case c == nil || c.Config.Kind != wire.KindQueue || ofNATS(p.part.Stream(), c):
		return nil, nil
	case !definitions.Subset(c.Config.Filters, authorized):
		return nil, ErrUndecided("the filters of queue %q have just changed: repeat the call", name)
	}
	return c, nil
}

// nextJobs returns the next ranges that the search has to read, with their reasons and the filters of the queue.
func (s *jobSearch) nextJobs(from uint64) (all []consumers.Range, why consumers.ReasonIndex, filters []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, err := s.queueLocked(s.request.Consumer, s.request.Filters)
	if c == nil {
		return nil, nil, nil, err
	}
	if s.request.State == api.JobRedriven {
		return c.Reopened(from, rangesAtOnce), nil, c.Config.Filters, nil
	}
	return c.FirstFailedJobs(from, rangesAtOnce), c.IndexReasons(), c.Config.Filters, nil
}

// findJobs searches the failed or reopened jobs, and redrives or discards those that it selects.
func (s *jobSearch) findJobs(ctx context.Context) error {
	r := s.request
	from := r.From
	end := uint64(math.MaxUint64)
	if r.AtOffset != nil {
		from = max(from, *r.AtOffset)
		end = *r.AtOffset + 1
	}
	for s.page.Next == nil && from < end {
		jobs, reasons, filters, err := s.nextJobs(from)
		if err != nil {
			return err
		}
		if len(jobs) == 0 {
			break
		}
		err = s.readRanges(ctx, jobs, func(rec *replica.Record) (more bool) {
			if rec.Offset >= end || !s.continuesAt(rec.Offset) {
				return false
			}
			why := reasons.Of(rec.Offset)
			job := api.FailedJob{
				State:      r.State,
				Stream:     s.part.Stream().Name,
				Partition:  s.part.Number,
				Offset:     rec.Offset,
				Subject:    string(rec.Subject),
				Key:        rec.Key,
				Reason:     why.Text,
				Deliveries: why.Deliveries,
			}
			if env.Matches(filters, rec.Subject) && r.Selects(&job) {
				s.add(job)
			}
			return true
		})
		if err != nil {
			return err
		}
		from = jobs[len(jobs)-1].End
	}
	return s.changeSelected()
}

// findLetters searches the dead letters of the queue.
func (s *jobSearch) findLetters(ctx context.Context) (failed error) {
	r := s.request
	redrive := &api.Redrive{
		Consumer:     r.Consumer,
		Filters:      r.Filters,
		DeadLetter:   r.DeadLetter,
		JobSelection: r.JobSelection,
		Check:        true,
	}
	tracker := redriveTracker{Partition: s.Partition, name: trackerName(s.Partition, redrive)}
	all := consumers.Range{Start: r.From, End: s.part.High()}
	if !r.WithHandled {
		all.Start = s.nextUnprocessed(tracker.name, all.Start)
	}
	err := s.readRanges(ctx, []consumers.Range{all}, func(rec *replica.Record) (more bool) {
		if !s.continuesAt(rec.Offset) {
			return false
		}
		if string(rec.Subject) != r.DeadLetter {
			return true
		}
		handled := tracker.published(rec.Offset)
		if handled && !r.WithHandled {
			return true
		}
		var l *letter
		l, failed = letterOf(s.part, rec.Offset, rec.Record, redrive)
		if l != nil && l.wanted {
			if handled {
				l.State = api.JobLetterHandled
			}
			s.add(l.FailedJob)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// continuesAt reports whether the search continues with the record at an offset. If not, the next request begins there.
func (s *jobSearch) continuesAt(offset uint64) bool {
	r := s.request
	counts := r.Action == api.CountJobs || r.Action == api.GroupJobs
	atLimit := !counts && s.page.Count >= r.Limit
	late := offset > r.From && time.Now().After(s.deadline) // each request makes progress
	if atLimit || late || s.bytes >= maxPageBytes {
		s.page.Next = &offset
	}
	return s.page.Next == nil
}

// add adds a selected job to the result.
func (s *jobSearch) add(job api.FailedJob) {
	s.page.Count++
	const overhead = 64
	switch s.request.Action {
	case api.ListJobs:
		job.Key = slices.Clone(job.Key[:min(len(job.Key), api.MaxListedKey)])
		s.page.Jobs = append(s.page.Jobs, job)
		s.bytes += overhead + len(job.Subject) + len(job.Key) + len(job.Reason)
	case api.GroupJobs:
		before := len(s.groups.Letters)
		s.groups.Add(api.DeadLetters{Reason: job.Reason, Subject: job.Subject, Failed: true, Reopens: true, Count: 1})
		if len(s.groups.Letters) > before {
			s.bytes += overhead + len(job.Subject) + len(job.Reason)
		}
	case api.RedriveJobs, api.DiscardJobs:
		s.selected = append(s.selected, consumers.Range{Start: job.Offset, End: job.Offset + 1})
	}
}

// changeSelected redrives or discards the jobs that the search has selected.
func (s *jobSearch) changeSelected() error {
	if len(s.selected) == 0 {
		return nil
	}
	if err := s.part.Stream().RefusesConsumers(); err != nil {
		return err
	}
	name := s.request.Consumer
	defer s.Claim(name)()
	return s.editJobs(name, func(c *consumers.Consumer, out *consumers.Commands) {
		if s.request.Action == api.RedriveJobs {
			out.Redrive(c.ID, s.selected)
		} else {
			out.Discard(c.ID, s.selected)
		}
	})
}

// editJobs is edit for commands about failed jobs. It wakes the queue afterwards, which may have been full of them.
func (p *Partition) editJobs(name string, add func(*consumers.Consumer, *consumers.Commands)) error {
	if err := p.edit(name, add); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := p.groups[name]; g != nil && g.queue != nil {
		g.pumpLocked()
	}
	return nil
}

// noteReopenedLocked passes the records that a command has reopened to the running queue.
func (p *Partition) noteReopenedLocked(c *consumers.Consumer, all []consumers.Range) {
	if g := p.groups[c.Name]; g != nil && g.consumer == c && g.queue != nil {
		g.queue.Reopen(all)
		g.pumpLocked()
	}
}
