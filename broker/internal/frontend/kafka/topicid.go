package kafka

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/tidewire/tidewire/cluster"
)

// topicID returns the id of a topic: 8 bytes from a hash of its name, and the id of its stream. So a re-created topic
// gets another id, while an undeleted or restored one keeps it for as long as its stream does.
//
// The id is zero, which means none, while a node of the cluster may answer without ids: once franz-go has seen an id,
// it ignores metadata that lacks it.
func topicID(state *cluster.State, st *cluster.Stream) (id [16]byte) {
	if state.AllRead(cluster.FormatKafka) != nil {
		return id
	}
	hash := sha256.Sum256([]byte(st.Name))
	copy(id[:8], hash[:])
	id[0] = id[0]&0x7f | 1 // Kafka reserves the ids 0 and 1, and avoids those that start with a dash in base64
	binary.BigEndian.PutUint64(id[8:], st.ID)
	return id
}
