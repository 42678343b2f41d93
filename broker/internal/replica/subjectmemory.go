package replica

import (
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// IndexedKeyBytes is what a key of NATS clients with one value needs in the subject index, without its name.
const IndexedKeyBytes = subjectindex.SubjectBytes + 24

// subjectCounter returns latest.Config.Subjects for a partition.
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
