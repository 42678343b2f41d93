package wire

import "bytes"

// KafkaHeader has what a record of a Kafka client needs beyond the fields of a Record, as a list with commas.
const KafkaHeader = "Tidewire-Kafka"

// KafkaEmptyKey is the first item of KafkaHeader if the record has a key of no bytes.
const KafkaEmptyKey = "key"

// HasKey reports whether the record has a key. That key may be empty, if KafkaHeader says so.
func (r *Record) HasKey() bool { return len(r.Key) > 0 || r.hasEmptyKey() }

func (r *Record) hasEmptyKey() bool {
	if len(r.Key) > 0 {
		return false
	}
	for h := range r.Headers {
		if string(h.Name) == KafkaHeader {
			first, _, _ := bytes.Cut(h.Value, []byte(","))
			return string(first) == KafkaEmptyKey
		}
	}
	return false
}

// NextScattered is RecordsHeader.Next in the answer to a FETCH for a key, if the stream may have keys in other partitions
// than PartitionOf says (FeatureScattered).
const NextScattered uint64 = 1<<64 - 1
