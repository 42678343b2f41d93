// Package importnames says what the names and headers of other systems become in Tidewire. The front ends and the
// mirror both use it, so that a copy behaves as if its clients had come through a front end.
package importnames

import (
	"bytes"
	"encoding/hex"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConsumerName returns the name that a consumer of a stream has among all consumers of the cluster, where `tidewire
// consumer ls` shows it.
func ConsumerName(stream, name string) string {
	name = stream + "." + name
	if wire.ValidConsumerName(name) == nil {
		return name
	}
	// The joined name is too long, or has a character that consumers cannot have. A hash keeps the result unique, and
	// the first 64 bytes of the stream's name keep it recognizable.
	id := wire.IDOf(name)
	return stream[:min(len(stream), 64)] + "." + hex.EncodeToString(id[:])
}

// GroupName returns the name of the consumer that has the offsets of a Kafka group. That is the group's id, if a consumer
// may have it. Otherwise it is the readable part of the id, and a hash.
func GroupName(id string) string {
	if wire.ValidConsumerName(id) == nil {
		return id
	}
	return hashed(id, "_")
}

// hashed returns a valid name of a stream or a consumer: the readable part of a text, a separator, and a hash of the text.
func hashed(text, separator string) string {
	const maxReadableBytes, hashBytes = 100, 8
	readable := strings.Map(func(c rune) rune {
		if c != '.' && wire.ValidConsumerName(string(c)) != nil {
			return '_'
		}
		return c
	}, text[:min(len(text), maxReadableBytes)])
	tokens := strings.FieldsFunc(readable, func(c rune) bool { return c == '.' })
	hash := wire.IDOf(text)
	return strings.Join(tokens, ".") + separator + hex.EncodeToString(hash[:hashBytes])
}

// PassedHeader marks a record that core NATS subscribers received before it was stored. NATS clients neither see nor
// set it.
const PassedHeader = "Tidewire-Passed"

// NATSHeaders returns the headers of a message, in their order. Their values refer to head. It leaves out lines that
// are no headers, and PassedHeader.
func NATSHeaders(head []byte) (all []client.Header) {
	_, rest, _ := bytes.Cut(head, []byte("\r\n"))
	for len(rest) > 0 {
		var line []byte
		line, rest, _ = bytes.Cut(rest, []byte("\r\n"))
		if name, value, ok := bytes.Cut(line, []byte(":")); ok && len(name) > 0 && string(name) != PassedHeader {
			all = append(all, client.Header{Name: string(name), Value: bytes.TrimSpace(value)})
		}
	}
	return all
}
