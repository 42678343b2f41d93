package streamnotes

import (
	"maps"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Export copies the notes that backups and mirrors keep from a stream to its description in the admin API.
func Export(st *catalog.Stream, to *adminv1.Stream) {
	to.NatsSettings = NATS.In(st.Notes)
	to.KafkaSettings = Kafka(st.Notes).List()
	to.KafkaCompactDelete = st.KeepLatest > 0 && KafkaPolicy.In(st.Notes) != ""
	if st.Restoring { // an interrupted restore checks that it continues with the same backup
		to.RestoreLineage = Lineage.In(st.Notes)
	}
}

// Replacing returns the change of notes that removes a stream's notes of the kinds that Export copies, and sets the
// imported ones instead.
func Replacing(st *catalog.Stream, imported catalog.Notes) catalog.Notes {
	change := KafkaChanges(nil, st.Notes)
	change = NATS.Set(change, "")
	change = KafkaPolicy.Set(change, "")
	maps.Copy(change, imported)
	return change
}

// Import is the reverse of Export: it returns the notes for a restored stream or a mirror. nats has the notes that
// package jsapi has made from from.NatsSettings. An error means that from.KafkaSettings is invalid.
func Import(from *adminv1.Stream, nats catalog.Notes) (catalog.Notes, error) {
	topic, err := kafkatopic.Parse(from.KafkaSettings)
	notes := KafkaChanges(topic, nil)
	if from.KafkaCompactDelete {
		KafkaPolicy.Set(notes, "compact,delete")
	}
	if from.RestoreLineage != "" {
		Lineage.Set(notes, from.RestoreLineage)
	}
	maps.Copy(notes, nats)
	return notes, err
}

// Copied reports whether a stream has got records from a backup or another stream, and so can have the gaps of its
// source.
func Copied(st *catalog.Stream) bool {
	return st.Restoring || Gaps.In(st.Notes) || Lineage.In(st.Notes) != ""
}
