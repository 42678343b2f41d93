package jsapi

import (
	"encoding/json"

	"github.com/tidewire/tidewire/cluster"
)

// ErrRestoring answers a request for a consumer of a stream that may not have its consumers yet.
var ErrRestoring = Refuse(503, 10008, "the stream is being restored from a backup: try again")

// RestoredNotes returns the notes of a stream with settings from a backup.
func RestoredNotes(settings string) (cluster.Notes, error) {
	if settings == "" {
		return nil, nil
	}
	c := new(StreamConfig)
	if err := json.Unmarshal([]byte(settings), c); err != nil {
		return nil, err
	}
	if err := c.Complete(); err != nil {
		return nil, err
	}
	return c.NotesAfter(settings)
}

// CheckRestored validates the settings of a consumer from a backup. The limits of the stream do not apply, because they
// may be newer than the consumer.
func (c *ConsumerConfig) CheckRestored() error {
	if err := c.complete(new(StreamConfig).Limits, false); err != nil {
		return err
	}
	return c.check()
}
