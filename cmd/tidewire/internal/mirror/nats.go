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
	name   string
	stride uint64 // how many offsets a lane gets; see get

	limit   int64 // of a message, in bytes
	largest int64 // the message size that get expects; 0: limit

	mayPull   bool      // the stream can have one more consumer
	pullAgain time.Time // see pullPause
}

// FromNATS returns a stream of JetStream as a source.
func FromNATS(j *JetStream, stream string) Source {
	return &natsSource{JetStream: j, name: stream, stride: 1}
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
	var given struct {
		Subjects     []string
		Sealed       bool
		Rollups      bool `json:"allow_rollup_hdrs"`
		Retention    string
		MaxConsumers int   `json:"max_consumers"`
		MaxPer       int64 `json:"max_msgs_per_subject"`
		MaxSize      int64 `json:"max_msg_size"`
	}
	if err := json.Unmarshal(info.Config, &given); err != nil {
		return nil, err
	}
	s.mayPull = given.Retention == "limits" && given.MaxConsumers <= 0
	// The offsets take the place of first_seq, the target places its replicas itself, and a seal has to wait for the
	// last record.
	config, err := portableConfig(info.Config, "first_seq", "placement", "num_replicas", "sealed")
	if err != nil {
		return nil, err
	}
	st := &Stream{
		Origin:  jetStreamOrigin + info.Created.UTC().Format(time.RFC3339Nano),
		Session: fmt.Sprint(s.conn.Stats().Reconnects, info.Cluster.Leader),
		Ranges:  []Range{{Start: min(max(info.State.First, 1)-1, info.State.Last), End: info.State.Last}},
		Settings: &adminv1.Stream{
			Subjects:   given.Subjects,
			Sealed:     given.Sealed,
			KeepLatest: uint32(min(max(given.MaxPer, 0), wire.MaxKeepLatest)),
		},
		JetStream: config,
		Rollups:   given.Rollups,
		Messages:  info.State.Messages,
		LastTime:  info.State.LastTime.UnixMilli(),
	}
	s.limit = s.conn.MaxPayload()
	if given.MaxSize > 0 {
		s.limit = min(s.limit, given.MaxSize)
	}
	loweredByStream := s.limit == given.MaxSize && s.limit < wire.MaxBatch
	if s.limit > wire.MaxBatch || loweredByStream { // otherwise the default
		st.Settings.MaxRecordBytes = uint32(min(s.limit, wire.MaxRecord))
	}
	st.Consumed = given.Retention == "workqueue" || given.Retention == "interest"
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
		runs, next, err = s.get(ctx, from, end)
	}
	if err != nil && !errors.Is(err, ErrRefused) {
		return nil, 0, err
	}
	// Check that the source is still the same. The answers do not name their stream, and a server that has lost
	// messages would seem to have deleted them.
	switch now, failed := s.Describe(ctx); {
	case failed != nil:
		return nil, 0, failed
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
	// mostLanes is how many requests for small messages are in flight. In base64, the messages of all lanes must fit
	// into the 64 MiB that a server buffers for a client, so they have at most allLanesBytes.
	mostLanes     = 32
	allLanesBytes = 40 << 20
	// A lane ends early after this many messages or bytes.
	laneMessages = 128
	laneBytes    = 256 << 10
)

// lane is a range of offsets that one goroutine reads.
type lane struct {
	runs []wire.Run
	next uint64 // runs has all messages below this offset. It can be above the end of the lane.

	unfit   error // the message at next
	largest int   // the size of the largest message
}

// get reads the next messages with parallel STREAM.MSG.GET requests. It divides the next offsets into ranges of the
// same length, the lanes, with one goroutine each. Each lane asks for the next message that exists, so a gap costs
// one request, whatever its size. If a lane ends early at its limits, get returns the messages only up to there. It
// adapts the length of the lanes from call to call.
//
// There are fewer lanes while messages are large, and after a failure, which large messages may have caused.
func (s *natsSource) get(ctx context.Context, from, end uint64) (runs []wire.Run, next uint64, err error) {
	expected := max(cmp.Or(s.largest, s.limit), 1)
	lanes := uint64(min(max(allLanesBytes/expected, 1), mostLanes))
	stride := min(s.stride, (end-from+lanes-1)/lanes)
	all := make([]lane, min(lanes, (end-from+stride-1)/stride))
	endOf := func(i int) uint64 { return min(from+uint64(i+1)*stride, end) }
	reading, readCtx := errgroup.WithContext(ctx)
	for i := range all {
		all[i].next = from + uint64(i)*stride
		reading.Go(func() error { return s.readLane(readCtx, &all[i], endOf(i), end) })
	}
	if err := reading.Wait(); err != nil {
		s.largest = max(s.limit, 2*min(expected, allLanesBytes))
		return nil, 0, err
	}
	s.largest = (expected + 1) / 2
	for _, l := range all {
		s.largest = max(s.largest, int64(l.largest))
	}
	if all[0].unfit != nil && all[0].next == from {
		return nil, 0, all[0].unfit
	}
	grow := stride == s.stride
	for i, l := range all {
		runs = append(runs, l.runs...)
		next = max(next, l.next)
		grow = grow && len(l.runs) < laneMessages/2
		if l.next < endOf(i) {
			s.stride = max((l.next-from-uint64(i)*stride)/2, 1)
			next = l.next
			grow = false
			break
		}
	}
	if grow {
		s.stride *= 2
	}
	return runs, next, nil
}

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
		err := s.ask(ctx, "STREAM.MSG.GET."+s.name, map[string]any{"seq": l.next + 1, "next_by_subj": ">"}, &got)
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
		case m.Seq > laneEnd:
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
	type place struct {
		Stream uint64 `json:"stream_seq"`
	}
	for offset := 0; ; {
		var page struct {
			Total     int
			Missing   []string
			Consumers []struct {
				Config    json.RawMessage
				Delivered place
				Floor     place  `json:"ack_floor"`
				Pending   uint64 `json:"num_ack_pending"`
			}
		}
		if err := s.ask(ctx, "CONSUMER.LIST."+s.name, map[string]int{"offset": offset}, &page); err != nil {
			return nil, err
		}
		if len(page.Missing) > 0 {
			return nil, fmt.Errorf("consumer %s does not answer", page.Missing[0])
		}
		for _, info := range page.Consumers {
			var given struct {
				Durable string `json:"durable_name"`
				Start   uint64 `json:"opt_start_seq"`
			}
			if err := json.Unmarshal(info.Config, &given); err != nil {
				return nil, err
			}
			if given.Durable == "" {
				continue
			}
			// Without pending acks, use the last delivery. The ack floor stays below skipped and abandoned messages.
			position := info.Delivered.Stream
			above := uint64(0)
			if info.Pending > 0 {
				// With replicas, the floor is 0 until the first ack.
				position = min(max(info.Floor.Stream, max(given.Start, 1)-1), position)
				above = max(info.Delivered.Stream-position, info.Pending) - info.Pending
			}
			config, err := portableConfig(info.Config, "num_replicas")
			if err != nil {
				return nil, err
			}
			all = append(all, Consumer{
				Name:      importnames.ConsumerName(importnames.StreamName(s.name), given.Durable),
				Positions: map[int]uint64{0: position},
				Above:     above,
				NATS:      config,
			})
		}
		offset += len(page.Consumers)
		if offset >= page.Total || len(page.Consumers) == 0 {
			return all, nil
		}
	}
}
