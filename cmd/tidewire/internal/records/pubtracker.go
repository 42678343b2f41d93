package records

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/imports"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// tracker follows the records of `tidewire pub` from their hand-over to the client until their ack. It collects
// statistics, and after a failure it can say which input lines are stored.
type tracker struct {
	timeout   time.Duration                           // for an ack
	throttled func() error                            // Client.Throttled, if the timeout pauses during throttling; else nil
	answered  func(imports.Ticket, client.Ack, error) // gets the result of each line with a ticket
	began     time.Time
	freeList  []*inFlight // only the publishing goroutine uses it, without the lock

	mu             sync.Mutex
	returned       []*inFlight // the acks fill it; swapped with freeList when that is empty
	latency        *bench.Histogram
	handed, acked  uint64 // records
	duplicates     uint64 // acked records that were stored before
	valueBytes     uint64 // of acknowledged values
	inputBytes     int64  // bytes of acknowledged lines
	quorum, voters int    // of the ack with the smallest quorum
	err            error  // the first failure
	lastAck        time.Time
	pausedUntil    time.Time // the timeout pauses until then, because a large record may be in transit
	skipped        skipped

	// Numbers of input lines; 0 means none.
	failedFrom               int // the first line that has failed
	unknownFrom, unknownUpTo int // the first and last line that may or may not be stored
	ackedUpTo                int // the last line that is acked
}

// skipped counts the lines that an earlier run of the import has stored.
type skipped struct {
	records    uint64 // that were not sent
	overtaken  uint64 // that were sent, and refused because the other run had finished them
	valueBytes uint64
	inputBytes int64
}

// noTicket is the ticket of a line that is not part of an import.
const noTicket = imports.Ticket(math.MaxUint64)

// inFlight is one record that waits for its ack. The tracker reuses it with its callback, to avoid allocations.
type inFlight struct {
	began      time.Time
	line       int // of the input, from 1
	valueBytes int
	inputBytes int // of the line, with its newline
	ticket     imports.Ticket
	done       func(client.Ack, error)
}

func newTracker() *tracker {
	now := time.Now()
	return &tracker{began: now, lastAck: now, latency: bench.NewHistogram()}
}

// handOver registers the next record, and returns its ack callback. line is its line number, length the size of
// that line, and value the size of its value. The first record that fails calls cancel.
func (t *tracker) handOver(
	line, length, value int, ticket imports.Ticket, cancel context.CancelCauseFunc,
) func(client.Ack, error) {
	t.mu.Lock()
	t.handed++
	extraTime := link.AllowRecord(value, t.timeout) - t.timeout // the extra time that a large record gets
	if extraTime > 0 && time.Until(t.pausedUntil) < extraTime {
		t.pausedUntil = time.Now().Add(extraTime)
	}
	if len(t.freeList) == 0 {
		t.freeList, t.returned = t.returned, t.freeList
	}
	t.mu.Unlock()
	var f *inFlight
	if n := len(t.freeList); n > 0 {
		f = t.freeList[n-1]
		t.freeList = t.freeList[:n-1]
	} else {
		f = new(inFlight)
		f.done = func(ack client.Ack, err error) {
			ticket := f.ticket // done lets another line use f
			t.done(f, ack, err, cancel)
			if ticket != noTicket {
				t.answered(ticket, ack, err)
			}
		}
	}
	f.began = time.Now()
	f.line = line
	f.valueBytes = value
	f.inputBytes = length + 1
	f.ticket = ticket
	return f.done
}

// skip counts a line that is stored already. The arguments are those of handOver.
func (t *tracker) skip(length, value int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.skipped.records++
	t.skipped.valueBytes += uint64(value)
	t.skipped.inputBytes += int64(length) + 1
}

// distrustSkipped takes the skipped lines out of the summary, because the stored lines may be those of another input.
func (t *tracker) distrustSkipped() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.skipped = skipped{}
}

// mayHaveStored reports whether the command has stored a record, or may have.
func (t *tracker) mayHaveStored() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acked > t.duplicates || t.unknownFrom > 0
}

// takeBack undoes the last handOver, because the client has not accepted that record.
func (t *tracker) takeBack(line int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handed--
	t.failedLocked(line)
}

// refuse marks a line as failed that was never handed over.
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
	firstMissing := t.ackedUpTo + 1
	if t.failedFrom > 0 {
		firstMissing = min(firstMissing, t.failedFrom)
	}
	storedLines := firstMissing - 1
	stored := "no line is stored"
	if storedLines > 0 {
		stored = linesText(1, storedLines) + " stored"
	}
	if t.ackedUpTo > firstMissing { // some lines after the failed one are stored
		stored += fmt.Sprintf(", and of the lines from %s to %s some", prose.Count(firstMissing+1), prose.Count(t.ackedUpTo))
	}
	if t.unknownFrom > firstMissing && t.ackedUpTo < firstMissing {
		stored += "; " + linesText(firstMissing, t.unknownFrom-1) + " not"
	}
	if t.unknownFrom > 0 {
		unknown := linesText(t.unknownFrom, t.unknownUpTo)
		unknown = strings.TrimSuffix(strings.TrimSuffix(unknown, " is"), " are") // this sentence has its own verb
		text := fmt.Sprintf("%s; %s may or may not be: look with `tidewire sub`, then publish each line that is missing",
			stored, unknown)
		return &problem.Fate{StoredLines: &storedLines, NextLine: 0, Text: text}
	}
	text := fmt.Sprintf("%s; continue from line %s", stored, prose.Count(firstMissing))
	return &problem.Fate{StoredLines: &storedLines, NextLine: firstMissing, Text: text}
}

// linesText begins a sentence about a range of lines: "line 3 is", or "lines 3-7 are".
func linesText(from, to int) string {
	if from == to {
		return fmt.Sprintf("line %s is", prose.Count(from))
	}
	return fmt.Sprintf("lines %s-%s are", prose.Count(from), prose.Count(to))
}

// done records the ack or the failure of one record.
func (t *tracker) done(f *inFlight, ack client.Ack, err error, cancel context.CancelCauseFunc) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil && errors.Is(err, client.ErrSourceFinished) {
		t.skipped.overtaken++
		t.skipped.valueBytes += uint64(f.valueBytes)
		t.skipped.inputBytes += int64(f.inputBytes)
		t.returned = append(t.returned, f)
		return
	}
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
	t.valueBytes += uint64(f.valueBytes)
	t.inputBytes += int64(f.inputBytes)
	t.lastAck = now
	if t.voters == 0 || ack.Quorum < t.quorum {
		t.quorum, t.voters = ack.Quorum, ack.Voters
	}
	t.returned = append(t.returned, f)
}

func (t *tracker) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}

// progress returns the input bytes that are acked, and a text for the progress bar.
func (t *tracker) progress() (done int64, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rate := float64(t.acked) / time.Since(t.began).Seconds()
	text = fmt.Sprintf("%s acknowledged, %s", prose.Plural(t.acked, "record"), prose.Rate(rate))
	if t.skipped.records > 0 {
		text += fmt.Sprintf(", %s stored before", prose.Count(t.skipped.records))
	}
	if t.throttled != nil && t.throttled() != nil {
		text += ", throttled"
	}
	return t.inputBytes + t.skipped.inputBytes, text
}

// watch calls cancel if records are in flight and no ack has arrived for t.timeout. The function that it returns
// stops the watch.
func (t *tracker) watch(cancel context.CancelCauseFunc) (stop func()) {
	return bench.Watch(t.timeout, func() (handed, acked uint64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		acked = t.acked + t.skipped.overtaken
		if time.Now().Before(t.pausedUntil) || (t.throttled != nil && t.throttled() != nil) {
			return acked, acked // report nothing in flight, which pauses the timeout
		}
		return t.handed, acked
	}, func() { cancel(noAck(t.timeout)) })
}

func noAck(timeout time.Duration) error {
	return fmt.Errorf("%w for %s", cli.ErrNoAck, prose.Span(timeout))
}

// pubSummary is the result of publishing many records, as --json prints it.
type pubSummary struct {
	Records   uint64         `json:"records" doc:"number of records that are acknowledged or were stored before"`
	Bytes     uint64         `json:"bytes" doc:"size of the values of these records"`
	Took      time.Duration  `json:"took_ns" doc:"time until the last ack, in nanoseconds"`
	PerSecond float64        `json:"records_per_s" doc:"acknowledged records per second"`
	Latency   *bench.Latency `json:"ack_latency,omitempty" doc:"time from publishing a record to its ack"`
	Quorum    int            `json:"quorum" doc:"smallest number of replicas that had fsynced a record before its ack; 0 without an ack"`
	Voters    int            `json:"voters" doc:"number of replicas that vote"`

	Duplicates uint64 `json:"duplicates,omitempty" doc:"number of these records that were stored before, by their id"`
	Skipped    uint64 `json:"skipped,omitempty" doc:"number of the duplicates that were not sent, because another run with this --id has stored them; they may be purged or expired since"`

	ackedBytes uint64
}

func (t *tracker) summary() pubSummary {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.skipped.records + t.skipped.overtaken
	s := pubSummary{
		Records:    t.acked + before,
		Bytes:      t.valueBytes + t.skipped.valueBytes,
		Took:       t.lastAck.Sub(t.began),
		Latency:    t.latency.Latency(),
		Quorum:     t.quorum,
		Voters:     t.voters,
		Duplicates: t.duplicates + before,
		Skipped:    t.skipped.records,
		ackedBytes: t.valueBytes,
	}
	if s.Took > 0 {
		s.PerSecond = float64(t.acked) / s.Took.Seconds()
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
	const again = "if they were purged or have expired since, another --id stores them again"
	if s.Latency == nil {
		return fmt.Sprintf("%s, nothing new to store; %s", records, again)
	}
	bytesPerSecond := uint64(float64(s.ackedBytes) / max(s.Took.Seconds(), 1e-9))
	text := fmt.Sprintf("%s, %s in %s: %s, %s/s; ack p50 %s, p99 %s; every ack: %s",
		records, prose.Size(s.Bytes), prose.Span(s.Took), prose.Rate(s.PerSecond), prose.Size(bytesPerSecond),
		prose.Span(s.Latency.P50), prose.Span(s.Latency.P99), cli.RestsOn(s.Quorum, s.Voters))
	if s.Skipped > 0 {
		text += "; the records of an earlier run were not sent: " + again
	}
	return text
}
