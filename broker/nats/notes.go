package nats

import (
	"encoding/json"

	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/cluster"
)

// SavedSettings returns what a NATS client has set for a stream, for a backup. It is empty if none has.
func SavedSettings(st *cluster.Stream) string { return st.Notes[jsapi.ConfigNote] }

// RestoredNotes returns the notes of a stream that has the settings which SavedSettings has returned.
func RestoredNotes(settings string) (cluster.Notes, error) {
	if settings == "" {
		return nil, nil
	}
	c := new(jsapi.StreamConfig)
	if err := json.Unmarshal([]byte(settings), c); err != nil {
		return nil, err
	}
	if err := c.Complete(); err != nil {
		return nil, err
	}
	return c.NotesAfter(settings)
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
