package streamnotes

import (
	"maps"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Export puts the notes that backups and mirrors keep into the description of a stream.
func Export(st *catalog.Stream, to *adminv1.Stream) {
	to.NatsSettings = NATS.In(st.Notes)
	to.KafkaSettings = Kafka(st.Notes).List()
	to.KafkaCompactDelete = st.KeepLatest > 0 && KafkaPolicy.In(st.Notes) != ""
	if st.Restoring { // an interrupted restore checks that it continues with the same backup
		to.RestoreLineage = Lineage.In(st.Notes)
	}
}

// Replacing returns the change that replaces the notes of Export in a stream by those of Import.
func Replacing(st *catalog.Stream, imported catalog.Notes) catalog.Notes {
	change := KafkaPolicy.Set(NATS.Set(KafkaChanges(nil, st.Notes), ""), "")
	maps.Copy(change, imported)
	return change
}

// Import returns the notes of a restored stream or a mirror. nats is what jsapi has made of from.NatsSettings. The error
// is about from.KafkaSettings.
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

// Copied reports whether a stream has got records from a backup or another stream, and so can have the gaps of its source.
func Copied(st *catalog.Stream) bool {
	return st.Restoring || Gaps.In(st.Notes) || Lineage.In(st.Notes) != ""
}
