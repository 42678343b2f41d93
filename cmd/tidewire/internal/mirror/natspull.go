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

const (
	// pullFrom is how many offsets must be missing before a consumer is worth its three requests.
	pullFrom = 256
	// One consumer gets at most so many messages and bytes.
	pullMessages = 16 << 10
	pullBytes    = 8 << 20
	// pullPause is for how long the source gets single messages after a consumer has failed. The user may lack the right to create one.
	pullPause = 10 * time.Minute
)

var errPullFull = errors.New("the next message exceeds the bytes of the request")

// pull reads the next messages with a consumer that lives only for this call. It returns those that have arrived without a gap, and
// an error only if there are none. They may be fewer than the stream has, because the consumer can be on a replica that lags.
func (s *natsSource) pull(ctx context.Context, from, end uint64) (runs []wire.Run, err error) {
	name := "tidewire-mirror-" + rand.Text()
	consumer := s.name + "." + name
	var info struct {
		Pending uint64 `json:"num_pending"`
	}
	if err := s.ask(ctx, "CONSUMER.CREATE."+consumer, map[string]any{"stream_name": s.name, "config": map[string]any{"name": name, "ack_policy": "none",
		"deliver_policy": "by_start_sequence", "opt_start_seq": from + 1, "mem_storage": true, "num_replicas": 1, "inactive_threshold": 5 * time.Second}}, &info); err != nil {
		return nil, err
	}
	defer func() { _ = s.conn.PublishRequest("$JS.API.CONSUMER.DELETE."+consumer, s.conn.NewInbox(), nil) }() // otherwise it ends by itself
	count := min(info.Pending, end-from, pullMessages)
	if count == 0 {
		return nil, nil
	}
	sub, err := s.conn.SubscribeSync(s.conn.NewInbox())
	if err != nil {
		return nil, err
	}
	defer func() { _ = sub.Unsubscribe() }() // fails only if the connection is closed
	if err := s.conn.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+consumer, sub.Subject, fmt.Appendf(nil, `{"batch":%d,"max_bytes":%d,"no_wait":true}`, count, pullBytes)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for uint64(len(runs)) < count {
		var run wire.Run
		if run, err = nextPulled(ctx, sub, uint64(len(runs))+1); err != nil || run.Base >= end {
			break
		}
		runs = append(runs, run)
	}
	if errors.Is(s.conn.LastError(), nats.ErrBadHeaderMsg) { // the library has dropped the headers of a message
		return nil, nats.ErrBadHeaderMsg
	}
	if len(runs) > 0 || errors.Is(err, errPullFull) || errors.Is(err, ErrRefused) { // get reads such a message
		return runs, nil
	}
	return nil, err
}

// nextPulled returns the next message of a consumer, which must be its delivery with this number.
func nextPulled(ctx context.Context, sub *nats.Subscription, number uint64) (wire.Run, error) {
	m, err := sub.NextMsgWithContext(ctx)
	if err != nil {
		return wire.Run{}, err
	}
	if m.Reply == "" && m.Header.Get("Status") == "409" && strings.Contains(m.Header.Get("Description"), "MaxBytes") { // several reasons share the status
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
