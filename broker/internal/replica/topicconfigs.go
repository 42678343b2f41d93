package replica

import (
	"github.com/tidewire/tidewire/broker/internal/streamnotes"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/kafkatopic"
)

// EnforceTopicConfigs returns the Kafka topic configs that hold for a stream, and keeps out nodes that would not enforce
// them. While the cluster allows such nodes, it returns nil: the defaults hold, and `tidewire why` has a note.
func (rs *Replicas) EnforceTopicConfigs(st *cluster.Stream) kafkatopic.Settings {
	asked := streamnotes.Kafka(st.Notes)
	if len(asked.Enforced()) > 0 && rs.UseFormat(cluster.FormatKafka) != nil {
		return nil
	}
	return asked
}
