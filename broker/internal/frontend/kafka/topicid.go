package kafka

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/internal/catalog"
)

// topicID returns the id of a topic: 8 bytes from a hash of its name, and the id of its stream. So a re-created topic
// gets another id, while an undeleted or restored one keeps it for as long as its stream does.
func topicID(st *catalog.Stream) (id [16]byte) {
	hash := sha256.Sum256([]byte(st.Name))
	copy(id[:8], hash[:])
	id[0] = id[0]&0x7f | 1 // Kafka reserves the ids 0 and 1, and avoids those that start with a dash in base64
	binary.BigEndian.PutUint64(id[8:], st.ID)
	return id
}

// streamWithID returns the stream of a topic id. A stream that the client may not see is unknown.
func (f *finder) streamWithID(id [16]byte) (st *catalog.Stream, err error) {
	err = f.withCurrentCatalog(func() error {
		state := f.server.Catalog.State()
		if known := state.Streams[binary.BigEndian.Uint64(id[8:])]; known != nil {
			if living, err := f.caller.Stream(state, known.Name); err == nil && topicID(living) == id {
				st = living
				return nil
			}
		}
		return catalog.ErrUnknownStream
	})
	if errors.Is(err, catalog.ErrUnknownStream) {
		err = refused(kerr.UnknownTopicID, "No topic has the id %x. List the topics again.", id)
	}
	return st, err
}
