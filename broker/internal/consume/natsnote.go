package consume

import (
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// ofNATS reports whether a NATS client has created the consumer.
func ofNATS(st *catalog.Stream, c *consumers.Consumer) bool { return natsNote(st, c) != "" }

// natsNote returns the note of a NATS consumer, which is the text in which the NATS front end stores its settings. The
// note is in the partition, or in the notes of the stream in the catalog. It is empty for other consumers.
func natsNote(st *catalog.Stream, c *consumers.Consumer) string {
	if c.Note != "" || c.Definition != 0 {
		return c.Note
	}
	_, name, dotted := strings.Cut(c.Name, ".")
	note := streamnotes.NATSConsumers.Of(name).In(st.Notes)
	if note != "" && importnames.ConsumerName(st.Name, name) == c.Name {
		return note
	}
	// The stored name may end with a hash instead of the NATS name. Then only a search finds the note.
	if dotted && len(name) == hex.EncodedLen(len(wire.ID{})) {
		for name, note := range streamnotes.NATSConsumers.All(st.Notes) {
			if importnames.ConsumerName(st.Name, name) == c.Name {
				return note
			}
		}
	}
	return ""
}

// deliverSubject returns the subject to which a NATS consumer pushes its records, or "".
func deliverSubject(note string) string {
	if !strings.Contains(note, `"deliver_subject"`) {
		return ""
	}
	return notedSettings(note).DeliverTo
}

// natsSettings are the settings of a NATS consumer that this package needs.
type natsSettings struct {
	Name       string    `json:"name"`
	DeliverTo  string    `json:"deliver_subject"`
	PauseUntil time.Time `json:"pause_until"`
}

// notedSettings decodes the JSON with which the note of a NATS consumer ends.
func notedSettings(note string) natsSettings {
	var settings struct {
		Config natsSettings `json:"config"`
	}
	if json.Unmarshal([]byte(note), &settings) != nil { // the note starts with the consumer's name and a space
		_, note, _ = strings.Cut(note, " ")
		_ = json.Unmarshal([]byte(note), &settings) // the front end does not run a consumer whose settings it cannot read
	}
	return settings.Config
}
