package records

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// messageOf converts a message. It does not copy keys and values: the client does.
func messageOf(m *logv1.Message, inputs inputCodec) (out client.Message, err error) {
	out = client.Message{Subject: m.GetSubject(), Key: m.GetKey(), Value: m.GetValue(), ID: m.GetId()}
	if m.GetTime() != nil {
		if err := m.Time.CheckValid(); err != nil {
			return out, calls.BadField("message.time", err.Error())
		}
		out.Time = m.Time.AsTime()
	}
	for _, h := range m.GetHeaders() {
		out.Headers = append(out.Headers, client.Header{Name: h.GetName(), Value: h.GetValue()})
	}
	out.TTL, err = durationOf("message.ttl", m.GetTtl(), time.Millisecond)
	if err != nil {
		return out, err
	}
	out.Delay, err = durationOf("message.delay", m.GetDelay(), time.Millisecond)
	if err != nil {
		return out, err
	}
	isResult := len(m.GetInput()) > 0 || m.GetResult() > 0
	isImported := m.GetOrigin() != nil
	switch {
	case isResult && isImported, (isResult || isImported) && out.ID != "":
		return out, calls.BadField("message", "it can have only one of id, input and origin")
	case isResult:
		return inputs.resultOf(m, out)
	case isImported:
		out.Origin, err = originOf(m.Origin)
	}
	return out, err
}

// durationOf converts the value of a field. It returns 0 for one that is absent.
func durationOf(field string, d *durationpb.Duration, least time.Duration) (time.Duration, error) {
	if d != nil && (!d.IsValid() || d.AsDuration() < least) {
		return 0, calls.BadField(field, fmt.Sprintf("must be at least %d ms; for none, leave it out", least.Milliseconds()))
	}
	return d.AsDuration(), nil
}

func ackOf(number uint64, a *client.Ack) *logv1.Ack {
	return &logv1.Ack{
		Message:   number,
		Stream:    a.Stream,
		Partition: a.Partition,
		Offset:    a.Offset,
		Epoch:     a.Epoch,
		Quorum:    uint32(a.Quorum),
		Voters:    uint32(a.Voters),
		Duplicate: a.Duplicate,
	}
}

// publishError converts the error of a publish, and names the field of the request that caused it, if any.
func publishError(err error) *calls.RequestError {
	e := &calls.RequestError{Err: wireError(err)}
	named, hasField := errors.AsType[*calls.RequestError](err)
	switch {
	case hasField:
		e.In = named.In
	case hasCode(e, wire.CodeBadName):
		e.In = "message.subject"
	case hasCode(e, wire.CodeTooLarge), hasCode(e, wire.CodeMalformed):
		e.In = "message"
	case wire.IsNeverDue(e):
		e.In = "message.delay"
	}
	return e
}

// Produce stores one record.
func (s *Service) Produce(ctx context.Context, r *logv1.ProduceRequest) (out *logv1.ProduceResponse, err error) {
	m, err := messageOf(r.Message, s.inputs())
	if err != nil {
		return nil, err
	}
	ticket := s.shares.recordTicket(auth.Publish, r)
	defer func() { ticket.leave(err == nil) }()
	ctx, leave := s.publishingOne(ctx, ticket.enter)
	defer leave()
	err = s.WithClient(ctx, inside.Requests, auth.Publish, func(c *client.Client) error {
		stored, err := c.Publish(ctx, m)
		ack, err := answerOf(0, r.Message.GetOrigin().GetSkipFinished(), &stored, err)
		if err != nil {
			return env.Concerning(publishError(err), wire.About{Subject: m.Subject})
		}
		out = &logv1.ProduceResponse{Ack: ack}
		return nil
	})
	return out, err
}

// RecordLimit returns how large a body for a subject may be: the limit of its stream, or the default if there is none.
// A negative size is unknown. If size exceeds the limit, RecordLimit first confirms the catalog, because another node
// may have just raised it. A caller that may not publish there gets the default, and so no memory for large records.
func (s *Service) RecordLimit(
	ctx context.Context, caller func() (*auth.Identity, error), subject string, size int64,
) wire.RecordLimit {
	limit := s.knownLimit(subject)
	if size > int64(limit.Bytes()) && s.engine.ConfirmCatalog(ctx) == nil {
		limit = s.knownLimit(subject)
	}
	needsNoLargeMemory := limit <= wire.MaxBatch || (size >= 0 && size <= wire.MaxBatch)
	if needsNoLargeMemory {
		return limit
	}
	if id, err := caller(); err != nil || s.engine.As(*id).MayUnaudited(auth.Publish, "", subject) != nil {
		return 0
	}
	return limit
}

// knownLimit returns the record limit of the stream that captures a subject, by this node's catalog; 0 for the default.
func (s *Service) knownLimit(subject string) wire.RecordLimit {
	if st := s.state().StreamOf(subject); st != nil {
		return st.RecordLimit
	}
	return 0
}

// CheckSize returns an error if the caller may not publish to a subject, or if size bytes exceed the limit.
func (s *Service) CheckSize(ctx context.Context, subject string, limit wire.RecordLimit, size int) error {
	who := calls.Caller(ctx)
	if err := wire.ValidSubject(subject); err != nil {
		return publishError(err)
	}
	if err := s.engine.As(*who).MayUnaudited(auth.Publish, "", subject); err != nil {
		// the client may not even know the stream
		s.guard.Audit.Refused(who, auth.Publish, "", err)
		return err
	}
	if st := s.state().StreamOf(subject); st != nil {
		return limit.Check(st.Name, wire.Size{Record: size})
	}
	if size <= limit.Bytes() { // a node in dev mode creates the stream
		return nil
	}
	return &wire.Error{
		Code:    wire.CodeTooLarge,
		Value:   uint64(limit.Bytes()),
		Subject: subject,
		Message: fmt.Sprintf(
			"the record has %d bytes, and no stream captures subject %q: create one whose max_record_bytes is high enough",
			size, subject),
	}
}

// How many bytes and records a ProduceStream may have without an ack. At either limit, the node reads no more requests.
const (
	maxUnansweredBytes = 12 << 20
	maxUnanswered      = 16 << 10
)

// fewUnansweredBytes is how many bytes a ProduceStream may have without an answer if the node is short of memory.
const fewUnansweredBytes = 256 << 10

// About how many bytes a record and a header need besides their contents.
const (
	recordBytes = 256
	headerBytes = 48
)

// produceCall is the state of one ProduceStream. A goroutine reads the requests and publishes, and the handler sends
// the acknowledgements.
type produceCall struct {
	wake    chan struct{}   // tells the handler that something has changed
	room    chan struct{}   // tells the reader that there is room again
	transit *memory.Account // the records without an answer
	inputs  inputCodec

	// Only the reader uses these. After a record that will probably be denied, the reader waits for all acks before it
	// continues. Each denied subject costs a round trip on the shared client, so many of them in flight would delay the
	// client's other callers.
	caller       *engine.Caller
	subject      string      // of the last record
	source       wire.Source // of the last record
	likelyDenied bool        // the last record will probably be denied, or delayed because the node does not know its consumer

	mu           sync.Mutex // guards the fields below
	acks         []*logv1.Ack
	unanswered   int
	bytes        int
	ended        bool   // no more records come
	err          error  // how the call ends; no more records are taken
	failedNumber uint64 // number of the record that err is about
}

// signal wakes the receiver of c without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Publisher is the client of Publish.
type Publisher interface {
	// Recv returns the next records, or io.EOF. It runs on its own goroutine, also after Publish has returned.
	Recv() (*logv1.ProduceStreamRequest, error)
	Send(*logv1.ProduceStreamResponse) error
}

// Publish stores records until the publisher has no more, or one fails.
func (s *Service) Publish(ctx context.Context, stream Publisher) error {
	return s.publish(ctx, stream, nil)
}

// PublishBody publishes like Publish, but records that have all arrived already. held is how many bytes of the transit
// budget they hold.
func (s *Service) PublishBody(ctx context.Context, body Publisher, held int64) (err error) {
	ticket := s.shares.ticket(auth.Publish, held/2*3) // half as much again, for the copies that are in flight
	defer func() { ticket.leave(err == nil) }()
	return s.publish(ctx, body, ticket.enter)
}

// publish runs a call with many records. enter is as in publishingOne, and may be nil.
func (s *Service) publish(ctx context.Context, stream Publisher, enter func(string, uint32) error) error {
	ctx, leave := s.publishingMany(ctx, enter)
	defer leave()
	return s.WithClient(ctx, inside.Requests, auth.Publish, func(c *client.Client) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		p := &produceCall{
			wake:    make(chan struct{}, 1),
			room:    make(chan struct{}, 1),
			transit: account(ctx, &s.env.Memory.Transit),
			inputs:  s.inputs(),
			caller:  s.engine.As(*calls.Caller(ctx)),
		}
		go p.read(ctx, c, stream) // ends soon after the handler, which ends Recv
		return p.sendAcks(ctx, stream, s.draining)
	})
}

// sendAcks sends the acks as they arrive, until the call ends.
func (p *produceCall) sendAcks(ctx context.Context, stream Publisher, draining <-chan struct{}) error {
	for {
		acks, done, err := p.take()
		if len(acks) > 0 {
			if err := send(ctx, stream.Send, &logv1.ProduceStreamResponse{Acks: acks}); err != nil {
				return err
			}
			// More acks may have come during the send. The call ends only after all of them are sent.
			continue
		}
		if done {
			return err
		}
		select {
		case <-p.wake:
		case <-draining:
			draining = nil // a closed channel would be selected again and again
			p.end(inside.ErrStopping)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// read publishes what the client sends.
func (p *produceCall) read(ctx context.Context, c *client.Client, stream Publisher) {
	number := uint64(0)
	for {
		r, err := stream.Recv()
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			p.end(err)
			return
		}
		calls.Of(ctx).Received(r)
		for _, m := range r.Messages {
			if !p.publish(ctx, c, number, m) {
				return
			}
			number++
		}
	}
}

// publish publishes one record when there is room for it. It returns false if the call takes no more.
func (p *produceCall) publish(ctx context.Context, c *client.Client, number uint64, m *logv1.Message) bool {
	size := proto.Size(m)
	large := size >= memory.LargeBytes
	if large {
		// The request already holds the memory for a large record, so it is not charged again. That memory lasts only
		// until the next request is read, which is why publish waits for the answer below.
		size = 0
	}
	if !p.reserve(ctx, size) {
		return false
	}
	message, err := messageOf(m, p.inputs)
	if err == nil {
		p.predictDenial(&message)
		skipFinished := m.GetOrigin().GetSkipFinished()
		err = c.PublishAsync(ctx, message, func(stored client.Ack, err error) {
			ack, err := answerOf(number, skipFinished, &stored, err)
			p.noteResult(number, size, ack, err)
		})
	}
	if err != nil {
		p.noteResult(number, size, nil, err)
	}
	if large {
		return p.awaitAnswers(ctx)
	}
	return true
}

// predictDenial sets likelyDenied for the next record.
func (p *produceCall) predictDenial(m *client.Message) {
	var source wire.Source
	if m.Origin != nil {
		source = m.Origin.Source
	}
	if m.Subject == p.subject && source == p.source && !p.likelyDenied {
		return
	}
	p.subject = m.Subject
	p.source = source
	subjectDenied := wire.ValidSubject(m.Subject) == nil && !p.caller.Could(auth.Publish, "", m.Subject)
	p.likelyDenied = subjectDenied || (m.Origin != nil && !p.caller.CouldName(m.Subject, source))
}

// awaitAnswers waits until all records have their answers. It returns false if ctx ends first.
func (p *produceCall) awaitAnswers(ctx context.Context) bool {
	for {
		p.mu.Lock()
		unanswered := p.unanswered
		p.mu.Unlock()
		if unanswered == 0 {
			return true
		}
		select {
		case <-p.room:
		case <-ctx.Done():
			return false
		}
	}
}

// reserve waits until there is room for a record, and counts it. It returns false if the call takes no more records. It
// waits only for this call's own records, and for its client to read their acks.
func (p *produceCall) reserve(ctx context.Context, size int) bool {
	for {
		p.mu.Lock()
		switch {
		case p.ended:
			p.mu.Unlock()
			return false
		case p.likelyDenied && p.unanswered > 0:
			// The previous record will probably be denied, and end the call. Wait for its answer.
		case p.unanswered+len(p.acks) < maxUnanswered && p.takeLocked(size):
			// Acks that the client has not read count too, or they would pile up without limit.
			p.unanswered++
			p.bytes += size
			p.mu.Unlock()
			return true
		}
		p.mu.Unlock()
		select {
		case <-p.room:
		case <-ctx.Done():
			return false
		}
	}
}

// takeLocked charges a record to the transit budget, if there is room. A single record always fits, because its request
// did.
func (p *produceCall) takeLocked(size int) bool {
	bytes := int64(recordBytes + size)
	switch {
	case p.unanswered == 0:
		p.transit.Add(bytes)
		return true
	case p.transit.Held() < fewUnansweredBytes:
		// A call with little in flight may use the whole budget. Beyond that, it gets only spare memory.
		return p.bytes+size <= maxUnansweredBytes && p.transit.Take(bytes) == nil
	}
	return p.bytes+size <= maxUnansweredBytes && p.transit.TakeSpare(bytes)
}

// noteResult notes the result of one record.
func (p *produceCall) noteResult(number uint64, size int, ack *logv1.Ack, err error) {
	p.mu.Lock()
	p.unanswered--
	p.bytes -= size
	p.transit.Add(-int64(recordBytes + size))
	if err == nil {
		p.acks = append(p.acks, ack)
	} else {
		p.failLocked(number, err)
	}
	p.mu.Unlock()
	signal(p.room)
	signal(p.wake)
}

// failLocked ends the call because of one record. If several records fail, the client learns of one. An unknown outcome
// takes precedence, because that record may be stored. Among equals, the lowest number wins.
func (p *produceCall) failLocked(number uint64, err error) {
	p.ended = true
	unknown := errors.Is(err, client.ErrUnknownOutcome)
	wasUnknown := errors.Is(p.err, &wire.Error{Code: wire.CodeUnknownOutcome})
	firstUnknown := unknown && !wasUnknown
	earlier := unknown == wasUnknown && number < p.failedNumber
	if p.err == nil || firstUnknown || earlier {
		p.failedNumber = number
		e := publishError(err)
		e.Details = map[string]string{"message": strconv.FormatUint(number, 10)}
		p.err = e
	}
}

// end stops taking records. The records that were taken still get their acks.
func (p *produceCall) end(err error) {
	p.mu.Lock()
	if !p.ended {
		p.ended = true
		p.err = err
	}
	p.mu.Unlock()
	signal(p.room)
	signal(p.wake)
}

// take returns the new acknowledgements. done means that everything is answered and the call ends with err.
func (p *produceCall) take() (acks []*logv1.Ack, done bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	acks, p.acks = p.acks, nil
	signal(p.room)
	return acks, p.ended && p.unanswered == 0, p.err
}
