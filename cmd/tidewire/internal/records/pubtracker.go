package records

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// tracker follows records from the hand-over to the ack.
type tracker struct {
	timeout   time.Duration // for an ack
	throttled func() error  // Client.Throttled, if the timeout does not run at a rate limit; else nil
	began     time.Time
	spare     []*inFlight // of the goroutine that hands over

	mu             sync.Mutex
	back           []*inFlight // returned by acks, taken over by spare as a whole
	latency        *bench.Histogram
	handed, acked  uint64 // records
	duplicates     uint64 // of those acked: stored before
	bytes          uint64 // of acknowledged values
	read           int64  // bytes of acknowledged lines
	quorum, voters int
	err            error
	last           time.Time
	patientUntil   time.Time // a large record may be on its way until then

	// Lines that are not acknowledged; 0: none.
	failedFrom               int // the first one
	unknownFrom, unknownUpTo int // that may or may not be stored
	ackedUpTo                int // the last one that is
}

// inFlight is one record on its way. Its callback is made once and used again.
type inFlight struct {
	began time.Time
	line  int // of the input, from 1
	bytes int // of the value
	read  int // bytes of the line, with its end
	done  func(client.Ack, error)
}

func newTracker() *tracker {
	now := time.Now()
	return &tracker{began: now, last: now, latency: bench.NewHistogram()}
}

// handOver gives the callback for the next record: of a line of so many bytes, with a value of so many. Its first failure ends
// everything through cancel.
func (t *tracker) handOver(line, length, value int, cancel context.CancelCauseFunc) func(client.Ack, error) {
	t.mu.Lock()
	t.handed++
	if more := link.AllowRecord(value, t.timeout) - t.timeout; more > 0 && time.Until(t.patientUntil) < more {
		t.patientUntil = time.Now().Add(more)
	}
	if len(t.spare) == 0 {
		t.spare, t.back = t.back, t.spare
	}
	t.mu.Unlock()
	var f *inFlight
	if n := len(t.spare); n > 0 {
		f = t.spare[n-1]
		t.spare = t.spare[:n-1]
	} else {
		f = new(inFlight)
		f.done = func(ack client.Ack, err error) { t.done(f, ack, err, cancel) }
	}
	f.began = time.Now()
	f.line = line
	f.bytes = value
	f.read = length + 1
	return f.done
}

// takeBack says that the record last handed over was not taken.
func (t *tracker) takeBack(line int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handed--
	t.failedLocked(line)
}

// refuse says that a line was never handed over.
func (t *tracker) refuse(line int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failedLocked(line)
}

// refused reports whether some line was not stored, or not even handed over.
func (t *tracker) refused() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failedFrom > 0
}

func (t *tracker) failedLocked(line int) {
	if t.failedFrom == 0 || line < t.failedFrom {
		t.failedFrom = line
	}
}

// fate says which lines are stored. Call it after every record has been acknowledged or has failed.
func (t *tracker) fate() *problem.Fate {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := t.ackedUpTo + 1
	if t.failedFrom > 0 {
		next = min(next, t.failedFrom)
	}
	before := next - 1
	stored := "no line is stored"
	if before > 0 {
		stored = linesText(1, before) + " stored"
	}
	if t.ackedUpTo > next { // others came after one that failed
		stored += fmt.Sprintf(", and of the lines from %s to %s some", prose.Count(next+1), prose.Count(t.ackedUpTo))
	}
	if t.unknownFrom > next && t.ackedUpTo < next {
		stored += "; " + linesText(next, t.unknownFrom-1) + " not"
	}
	if t.unknownFrom > 0 {
		unknown := linesText(t.unknownFrom, t.unknownUpTo)
		unknown = strings.TrimSuffix(strings.TrimSuffix(unknown, " is"), " are")
		return &problem.Fate{StoredLines: &before, NextLine: 0, Text: fmt.Sprintf("%s; %s may or may not be: look with `tidewire sub`, then publish each line that is missing", stored, unknown)}
	}
	return &problem.Fate{StoredLines: &before, NextLine: next, Text: fmt.Sprintf("%s; continue from line %s", stored, prose.Count(next))}
}

func linesText(from, to int) string {
	if from == to {
		return fmt.Sprintf("line %s is", prose.Count(from))
	}
	return fmt.Sprintf("lines %s-%s are", prose.Count(from), prose.Count(to))
}

func (t *tracker) done(f *inFlight, ack client.Ack, err error, cancel context.CancelCauseFunc) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.failedLocked(f.line)
		if errors.Is(err, client.ErrUnknownOutcome) {
			if t.unknownFrom == 0 || f.line < t.unknownFrom {
				t.unknownFrom = f.line
			}
			t.unknownUpTo = max(t.unknownUpTo, f.line)
		}
		if t.err == nil {
			t.err = err
			cancel(err)
		}
		return
	}
	t.ackedUpTo = max(t.ackedUpTo, f.line)
	t.latency.Record(now.Sub(f.began))
	t.acked++
	if ack.Duplicate {
		t.duplicates++
	}
	t.bytes += uint64(f.bytes)
	t.read += int64(f.read)
	t.last = now
	if t.voters == 0 || ack.Quorum < t.quorum {
		t.quorum, t.voters = ack.Quorum, ack.Voters
	}
	t.back = append(t.back, f)
}

func (t *tracker) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

func (t *tracker) progress() (done int64, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text = fmt.Sprintf("%s acknowledged, %s", prose.Plural(t.acked, "record"), prose.Rate(float64(t.acked)/time.Since(t.began).Seconds()))
	if t.throttled != nil && t.throttled() != nil {
		text += ", throttled"
	}
	return t.read, text
}

// watch ends everything when something is in flight and no ack has come for so long. The function it
// returns stops the watch.
func (t *tracker) watch(cancel context.CancelCauseFunc) (stop func()) {
	return bench.Watch(t.timeout, func() (handed, acked uint64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if time.Now().Before(t.patientUntil) || t.throttled != nil && t.throttled() != nil {
			return t.acked, t.acked
		}
		return t.handed, t.acked
	}, func() { cancel(noAck(t.timeout)) })
}

func noAck(timeout time.Duration) error {
	return fmt.Errorf("%w for %s", cli.ErrNoAck, prose.Span(timeout))
}

// pubSummary is the result of publishing many records, as --json prints it.
type pubSummary struct {
	Records   uint64         `json:"records" doc:"number of acknowledged records"`
	Bytes     uint64         `json:"bytes" doc:"size of the values of these records"`
	Took      time.Duration  `json:"took_ns" doc:"time until the last ack, in nanoseconds"`
	PerSecond float64        `json:"records_per_s" doc:"acknowledged records per second"`
	Latency   *bench.Latency `json:"ack_latency,omitempty" doc:"time from publishing a record to its ack"`
	Quorum    int            `json:"quorum" doc:"smallest number of replicas that had fsynced a record before its ack"`
	Voters    int            `json:"voters" doc:"number of replicas that vote"`

	Duplicates uint64 `json:"duplicates,omitempty" doc:"number of these records that were stored before, by their id"`
}

func (t *tracker) summary() pubSummary {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := pubSummary{Records: t.acked, Bytes: t.bytes, Took: t.last.Sub(t.began), Latency: t.latency.Latency(), Quorum: t.quorum, Voters: t.voters, Duplicates: t.duplicates}
	if s.Took > 0 {
		s.PerSecond = float64(s.Records) / s.Took.Seconds()
	}
	return s
}

func (s pubSummary) String() string {
	if s.Records == 0 {
		return "nothing to publish: the input was empty"
	}
	records := prose.Plural(s.Records, "record")
	if s.Duplicates > 0 {
		records += fmt.Sprintf(" (%s stored before)", prose.Count(s.Duplicates))
	}
	return fmt.Sprintf("%s, %s in %s: %s, %s/s; ack p50 %s, p99 %s; every ack: %s",
		records, prose.Size(s.Bytes), prose.Span(s.Took), prose.Rate(s.PerSecond), prose.Size(uint64(float64(s.Bytes)/max(s.Took.Seconds(), 1e-9))),
		prose.Span(s.Latency.P50), prose.Span(s.Latency.P99), cli.RestsOn(s.Quorum, s.Voters))
}
