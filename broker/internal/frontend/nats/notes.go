package nats

import (
	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/kept"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/saved"
)

// SavedSettings returns what a NATS client has set for a stream, for a backup. It is empty if none has.
func SavedSettings(st *cluster.Stream) string { return st.Notes[jsapi.ConfigNote] }

// RestoredNotes returns the notes of a stream that has the settings which SavedSettings has returned.
func RestoredNotes(settings string) (cluster.Notes, error) { return jsapi.RestoredNotes(settings) }

// AdoptConsumer checks a consumer from a backup, and returns its creator if it pushes. A non-nil by replaces the creator.
func AdoptConsumer(st *cluster.Stream, c *saved.Consumer, by *auth.Identity) (*auth.Identity, error) {
	return kept.Adopt(st, c, by)
}

// Adopt gives a new stream the settings of a stream of JetStream, whose configuration is in JSON. It refuses what the door refuses.
func Adopt(spec *cluster.StreamSpec, config string) error {
	c, err := jsapi.ParseStreamConfig([]byte(config))
	if err != nil {
		return err
	}
	spec.Retention, spec.KeepLatest = c.NativeRetention(), uint32(jsapi.Positive(c.MaxPer))
	spec.Notes, err = c.Notes()
	return err
}
