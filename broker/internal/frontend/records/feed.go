package records

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// feedBytes is about how many bytes wait for a client that reads slowly.
	feedBytes = 128 << 10
	// feedRecords is how many records one response has, at most.
	feedRecords = 1000
)

// feed is the queue between the goroutine that reads records and the handler that sends them to the client. Records
// that arrive while the handler sends become the next response.
type feed struct {
	wake       chan struct{} // tells the handler that there is something to send
	room       chan struct{} // tells the reader that it may continue
	prefetch   *prefetch
	meter      *quota.Meter
	validTimes map[uint64]*timestamppb.Timestamp // by stream: the valid_time of positions; only the reader uses it

	checks pendingChecks

	mu             sync.Mutex // guards the fields below
	out            []*logv1.ConsumeStreamResponse
	reported       *logv1.ConsumeStreamResponse // the last response with positions
	bytes, records int                          // of the records in out
	chargedBytes   int                          // bytes that are charged to prefetch.unsent
	usesCredit     bool                         // the client gives credit
	credit         uint64
	ended          bool
	err            error // why the reading has ended
}

func newFeed(credit uint64, ahead *prefetch) *feed {
	return &feed{
		prefetch:   ahead,
		wake:       make(chan struct{}, 1),
		room:       make(chan struct{}, 1),
		usesCredit: credit > 0,
		credit:     credit,
		validTimes: make(map[uint64]*timestamppb.Timestamp),
	}
}

// mustWait reports whether a record of this size lacks room in the feed, quota or credit. The caller holds f.mu.
func (f *feed) mustWait(size int) bool {
	// Part is below 1 if the client's quota does not allow that much at once.
	full := f.bytes > 0 && (f.bytes+size > feedBytes || f.meter.Part(f.records+1, f.bytes+size) < 1)
	noCredit := f.usesCredit && f.credit == 0
	return full || noCredit
}

// put adds a record when there is room and credit for it. Errors: those of awaitClient.
func (f *feed) put(ctx context.Context, rec *logv1.Record) error {
	size := proto.Size(rec)
	f.mu.Lock()
	for f.mustWait(size) {
		f.mu.Unlock()
		if err := f.prefetch.awaitClient(ctx, f.room); err != nil {
			return err
		}
		f.mu.Lock()
	}
	if f.credit > 0 {
		f.credit--
	}
	last := len(f.out) - 1
	// A response without records is a notice or a report. Records that came after it go into a new response, which
	// keeps their order.
	if last < 0 || len(f.out[last].Records) == 0 || len(f.out[last].Records) >= feedRecords {
		f.out = append(f.out, new(logv1.ConsumeStreamResponse))
		last++
	}
	f.out[last].Records = append(f.out[last].Records, rec)
	f.records++
	f.bytes += size
	if f.bytes > f.chargedBytes { // charge ahead, so that most records need no call to the budget
		more := f.bytes + min(f.bytes, 16<<10) - f.chargedBytes
		f.prefetch.unsent.Add(int64(more))
		f.chargedBytes += more
	}
	f.mu.Unlock()
	signal(f.wake)
	return nil
}

// await waits until there is credit. If empty is true, it also waits until the handler has taken all records. It
// returns false if ctx ends first.
func (f *feed) await(ctx context.Context, empty bool) bool {
	for {
		f.mu.Lock()
		ready := (!f.usesCredit || f.credit > 0) && (!empty || f.bytes == 0)
		f.mu.Unlock()
		if ready {
			return true
		}
		select {
		case <-f.room:
		case <-ctx.Done():
			return false
		}
	}
}

// add adds a response without records.
func (f *feed) add(r *logv1.ConsumeStreamResponse) {
	f.mu.Lock()
	f.out = append(f.out, r)
	f.mu.Unlock()
	signal(f.wake)
}

// addDeletedNotice adds the notice that a stream was deleted.
func (f *feed) addDeletedNotice(stream string) {
	f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{
		Code:    wire.CodeUnknownStream,
		Stream:  stream,
		Message: "stream " + stream + " was deleted: its records after the last position are missing, if it had any",
	})})
}

// report adds a response with positions. It replaces the one before if that is still the last, so they do not pile up
// for a slow client.
func (f *feed) report(r *logv1.ConsumeStreamResponse) {
	f.mu.Lock()
	if last := len(f.out) - 1; last >= 0 && f.out[last] == f.reported {
		f.out = f.out[:last]
	}
	f.out = append(f.out, r)
	f.reported = r
	f.mu.Unlock()
	signal(f.wake)
}

// enableCredit turns on flow control with an initial credit, in records. Call it before the reading begins.
func (f *feed) enableCredit(credit uint64) {
	f.usesCredit = true
	f.credit = credit
}

// addCredit lets the node send that many more records.
func (f *feed) addCredit(credit uint64) {
	f.mu.Lock()
	f.credit += min(credit, 1<<63-f.credit)
	f.mu.Unlock()
	signal(f.room)
}

// end marks the feed as complete. The call ends with err once the feed is flushed. Only the first call counts.
func (f *feed) end(err error) {
	f.mu.Lock()
	if !f.ended {
		f.ended = true
		f.err = err
	}
	f.mu.Unlock()
	signal(f.wake)
}

// flush sends all queued responses. done means that the call ends with err.
func (f *feed) flush(send func(*logv1.ConsumeStreamResponse) error) (done bool, err error) {
	f.mu.Lock()
	out := f.out
	// The records stay charged until they are sent. The amount is evaluated here, before it is reset.
	defer f.prefetch.unsent.Add(-int64(f.chargedBytes))
	f.out = nil
	f.bytes = 0
	f.records = 0
	f.chargedBytes = 0
	done = f.ended
	err = f.err
	f.mu.Unlock()
	signal(f.room)
	for _, r := range out {
		if err := send(r); err != nil {
			return true, err
		}
	}
	return done, err
}

// problemOf returns what the client gets for an error after which reading can continue; nil for other errors.
func problemOf(err error) *logv1.Problem {
	we, ok := wireError(err).(*wire.Error)
	if !ok || errors.Is(err, client.ErrOtherRecords) {
		return nil
	}
	p := &logv1.Problem{
		Reason:  we.Code.String(),
		Message: we.Message,
		Id:      explain.Wire(uint16(we.Code)).String(),
		Stream:  we.Stream,
	}
	if we.HasPartition && we.Code != wire.CodeUnknownStream {
		p.Place = &logv1.Problem_Partition{Partition: we.Partition}
	}
	switch we.Code {
	case wire.CodeOffsetRange, wire.CodeDataLoss:
		p.Offset = we.Value
	case wire.CodeUnknownStream, wire.CodeMalformed, wire.CodeBadChecksum, wire.CodeNotHeld:
	default:
		return nil
	}
	return p
}
