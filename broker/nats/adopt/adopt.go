// Package adopt says what the streams, messages and consumers of a NATS server become in Tidewire. It is for programs that copy them, such as
// `tidewire mirror`, and decides as the NATS door does.
package adopt

import (
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stream has the settings of a stream.
type Stream struct {
	Subjects   []string
	Retention  wire.Retention
	KeepLatest uint32
	Settings   string // for nats.RestoredNotes
}

// StreamOf reads the configuration of a stream, in the JSON of JetStream. It refuses what the door refuses.
func StreamOf(config []byte) (Stream, error) {
	c, err := jsapi.ParseStreamConfig(config)
	if err != nil {
		return Stream{}, err
	}
	notes, err := c.Notes()
	return Stream{c.Subjects, c.NativeRetention(), uint32(jsapi.Positive(c.MaxPer)), notes[jsapi.ConfigNote]}, err
}

// Headers returns the headers of a message, in their order. They refer to head.
func Headers(head []byte) (all []wire.Header) {
	for _, h := range protocol.ParseHead(head) {
		all = append(all, wire.Header{Name: []byte(h.Name), Value: h.Value})
	}
	return all
}

// ConsumerName returns the name that a consumer of a stream has among all consumers of the cluster.
func ConsumerName(stream, consumer string) string { return jsapi.KeptName(stream, consumer) }
