// Package streamnotes lists the notes that nodes keep with a stream in the catalog. A note is a named string, such as a
// setting that only one protocol has. Only this package and the catalog index catalog.Notes. It does no I/O.
//
// A node ignores the notes that it does not know. So a new note needs a new data format only if all nodes must obey it.
// In a change, an empty text removes its note.
package streamnotes

import "github.com/tidewire/tidewire/internal/catalog"

// The notes that backups and mirrors keep. copies.go carries them through the admin API.
const (
	// NATS is the JSON of jsapi.StreamConfig, if a NATS client has made or changed the stream.
	NATS Text = "nats"
	// KafkaPolicy is cleanup.policy, if the fields of the stream do not imply it. A copy keeps only "compact,delete".
	KafkaPolicy Text = catalog.KafkaPolicyNote
	// kafka has the other topic configs; see Kafka.
	kafka Family = "kafka."
)

// The notes that no backup or mirror keeps.
const (
	// NATSConsumers has the JSON of jsapi.Kept for each consumer whose partition lacks it, which happens only in old
	// data. A backup has it with the consumer.
	NATSConsumers Family = "nats.consumer."
	// Copies has the JSON of engine.Copy for each backup or mirror of the stream, by a hash of its kind and place.
	Copies Family = "copy."
	// Lineage is Stream.restore_lineage of the admin API. A restore sets it, and it stays.
	Lineage Text = "restore.lineage"
	// Origin overrides the origin with which a mirror was created.
	Origin Text = "mirror.origin"
	// Oversize is Mirror.oversize of the admin API.
	Oversize Text = "mirror.oversize"
	// Promoted is the last time at which the stream was a mirror.
	Promoted Time = "mirror.promoted"
)

// The notes that a restored stream or a mirror gets by itself.
var (
	// Gaps says that the stream was a mirror or was restored, and so can have the gaps of its source.
	Gaps = Flag{name: "gaps", stored: "copied"}
	// Scattered says that keys of a KV bucket may be in other partitions than wire.PartitionOf says, because Kafka
	// clients choose partitions in their own ways. Readers of a key then ask all partitions, and the record that was
	// stored last counts. It is never removed.
	Scattered = Flag{name: "keys.scattered", stored: "yes"}
)

// KafkaAtOnce says that a Kafka client has asked for retention.ms=0, which is stored as 1 ms. Its only use is to report
// 0 back to Kafka clients, so no backup or mirror keeps it.
var KafkaAtOnce = Flag{name: "kafka-at-once", stored: "yes"}

// KeyCheck says that the stream is about to become compacted, so leaders hold back records without a key. No backup or
// mirror keeps it.
var KeyCheck = Flag{name: "keys.check", stored: "yes"}
