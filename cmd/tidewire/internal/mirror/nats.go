package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/internal/interop/importnames"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsSource is a stream of JetStream. The offset of a message is its sequence minus 1.
//
// It reads with STREAM.MSG.GET, which works for every stream. For many messages it uses a consumer, which is
// faster, unless that could disturb the source: a work queue refuses another consumer, with interest retention a
// consumer decides which messages stay, and it counts against max_consumers.
type natsSource struct {
	*JetStream
	name string

	laneLength      uint64 // how many offsets each goroutine of get reads
	maxMessageBytes int64  // the limit of the server or the stream, whichever is lower
	expectedBytes   int64  // the largest message that get expects; 0: maxMessageBytes

	mayPull   bool      // Read may create a consumer, because that does not disturb the stream
	pullAgain time.Time // after a consumer has failed, Read creates no other before this time
}

// FromNATS returns a stream of JetStream as a source.
func FromNATS(j *JetStream, stream string) Source {
	return &natsSource{JetStream: j, name: stream, laneLength: 1}
}

func (s *natsSource) Describe(ctx context.Context) (*Stream, error) {
	var info struct {
		Config  json.RawMessage
		Created time.Time
		Cluster struct{ Leader string }
		State   struct {
			Messages uint64
			First    uint64    `json:"first_seq"`
			Last     uint64    `json:"last_seq"`
			LastTime time.Time `json:"last_ts"`
		}
	}
	if err := s.ask(ctx, "STREAM.INFO."+s.name, nil, &info); err != nil {
		if e, ok := errors.AsType[*apiError](err); ok && e.Status == http.StatusNotFound {
			return nil, errNoStream
		}
		return nil, err
	}
	var settings struct {
		Subjects     []string
		Sealed       bool
		Rollups      bool `json:"allow_rollup_hdrs"`
		Retention    string
		MaxConsumers int   `json:"max_consumers"`
		MaxPer       int64 `json:"max_msgs_per_subject"`
		MaxSize      int64 `json:"max_msg_size"`
	}
	if err := json.Unmarshal(info.Config, &settings); err != nil {
		return nil, err
	}
	s.mayPull = settings.Retention == "limits" && settings.MaxConsumers <= 0
	// Drop the settings that the target must not copy. Its offsets replace first_seq, it places its replicas itself,
	// and it can be sealed only after the last record.
	config, err := portableConfig(info.Config, "first_seq", "placement", "num_replicas", "sealed")
	if err != nil {
		return nil, err
	}
	// Sequences start at 1 and offsets at 0. In an empty stream, first_seq is 0 or above last_seq.
	start := min(max(info.State.First, 1)-1, info.State.Last)
	st := &Stream{
		Origin:  jetStreamOrigin + info.Created.UTC().Format(time.RFC3339Nano),
		Session: fmt.Sprint(s.conn.Stats().Reconnects, info.Cluster.Leader),
		Ranges:  []Range{{Start: start, End: info.State.Last}},
		Settings: &adminv1.Stream{
			Subjects:   settings.Subjects,
			Sealed:     settings.Sealed,
			KeepLatest: uint32(min(max(settings.MaxPer, 0), wire.MaxKeepLatest)),
		},
		JetStream: config,
		Rollups:   settings.Rollups,
		Messages:  info.State.Messages,
		LastTime:  info.State.LastTime.UnixMilli(),
	}
	s.maxMessageBytes = s.conn.MaxPayload()
	if settings.MaxSize > 0 {
		s.maxMessageBytes = min(s.maxMessageBytes, settings.MaxSize)
	}
	// The target needs its own record size limit only if the source's is above the default, or the stream lowers it.
	loweredByStream := s.maxMessageBytes == settings.MaxSize && s.maxMessageBytes < wire.MaxBatch
	if s.maxMessageBytes > wire.MaxBatch || loweredByStream {
		st.Settings.MaxRecordBytes = uint32(min(s.maxMessageBytes, wire.MaxRecord))
	}
	st.Consumed = settings.Retention == "workqueue" || settings.Retention == "interest"
	return st, nil
}

func (s *natsSource) Read(
	ctx context.Context, st *Stream, _ int, from, end uint64,
) (runs []wire.Run, next uint64, err error) {
	if s.mayPull && end-from >= pullFrom && time.Now().After(s.pullAgain) {
		runs, err = s.pull(ctx, from, end)
		if err != nil && s.conn.IsConnected() {
			s.pullAgain = time.Now().Add(pullPause)
		}
	}
	if len(runs) > 0 {
		next = runs[len(runs)-1].Base + 1
	} else {
		// No consumer was used, or it has brought nothing. Only get can tell a gap from a replica that lags.
		runs, next, err = s.get(ctx, from, end)
	}
	if err != nil && !errors.Is(err, ErrRefused) {
		return nil, 0, err
	}
	// Check that the source is still the same. Its answers do not say which incarnation of the stream they come from,
	// and messages that a restarted server has lost would look like deleted ones.
	switch now, describeErr := s.Describe(ctx); {
	case describeErr != nil:
		return nil, 0, describeErr
	case now.Origin != st.Origin || now.Session != st.Session:
		return nil, 0, errors.New("the server or the stream has changed meanwhile")
	}
	return runs, next, err
}

// runOf returns a message as a batch of its own, so that every offset is the beginning of a batch. Error: *unfitError.
func runOf(sequence uint64, stored time.Time, subject string, headers []wire.Header, data []byte) (wire.Run, error) {
	var b wire.Builder
	ms := max(stored.UnixMilli(), 0)
	b.Reset(nil, wire.MaxBatch)
	b.AllowLarge()
	if err := b.Append(subject, nil, data, headers, ms); err != nil {
		return wire.Run{}, &unfitError{
			offset:   sequence - 1,
			sequence: sequence,
			time:     time.UnixMilli(ms),
			subject:  subject,
			value:    data,
			headers:  headers,
			why:      err,
		}
	}
	return wire.Run{Base: sequence - 1, Time: uint64(ms), Batches: b.Finish(0, false)}, nil
}

const (
	// get keeps at most maxLanes requests in flight, and fewer if their messages could exceed allLanesBytes. In base64,
	// the answers must fit into the 64 MiB that a server buffers for a client.
	maxLanes      = 32
	allLanesBytes = 40 << 20
	// A lane ends early after this many messages or bytes.
	laneMessages = 128
	laneBytes    = 256 << 10
)

// lane is a range of offsets that one goroutine reads.
type lane struct {
	runs []wire.Run
	next uint64 // runs has all messages below this offset. It can be above the end of the lane.

	unfit   error // set if no stream can store the message at next
	largest int   // the size of the largest message
}

// get reads the next messages with parallel STREAM.MSG.GET requests. It divides the next offsets into ranges of the
// same length, the lanes, with one goroutine each. Each lane asks for the next message that exists, so a gap costs
// one request, whatever its size. If a lane ends early at its limits, get returns the messages only up to there. It
// adapts the length of the lanes from call to call.
//
// There are fewer lanes while messages are large, and after a failure, which large messages may have caused.
func (s *natsSource) get(ctx context.Context, from, end uint64) (runs []wire.Run, next uint64, err error) {
	expected := max(cmp.Or(s.expectedBytes, s.maxMessageBytes), 1)
	laneCount := uint64(min(max(allLanesBytes/expected, 1), maxLanes))
	length := min(s.laneLength, divideRoundingUp(end-from, laneCount))
	lanes := make([]lane, min(laneCount, divideRoundingUp(end-from, length)))
	startOf := func(i int) uint64 { return from + uint64(i)*length }
	endOf := func(i int) uint64 { return min(startOf(i+1), end) }
	reading, readCtx := errgroup.WithContext(ctx)
	for i := range lanes {
		lanes[i].next = startOf(i)
		reading.Go(func() error { return s.readLane(readCtx, &lanes[i], endOf(i), end) })
	}
	if err := reading.Wait(); err != nil {
		// Large messages may have caused the failure, so use fewer lanes next time.
		s.expectedBytes = max(s.maxMessageBytes, 2*min(expected, allLanesBytes))
		return nil, 0, err
	}
	// Halve the estimate, but keep it above the messages just seen.
	s.expectedBytes = (expected + 1) / 2
	for _, l := range lanes {
		s.expectedBytes = max(s.expectedBytes, int64(l.largest))
	}
	// Report a message that no stream can store only when it comes first. The earlier messages are copied before that.
	if lanes[0].unfit != nil && lanes[0].next == from {
		return nil, 0, lanes[0].unfit
	}
	// Join the lanes. They double in length if all were less than half full, and shrink if one has ended early.
	grow := length == s.laneLength
	for i, l := range lanes {
		runs = append(runs, l.runs...)
		next = max(next, l.next)
		grow = grow && len(l.runs) < laneMessages/2
		if l.next < endOf(i) { // it has ended early, so the later lanes are of no use
			s.laneLength = max((l.next-startOf(i))/2, 1)
			next = l.next
			grow = false
			break
		}
	}
	if grow {
		s.laneLength *= 2
	}
	return runs, next, nil
}

func divideRoundingUp(n, divisor uint64) uint64 { return (n + divisor - 1) / divisor }

// readLane reads the messages from l.next to laneEnd. l.next does not go above end.
func (s *natsSource) readLane(ctx context.Context, l *lane, laneEnd, end uint64) error {
	for size := 0; l.next < laneEnd && len(l.runs) < laneMessages && size < laneBytes; {
		var got struct {
			Message struct {
				Subject    string
				Seq        uint64
				Hdrs, Data []byte
				Time       time.Time
			}
		}
		request := map[string]any{"seq": l.next + 1, "next_by_subj": ">"} // the first message at or after this sequence
		err := s.ask(ctx, "STREAM.MSG.GET."+s.name, request, &got)
		if e, ok := errors.AsType[*apiError](err); ok && e.Number == noMessage {
			l.next = end
			return nil
		}
		m := &got.Message
		switch {
		case err != nil:
			return err
		case m.Seq <= l.next:
			return fmt.Errorf("the server has answered with sequence %d when asked for %d or later", m.Seq, l.next+1)
		case m.Seq > laneEnd: // it belongs to a later lane
			l.next = min(m.Seq-1, end)
			return nil
		}
		var headers []wire.Header
		for _, h := range importnames.NATSHeaders(m.Hdrs) {
			headers = append(headers, wire.Header{Name: []byte(h.Name), Value: h.Value})
		}
		l.largest = max(l.largest, len(m.Hdrs)+len(m.Data))
		run, err := runOf(m.Seq, m.Time, m.Subject, headers, m.Data)
		if err != nil {
			l.next = m.Seq - 1
			l.unfit = err
			return nil
		}
		l.runs = append(l.runs, run)
		l.next = m.Seq
		size += len(run.Batches)
	}
	return nil
}

func (s *natsSource) Consumers(ctx context.Context) (all []Consumer, err error) {
	type sequencePair struct {
		Stream uint64 `json:"stream_seq"`
	}
	for offset := 0; ; {
		var page struct {
			Total     int
			Missing   []string
			Consumers []struct {
				Config    json.RawMessage
				Delivered sequencePair
				Floor     sequencePair `json:"ack_floor"`
				Pending   uint64       `json:"num_ack_pending"`
			}
		}
		if err := s.ask(ctx, "CONSUMER.LIST."+s.name, map[string]int{"offset": offset}, &page); err != nil {
			return nil, err
		}
		if len(page.Missing) > 0 {
			return nil, fmt.Errorf("consumer %s does not answer", page.Missing[0])
		}
		for _, info := range page.Consumers {
			var settings struct {
				Durable string `json:"durable_name"`
				Start   uint64 `json:"opt_start_seq"`
			}
			if err := json.Unmarshal(info.Config, &settings); err != nil {
				return nil, err
			}
			if settings.Durable == "" {
				continue
			}
			// The copy continues after the ack floor. Without pending acks, it continues after the last delivery
			// instead, because the floor stays below skipped and abandoned messages.
			position := info.Delivered.Stream
			ackedAbove := uint64(0)
			if info.Pending > 0 {
				// A replicated consumer reports the floor 0 until its first ack, even if it has started later.
				startOffset := max(settings.Start, 1) - 1
				floor := max(info.Floor.Stream, startOffset)
				position = min(floor, position)
				deliveredAbove := info.Delivered.Stream - position
				ackedAbove = max(deliveredAbove, info.Pending) - info.Pending
			}
			config, err := portableConfig(info.Config, "num_replicas")
			if err != nil {
				return nil, err
			}
			all = append(all, Consumer{
				Name:      importnames.ConsumerName(importnames.StreamName(s.name), settings.Durable),
				Positions: map[int]uint64{0: position},
				Above:     ackedAbove,
				NATS:      config,
			})
		}
		offset += len(page.Consumers)
		if offset >= page.Total || len(page.Consumers) == 0 {
			return all, nil
		}
	}
}
