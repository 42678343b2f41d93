package api

import (
	"bytes"
	"strings"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// JobState says what has become of a job that has failed for good.
type JobState string

// These are the states; adminv1.FailedJob documents them.
const (
	JobFailed        JobState = "failed"
	JobRedriven      JobState = "redriven"
	JobDeadLetter    JobState = "dead-letter"
	JobLetterHandled JobState = "handled"
)

// MaxListedKey is how many bytes of a key a list of jobs has.
const MaxListedKey = 4 << 10

// FailedJob is a failed job or a dead letter. adminv1.FailedJob documents the fields.
type FailedJob struct {
	State      JobState
	Stream     string
	Partition  uint32
	Offset     uint64
	Subject    string
	Key        []byte `json:",omitempty"`
	Reason     string `json:",omitempty"`
	Deliveries uint32 `json:",omitempty"`

	LetterOffset uint64 `json:",omitempty"`
}

// JobSelection selects failed jobs and dead letters. The zero value selects all.
type JobSelection struct {
	Reason  string // their reason contains this
	Subject string // their subject matches this filter
	Key     []byte `json:",omitempty"`

	// These fields select by the place of the original record.
	InStream    string  `json:",omitempty"`
	InPartition *uint32 `json:",omitempty"`
	AtOffset    *uint64 `json:",omitempty"`
}

// Selects reports whether a job is selected.
func (s *JobSelection) Selects(j *FailedJob) bool {
	sameKey := len(s.Key) == 0 || bytes.Equal(s.Key, j.Key)
	return sameKey && s.MaySelect(j)
}

// MaySelect is Selects without the key.
func (s *JobSelection) MaySelect(j *FailedJob) bool {
	sameOffset := s.AtOffset == nil || *s.AtOffset == j.Offset
	sameSubject := s.Subject == "" || wire.Match(s.Subject, j.Subject)
	return s.Reaches(j.Stream, j.Partition) && sameOffset && sameSubject && strings.Contains(j.Reason, s.Reason)
}

// Reaches reports whether jobs of a partition may be selected.
func (s *JobSelection) Reaches(stream string, partition uint32) bool {
	sameStream := s.InStream == "" || s.InStream == stream
	return sameStream && (s.InPartition == nil || *s.InPartition == partition)
}

// JobAction is what a JobsRequest does with the jobs that it selects.
type JobAction string

// These are the actions. A JobsRequest only lists and counts dead letters; a Redrive redrives or discards them.
const (
	ListJobs    JobAction = "list"
	CountJobs   JobAction = "count"
	GroupJobs   JobAction = "group" // count them by reason and subject
	RedriveJobs JobAction = "redrive"
	DiscardJobs JobAction = "discard"
)

// JobsRequest asks the leader of one partition about the failed jobs or the dead letters of a queue.
type JobsRequest struct {
	Stream    uint64
	Partition uint32
	Consumer  string
	Filters   []string // of the queue, as the caller was authorized for them

	State       JobState // JobFailed, JobRedriven or JobDeadLetter
	DeadLetter  string   // with JobDeadLetter: the subject of the letters
	WithHandled bool     // with JobDeadLetter: also the letters that are redriven or discarded
	JobSelection

	Action JobAction
	From   uint64 // the offset at which the search begins
	Limit  int    // how many jobs it lists, redrives or discards at most
}

// JobsPage answers a JobsRequest.
type JobsPage struct {
	Count  int
	Jobs   []FailedJob   `json:",omitempty"` // for ListJobs
	Groups []DeadLetters `json:",omitempty"` // for GroupJobs
	Next   *uint64       `json:",omitempty"` // the offset at which the search continues; nil: it is complete
}

// Redrive says which dead letters of a queue are redriven or discarded.
type Redrive struct {
	Consumer   string
	Filters    []string // of the queue. A letter with another subject is not one of its letters
	DeadLetter string   // the subject of the letters
	JobSelection
	Count int  // at most
	Check bool // change nothing

	// Origins has the IDs of the streams in which the redrive may reopen the original records, by their names.
	Origins map[string]uint64 `json:",omitempty"`
	// SparesOrphans skips a letter whose record cannot be reopened. Without it, the redrive publishes that letter.
	SparesOrphans bool `json:",omitempty"`
	Discard       bool `json:",omitempty"` // only mark the letters, so that no redrive takes them
	// Done has the partitions of the letters for which a node has answered in this call. A later leader skips them: it
	// would take the new letters of the jobs that have failed again.
	Done []uint32 `json:",omitempty"`
}

// RedriveSuffix turns the name of a queue into that of its tracking queue.
const RedriveSuffix = consumers.RedriveSuffix

// Redriven is the result of a Redrive.
type Redriven struct {
	Published int           // the letters that were reopened, published again or discarded
	Reopened  int           `json:",omitempty"` // those of them whose records were reopened
	Letters   []DeadLetters // with Redrive.Check
	More      bool          `json:",omitempty"` // a limit has stopped the redrive, and letters may be left

	index map[DeadLetters]int // of Letters, by their fields without Count
}

// DeadLetters are the dead letters or the failed jobs with the same reason and subject.
type DeadLetters struct {
	Reason, Subject string
	Failed          bool `json:",omitempty"` // they are failed jobs
	Reopens         bool `json:",omitempty"` // a redrive gives them only to their queue
	Count           uint64
}

// Add adds more to the item of Letters that differs from it only in Count, or appends a new item.
func (r *Redriven) Add(more DeadLetters) {
	kind := more
	kind.Count = 0
	i, known := r.index[kind]
	if !known {
		if r.index == nil {
			r.index = make(map[DeadLetters]int)
		}
		i = len(r.Letters)
		r.index[kind] = i
		r.Letters = append(r.Letters, kind)
	}
	r.Letters[i].Count += more.Count
}
