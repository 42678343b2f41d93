package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/tidewire/tidewire/proto/wire"
)

// This file reads a NATS stream in bulk, through a temporary pull consumer.

const (
	// pullFrom is the lag, in offsets, from which a consumer is worth its three requests.
	pullFrom = 256
	// One consumer fetches at most this many messages and bytes.
	pullMessages = 16 << 10
	pullBytes    = 8 << 20
	// pullPause is how long the mirror fetches messages one by one after a consumer has failed. The user may lack the
	// permission to create consumers.
	pullPause = 10 * time.Minute
)

var errPullFull = errors.New("the next message exceeds the bytes of the request")

// pull reads messages in [from, end) with a consumer that exists only during this call. It returns the messages
// that arrived before the first failure, and an error only if there are none. It may return fewer than the stream
// has, because the consumer can be on a replica that lags.
func (s *natsSource) pull(ctx context.Context, from, end uint64) (runs []wire.Run, err error) {
	name := "tidewire-mirror-" + rand.Text()
	consumer := s.name + "." + name
	var info struct {
		Pending uint64 `json:"num_pending"`
	}
	request := map[string]any{
		"stream_name": s.name,
		"config": map[string]any{
			"name":               name,
			"ack_policy":         "none",
			"deliver_policy":     "by_start_sequence",
			"opt_start_seq":      from + 1, // NATS sequences start at 1
			"mem_storage":        true,
			"num_replicas":       1,
			"inactive_threshold": 5 * time.Second,
		},
	}
	if err := s.ask(ctx, "CONSUMER.CREATE."+consumer, request, &info); err != nil {
		return nil, err
	}
	// If the deletion fails, the consumer expires after its inactive_threshold.
	defer func() { _ = s.conn.PublishRequest("$JS.API.CONSUMER.DELETE."+consumer, s.conn.NewInbox(), nil) }()
	count := min(info.Pending, end-from, pullMessages)
	if count == 0 {
		return nil, nil
	}
	sub, err := s.conn.SubscribeSync(s.conn.NewInbox())
	if err != nil {
		return nil, err
	}
	defer func() { _ = sub.Unsubscribe() }() // fails only if the connection is closed
	fetch := fmt.Appendf(nil, `{"batch":%d,"max_bytes":%d,"no_wait":true}`, count, pullBytes)
	if err := s.conn.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+consumer, sub.Subject, fetch); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for uint64(len(runs)) < count {
		var run wire.Run
		run, err = nextPulled(ctx, sub, uint64(len(runs))+1)
		if err != nil || run.Base >= end {
			break
		}
		runs = append(runs, run)
	}
	if errors.Is(s.conn.LastError(), nats.ErrBadHeaderMsg) { // the library has dropped the headers of a message
		return nil, nats.ErrBadHeaderMsg
	}
	// A message that is too large or was refused is no error here: get fetches it singly.
	if len(runs) > 0 || errors.Is(err, errPullFull) || errors.Is(err, ErrRefused) {
		return runs, nil
	}
	return nil, err
}

// nextPulled returns the next message of a consumer. It fails unless the message has the consumer sequence number.
func nextPulled(ctx context.Context, sub *nats.Subscription, number uint64) (wire.Run, error) {
	m, err := sub.NextMsgWithContext(ctx)
	if err != nil {
		return wire.Run{}, err
	}
	isConflict := m.Reply == "" && m.Header.Get("Status") == "409" // several reasons share this status
	if isConflict && strings.Contains(m.Header.Get("Description"), "MaxBytes") {
		return wire.Run{}, errPullFull
	}
	at, err := m.Metadata() // fails for the status that ends a request
	if err != nil {
		return wire.Run{}, err
	}
	if at.Sequence.Consumer != number || at.Sequence.Stream == 0 {
		return wire.Run{}, fmt.Errorf("delivery %d was lost", number)
	}
	var headers []wire.Header
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		for _, value := range m.Header[name] {
			headers = append(headers, wire.Header{Name: []byte(name), Value: []byte(value)})
		}
	}
	return runOf(at.Sequence.Stream, at.Timestamp, m.Subject, headers, m.Data)
}
