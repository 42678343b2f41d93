package replica

import (
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

// EnforceTopicConfigs returns the Kafka topic configs that hold for a stream, and keeps out nodes that would not enforce
// them. While the cluster allows such nodes, it returns nil: the defaults hold, and `tidewire why` has a note.
func (rs *Replicas) EnforceTopicConfigs(st *catalog.Stream) kafkatopic.Settings {
	asked := streamnotes.Kafka(st.Notes)
	if len(asked.Enforced()) > 0 && rs.UseFormat(catalog.FormatKafka) != nil {
		return nil
	}
	return asked
}
