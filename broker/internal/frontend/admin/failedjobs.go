package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// maxJobs is the most failed jobs and dead letters that one call lists, redrives or discards.
	maxJobs = 1000
	// defaultJobPage is the page size of ListFailedJobs if the request has none.
	defaultJobPage = 100
	// jobSearchTime is the time after which a call asks no further partition.
	jobSearchTime = time.Second
	// maxJobGroups is the number of groups by reason and subject at which a preview ends its page.
	maxJobGroups = 1000
)

// The stages of a search, in their order. Each dead-letter subject of the queue has a stage from letterStage on.
const (
	failedStage = iota
	redrivenStage
	letterStage
)

// jobPlace is a place in the search for the failed jobs and dead letters of a queue. Its text is a page token.
type jobPlace struct {
	stage     int
	stream    uint64
	partition uint32
	offset    uint64
}

const jobTokenFormat = "%d.%d.%d.%d"

func (p jobPlace) token() string {
	return fmt.Sprintf(jobTokenFormat, p.stage, p.stream, p.partition, p.offset)
}

func parseJobToken(token string) (p jobPlace, err error) {
	if token == "" {
		return p, nil
	}
	_, err = fmt.Sscanf(token, jobTokenFormat, &p.stage, &p.stream, &p.partition, &p.offset)
	if err != nil || p.token() != token {
		return p, badField("page_token", "is not the next_page_token of an earlier call")
	}
	return p, nil
}

// compare orders the partitions of a search. It ignores the offset.
func (p jobPlace) compare(other jobPlace) int {
	return cmp.Or(cmp.Compare(p.stage, other.stage), cmp.Compare(p.stream, other.stream),
		cmp.Compare(p.partition, other.partition))
}

// jobQuery is what the requests about failed jobs have in common.
type jobQuery interface {
	GetConsumer() string
	GetReason() string
	GetSubject() string
	GetKey() []byte
	GetStream() string
	GetPageToken() string
}

// queueJobs is a queue whose failed jobs and dead letters a call searches.
type queueJobs struct {
	*consumerSet
	selection api.JobSelection
	from      jobPlace
}

// findJobs checks a request, and finds its queue.
func (s *Server) findJobs(ctx context.Context, r jobQuery, partition *uint32, offset *uint64,
	use purpose) (*queueJobs, error) {
	if err := wire.ValidFilter(r.GetSubject()); err != nil && r.GetSubject() != "" {
		return nil, badField("subject", "%v", err)
	}
	from, err := parseJobToken(r.GetPageToken())
	if err != nil {
		return nil, err
	}
	n, err := s.find(ctx, r.GetConsumer(), r.GetStream(), use)
	if err != nil {
		return nil, err
	}
	q := &queueJobs{consumerSet: n, from: from}
	q.selection = api.JobSelection{
		Reason:      r.GetReason(),
		Subject:     r.GetSubject(),
		Key:         r.GetKey(),
		InStream:    r.GetStream(),
		InPartition: partition,
		AtOffset:    offset,
	}
	isGroup := func(c api.ConsumerState) bool { return c.Config.Kind != wire.KindQueue }
	hasStates := len(n.states) > 0
	n.states = slices.DeleteFunc(n.states, isGroup)
	reached := 0
	for i := range n.states {
		if q.selection.Reaches(n.states[i].Stream.Name, n.states[i].Partition) {
			reached++
		}
	}
	switch {
	case hasStates && len(n.states) == 0:
		return nil, badField("consumer", "%s is no queue, so it has neither failed jobs nor dead letters", n.name)
	case offset != nil && reached > 1:
		return nil, badField("offset",
			"the queue reads %d partitions, and each has offsets of its own: name one with stream and partition", reached)
	}
	return q, nil
}

// letterRedrives returns a Redrive for each dead-letter subject, in their order: applications may use the same consumer
// name in different streams, with different settings.
func (q *queueJobs) letterRedrives() (all []api.Redrive) {
	for i := range q.states {
		c := &q.states[i].Config
		if c.DeadLetter == "" {
			continue
		}
		index := slices.IndexFunc(all, func(other api.Redrive) bool { return other.DeadLetter == c.DeadLetter })
		if index < 0 {
			index = len(all)
			all = append(all, api.Redrive{
				Consumer:     q.name,
				DeadLetter:   c.DeadLetter,
				JobSelection: q.selection,
				Origins:      make(map[string]uint64),
			})
		}
		all[index].Filters = union(all[index].Filters, c.Filters)
		all[index].Origins[q.states[i].Stream.Name] = q.states[i].Stream.ID
	}
	slices.SortFunc(all, func(a, b api.Redrive) int { return cmp.Compare(a.DeadLetter, b.DeadLetter) })
	return all
}

// jobStep is the request to one partition in a search.
type jobStep struct {
	at      jobPlace
	request api.JobsRequest
}

// steps returns the steps for the partitions of the queue. stage is failedStage or redrivenStage. A partition that
// counts no failed job gets a step too, because that count may come from a deposed leader.
func (q *queueJobs) steps(stage int) (all []jobStep) {
	for i := range q.states {
		c := &q.states[i]
		state := api.JobRedriven
		if stage == failedStage {
			state = api.JobFailed
		}
		if !q.selection.Reaches(c.Stream.Name, c.Partition) {
			continue
		}
		all = append(all, jobStep{
			at:      jobPlace{stage: stage, stream: c.Stream.ID, partition: c.Partition},
			request: api.JobsRequest{Filters: c.Config.Filters, State: state},
		})
	}
	return all
}

// letterSteps returns the steps for the partitions of a dead-letter stream, which may be nil.
func letterSteps(stage int, st *catalog.Stream, r *api.Redrive, withHandled bool) (all []jobStep) {
	if st == nil {
		return nil
	}
	for partition := range uint32(len(st.Partitions)) {
		all = append(all, jobStep{
			at: jobPlace{stage: stage, stream: st.ID, partition: partition},
			request: api.JobsRequest{
				Filters:     r.Filters,
				State:       api.JobDeadLetter,
				DeadLetter:  r.DeadLetter,
				WithHandled: withHandled,
			},
		})
	}
	return all
}

// search takes the steps from q.from on, and calls got with each answer. It ends after limit jobs, after jobSearchTime,
// or when got returns false. next is where another call continues; nil: the search is complete.
func (s *Server) search(ctx context.Context, q *queueJobs, steps []jobStep, action api.JobAction, limit int,
	got func(*jobStep, *api.JobsPage) (more bool)) (next *jobPlace, err error) {
	slices.SortFunc(steps, func(a, b jobStep) int { return a.at.compare(b.at) })
	steps = slices.DeleteFunc(steps, func(step jobStep) bool { return step.at.compare(q.from) < 0 })
	began := time.Now()
	more := true
	for i := range steps {
		step := &steps[i]
		if step.at.compare(q.from) == 0 {
			step.at.offset = q.from.offset
		}
		if !more {
			return &step.at, nil
		}
		r := &step.request
		r.Stream = step.at.stream
		r.Partition = step.at.partition
		r.From = step.at.offset
		r.Consumer = q.name
		r.JobSelection = q.selection
		r.Action = action
		r.Limit = limit
		page, err := s.consumers.Jobs(ctx, r)
		if err != nil {
			return &step.at, err
		}
		more = got(step, &page)
		if page.Next != nil {
			step.at.offset = *page.Next
			return &step.at, nil
		}
		if action != api.CountJobs && action != api.GroupJobs {
			limit -= page.Count
		}
		more = more && limit > 0 && time.Since(began) < jobSearchTime
	}
	return nil, nil
}

// ListFailedJobs implements adminv1.QueueServiceServer. The caller must be allowed to read what the queue reads. It
// gets the dead letters if it may read them too.
func (s *Server) ListFailedJobs(
	ctx context.Context, r *adminv1.ListFailedJobsRequest,
) (*adminv1.ListFailedJobsResponse, error) {
	if r.PageSize < 0 {
		return nil, badField("page_size", "must not be negative")
	}
	q, err := s.findJobs(ctx, r, r.Partition, r.Offset, toView)
	if err != nil {
		return nil, err
	}
	if err := s.consumers.RequireFailedJobs("the list of failed jobs and dead letters"); err != nil {
		return nil, err
	}
	answer := &adminv1.ListFailedJobsResponse{UnknownPartitions: uint32(len(q.unansweredPartitions()))}
	steps := q.steps(failedStage)
	if r.All {
		steps = append(steps, q.steps(redrivenStage)...)
	}
	caller := s.engine.As(*calls.Caller(ctx))
	for i, letters := range q.letterRedrives() {
		if !caller.Could(auth.Read, "", letters.DeadLetter) {
			answer.LettersWithheld = true
			continue
		}
		steps = append(steps, letterSteps(letterStage+i, s.state().StreamOf(letters.DeadLetter), &letters, r.All)...)
	}
	action := api.ListJobs
	if r.CountOnly {
		action = api.CountJobs
	}
	bytes := 0
	limit := min(cmp.Or(int(r.PageSize), defaultJobPage), maxJobs)
	next, err := s.search(ctx, q, steps, action, limit, func(step *jobStep, page *api.JobsPage) (more bool) {
		switch {
		case step.at.stage == failedStage:
			answer.Failed += uint64(page.Count)
		case step.at.stage >= letterStage:
			answer.DeadLetters += uint64(page.Count)
		}
		for i := range page.Jobs {
			job := s.jobMessage(&page.Jobs[i], step.at)
			answer.Jobs = append(answer.Jobs, job)
			bytes += len(job.Subject) + len(job.Key) + len(job.Reason)
		}
		const maxPageBytes = 1 << 20
		return bytes < maxPageBytes
	})
	if err != nil {
		return nil, err
	}
	if next != nil {
		answer.NextPageToken = next.token()
	}
	return answer, nil
}

// jobMessage converts a job that the search has found in the partition at.
func (s *Server) jobMessage(j *api.FailedJob, at jobPlace) *adminv1.FailedJob {
	job := &adminv1.FailedJob{
		State:      string(j.State),
		Stream:     strings.ToValidUTF8(j.Stream, "\uFFFD"),
		Partition:  j.Partition,
		Offset:     j.Offset,
		Subject:    j.Subject,
		Key:        j.Key,
		Reason:     strings.ToValidUTF8(j.Reason, "\uFFFD"),
		Deliveries: j.Deliveries,
	}
	if st := s.state().Streams[at.stream]; st != nil && at.stage >= letterStage {
		job.LetterStream = st.Name
		job.LetterPartition = at.partition
		job.LetterOffset = j.LetterOffset
	}
	return job
}
