package importnames

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// NATS allows more names of streams than Tidewire does, such as shop:events. Only NATS clients see such a name. In the
// catalog the stream has an ordinary one, so no other client, file, page or command has to cope with the text.

// ValidNATSName returns an error if NATS clients cannot give a stream this name. A name is one token of a subject,
// without a slash.
func ValidNATSName(name string) error {
	if at := strings.IndexAny(name, "./*>"); at >= 0 {
		return &wire.NameError{
			Kind:   "stream name",
			Name:   name,
			Reason: "has " + strconv.Quote(name[at:at+1]) + ", which NATS does not allow",
		}
	}
	err := wire.ValidSubject(name)
	if e, is := errors.AsType[*wire.NameError](err); is {
		e.Kind = "stream name"
	}
	return err
}

// StreamName returns the name in the catalog of the stream that NATS clients call name. If only NATS allows that name,
// it is the readable part, a dot and a hash. Because of the dot, it is the name of no other NATS stream. Any other text
// stays as it is.
func StreamName(name string) string {
	if wire.ValidStreamName(name) == nil || ValidNATSName(name) != nil {
		return name
	}
	return hashed(name, ".")
}

// NATSName is the reverse of StreamName. settings is the JSON that a NATS client has given the stream; empty if none
// has. For a stream that was restored under another name, it returns that new name.
func NATSName(stream, settings string) string {
	if !strings.Contains(stream, ".") {
		return stream
	}
	// This runs for every request, so it reads only the first field of the JSON. Nodes write the name there.
	var name string
	if value, first := strings.CutPrefix(settings, `{"name":`); first {
		quoted, _ := strconv.QuotedPrefix(value)
		if json.Unmarshal([]byte(quoted), &name) == nil && StreamName(name) == stream {
			return name
		}
	}
	return stream
}
