package jsapi

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// ErrRestoring answers a request for a consumer of a stream that may not have its consumers yet.
var ErrRestoring = Refuse(503, 10008, "the stream is being restored from a backup: try again")

// RestoredNotes returns the notes of a stream with settings from a backup.
func RestoredNotes(settings string) (catalog.Notes, error) {
	if settings == "" {
		return nil, nil
	}
	c := new(notedConfig)
	if err := json.Unmarshal([]byte(settings), c); err != nil {
		return nil, err
	}
	if err := c.Complete(); err != nil {
		return nil, err
	}
	c.StorageGiven = c.StorageGiven || c.Storage != "file"
	return c.notes()
}

// CheckRestored validates the settings of a consumer from a backup. The limits of the stream do not apply, because they
// may be newer than the consumer.
func (c *ConsumerConfig) CheckRestored() error {
	const pedantic = false
	if err := c.fillDefaults(new(StreamConfig).Limits, pedantic); err != nil {
		return err
	}
	return c.check()
}

// AdoptConsumer prepares a NATS consumer from a backup for the stream st: it validates the settings in c.Note, and rewrites
// the name, settings and note of c. If by is not nil, that client becomes the creator of a push consumer. AdoptConsumer
// returns the creator, or nil. It implements engine.AdoptNATS.
func AdoptConsumer(st *catalog.Stream, c *saved.Consumer, by *auth.Identity) (*auth.Identity, error) {
	name, note, _ := strings.Cut(c.Note, " ")
	k := DecodeStoredConsumer(note)
	if k == nil || name == "" || k.Config.Name != name {
		return nil, errors.New("its NATS settings cannot be read")
	}
	if err := k.Config.CheckRestored(); err != nil {
		return nil, err
	}
	if by != nil {
		k = StoredConsumer{Created: k.Created}.WithSettings(*by, k.Config)
	}
	b, err := json.Marshal(k)
	c.Name = importnames.ConsumerName(st.Name, name)
	c.Config = k.Config.QueueConfig()
	c.Note = name + " " + string(b)
	return k.Maker, err
}

// DecodeStoredConsumer parses the JSON of a stored consumer. It returns nil if that is not valid.
func DecodeStoredConsumer(note string) *StoredConsumer {
	k := new(StoredConsumer)
	if json.Unmarshal([]byte(note), k) != nil || k.Config == nil {
		return nil
	}
	return k
}

// SavedSettings returns what a NATS client has set for a stream, for a backup. It is empty if none has.
func SavedSettings(st *catalog.Stream) string { return streamnotes.NATS.In(st.Notes) }

// Adopt sets in spec the settings of a JetStream stream, given as JSON. It refuses what STREAM.CREATE refuses.
func Adopt(spec *catalog.StreamSpec, config string) error {
	c, err := ParseStreamConfig([]byte(config))
	if err != nil {
		return err
	}
	spec.Retention = c.NativeRetention()
	spec.KeepLatest = c.keepLatest(nil)
	spec.Notes, err = c.Notes()
	return err
}
