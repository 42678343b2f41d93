package replica

import (
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// IndexedKeyBytes is the memory that a key with one value needs in the subject index of a NATS KV bucket, not counting
// its name.
const IndexedKeyBytes = subjectindex.SubjectBytes + 24

// subjectCounter returns the callback latest.Config.Subjects for a partition. The callback gets the number of subjects
// and the total length of their names. For a stream that a NATS client has configured, it updates the node's estimate
// of the memory that the subject index needs.
func (rs *Replicas) subjectCounter(p *Partition) func(count, length int64) {
	var counted int64
	return func(count, length int64) {
		var bytes int64
		if streamnotes.NATS.In(p.Stream().Notes) != "" {
			bytes = count*IndexedKeyBytes + length
		}
		rs.Memory.BucketSubjects.Add(bytes - counted)
		counted = bytes
	}
}
