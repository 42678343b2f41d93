package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// union returns the strings of a and b, sorted and without duplicates.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// jobChange is one call that redrives or discards the failed jobs of a queue, and then its dead letters.
type jobChange struct {
	*queueJobs
	action  api.JobAction // RedriveJobs or DiscardJobs
	letters []api.Redrive
	count   uint32
	check   bool

	total api.Redriven
	next  string // the page token
}

// RedriveConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) RedriveConsumer(
	ctx context.Context, r *adminv1.RedriveConsumerRequest,
) (*adminv1.RedriveConsumerResponse, error) {
	q, err := s.findJobs(ctx, r, r.Partition, r.Offset, toView)
	if err != nil {
		return nil, err
	}
	c := jobChange{queueJobs: q, action: api.RedriveJobs, letters: q.letterRedrives(), count: r.Count, check: r.ValidateOnly}
	reopens := s.consumers.KeepsFailedJobs()
	selectsRecords := len(r.Key) > 0 || r.Stream != "" || r.Partition != nil || r.Offset != nil
	switch {
	case reopens:
	case selectsRecords: // a node of 0.3.0 would publish all letters
		return nil, s.consumers.RequireFailedJobs("a redrive by key or place")
	case len(c.letters) == 0:
		return nil, badField("consumer", "%s has no subject for dead letters", r.Consumer)
	}
	publishes := r.Republish || !reopens
	for i := range c.letters {
		letters := &c.letters[i]
		letters.SparesOrphans = !publishes
		if !reopens {
			letters.Origins = nil
		}
		if err := s.mayRedrive(calls.Caller(ctx), letters); err != nil {
			return nil, err
		}
	}
	if err := s.changeJobs(ctx, &c); err != nil {
		return nil, err
	}
	answer := &adminv1.RedriveConsumerResponse{
		Published:     uint32(c.total.Published),
		Republished:   uint32(c.total.Published - c.total.Reopened),
		Letters:       c.groups(),
		NextPageToken: c.next,
		Reopens:       reopens,
	}
	answer.OtherConsumers, answer.HiddenConsumers = s.othersThatGet(ctx, r.Consumer, c.total.Letters)
	return answer, nil
}

// mayRedrive returns an error unless a client may redrive dead letters. It must be allowed to read them. To publish
// them again, it must be allowed to publish what the queue reads. To only reopen their records, the permissions of a
// worker suffice too.
func (s *Server) mayRedrive(id *auth.Identity, r *api.Redrive) error {
	if err := s.checkPermission(id, auth.Read, "", r.DeadLetter); err != nil {
		return err
	}
	if r.SparesOrphans && !s.engine.As(*id).Could(auth.Publish, "", r.Filters...) {
		return s.checkPermission(id, auth.Publish, "", r.DeadLetter)
	}
	if r.SparesOrphans {
		return nil
	}
	return s.checkPermission(id, auth.Publish, "", r.Filters...)
}

// DiscardFailedJobs implements adminv1.QueueServiceServer. The caller needs the permissions of a worker, and must be
// allowed to read the dead letters.
func (s *Server) DiscardFailedJobs(
	ctx context.Context, r *adminv1.DiscardFailedJobsRequest,
) (*adminv1.DiscardFailedJobsResponse, error) {
	q, err := s.findJobs(ctx, r, r.Partition, r.Offset, toChange)
	if err != nil {
		return nil, err
	}
	if err := s.consumers.RequireFailedJobs("discarding failed jobs and dead letters"); err != nil {
		return nil, err
	}
	c := jobChange{queueJobs: q, action: api.DiscardJobs, letters: q.letterRedrives(), count: r.Count, check: r.ValidateOnly}
	for i := range c.letters {
		c.letters[i].Discard = true
		c.letters[i].Origins = nil
		if err := s.checkPermission(calls.Caller(ctx), auth.Read, "", c.letters[i].DeadLetter); err != nil {
			return nil, err
		}
	}
	if err := s.changeJobs(ctx, &c); err != nil {
		return nil, err
	}
	answer := &adminv1.DiscardFailedJobsResponse{Discarded: uint32(c.total.Published), Jobs: c.groups(), NextPageToken: c.next}
	for _, group := range answer.Jobs {
		group.OnlyLetter = false // a discard does not look for the records
	}
	return answer, nil
}

// changeJobs carries out c, and records the event. If it fails after it has changed some jobs, it returns nil: the next
// call says what is wrong.
func (s *Server) changeJobs(ctx context.Context, c *jobChange) error {
	selected := *c.consumerSet // the other partitions do not matter
	selected.silent = slices.DeleteFunc(slices.Clone(selected.silent), func(p api.SilentPartition) bool {
		return !c.selection.Reaches(p.Stream.Name, p.Partition)
	})
	if err := s.requireAllAnswer(ctx, &selected); err != nil && s.consumers.KeepsFailedJobs() {
		return err
	}
	next, err := s.changeFrom(ctx, c)
	if next != nil {
		c.next = next.token()
	}
	if c.total.Published == 0 {
		return err
	}
	e := timeline.Event{Kind: timeline.ConsumerRedriven, Name: c.name, Detail: "(" + prose.Plural(c.total.Published, "record") + ")"}
	if c.action == api.DiscardJobs {
		e.Kind = timeline.ConsumerDiscarded
	}
	for i := range c.states {
		e.Filters = union(e.Filters, c.states[i].Config.Filters)
	}
	s.recordEvent(ctx, e)
	return nil
}

// changeFrom changes the failed jobs from c.from on, and then the dead letters. next is where another call continues.
func (s *Server) changeFrom(ctx context.Context, c *jobChange) (next *jobPlace, err error) {
	limit := min(cmp.Or(int(c.count), maxJobs), maxJobs)
	action := c.action
	if c.check {
		action = api.GroupJobs
	}
	var steps []jobStep
	if s.consumers.KeepsFailedJobs() { // a node of 0.3.0 does not know the question
		steps = c.steps(failedStage)
	}
	next, err = s.search(ctx, c.queueJobs, steps, action, limit, func(_ *jobStep, page *api.JobsPage) bool {
		if !c.check {
			c.total.Published += page.Count
			c.total.Reopened += page.Count
		}
		for _, group := range page.Groups {
			c.total.Add(group)
		}
		return len(c.total.Letters) < maxJobGroups
	})
	if next != nil {
		return next, err
	}
	atLetters := &jobPlace{stage: letterStage} // the tracking queues know where the letters continue
	for _, letters := range c.letters {
		letters.Check = c.check
		letters.Count = limit - c.total.Published
		if letters.Count == 0 {
			return atLetters, nil
		}
		got, err := s.consumers.Redrive(ctx, letters)
		c.total.Published += got.Published
		c.total.Reopened += got.Reopened
		for _, group := range got.Letters {
			c.total.Add(group)
		}
		if err != nil || got.More {
			return atLetters, err
		}
	}
	return nil, nil
}

// groups returns what a preview has found, the largest group first.
func (c *jobChange) groups() (all []*adminv1.DeadLetters) {
	for _, l := range c.total.Letters {
		all = append(all, &adminv1.DeadLetters{
			Reason:     strings.ToValidUTF8(l.Reason, "\uFFFD"),
			Subject:    l.Subject,
			Count:      l.Count,
			FailedJobs: l.Failed,
			OnlyLetter: !l.Reopens,
		})
	}
	slices.SortStableFunc(all, func(a, b *adminv1.DeadLetters) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Subject, b.Subject))
	})
	return all
}

// othersThatGet returns the other consumers that get a record if a redrive publishes these letters again. hidden is the
// number of those that the caller may not see.
func (s *Server) othersThatGet(ctx context.Context, queue string, letters []api.DeadLetters) (names []string, hidden uint32) {
	var streams []*catalog.Stream
	subjects := make(map[uint64][]string) // by stream
	for _, l := range letters {
		st := s.state().StreamOf(l.Subject)
		if l.Reopens || st == nil {
			continue
		}
		if subjects[st.ID] == nil {
			streams = append(streams, st)
		}
		subjects[st.ID] = append(subjects[st.ID], l.Subject)
	}
	caller := s.engine.As(*calls.Caller(ctx))
	visible := make(map[string]bool) // by name
	for _, st := range streams {
		note := func(name string, filters []string) {
			if _, known := visible[name]; known || name == queue {
				return
			}
			matches := func(subject string) bool {
				return slices.ContainsFunc(filters, func(f string) bool { return wire.Match(f, subject) })
			}
			if slices.ContainsFunc(subjects[st.ID], matches) {
				visible[name] = caller.Could(auth.Read, "", filters...)
			}
		}
		for c := range s.state().Consumers.All {
			if c.Reads(st.ForConsumers()) {
				note(c.Name, c.Config.Filters)
			}
		}
		local, _ := s.consumers.OfStream(ctx, st) // only the partitions know NATS consumers and Kafka groups
		for i := range local {
			note(local[i].Name, local[i].Config.Filters)
		}
	}
	for name, sees := range visible {
		if sees {
			names = append(names, name)
		} else {
			hidden++
		}
	}
	slices.Sort(names)
	return names, hidden
}
