package wire

import "bytes"

// KafkaHeader is the header that keeps those details of a Kafka record for which Record has no field. Its value is a
// comma-separated list.
const KafkaHeader = "Tidewire-Kafka"

// KafkaEmptyKey is the first item of KafkaHeader if the record has a key of no bytes.
const KafkaEmptyKey = "key"

// HasKey reports whether the record has a key. That key may be empty, if KafkaHeader says so.
func (r *Record) HasKey() bool { return len(r.Key) > 0 || r.hasEmptyKey() }

// hasEmptyKey reports whether the record has a key of zero bytes, which Kafka distinguishes from no key.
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

// NextScattered is a special value of RecordsHeader.Next in the answer to a FETCH for a key. It says that the stream's keys
// are scattered: a key may also be in other partitions than PartitionOf says (FeatureScattered).
const NextScattered uint64 = 1<<64 - 1
