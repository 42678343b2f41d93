package moves

import (
	"github.com/tidewire/tidewire/internal/catalog/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// WorkJSON is how much has to move, as --json prints it.
type WorkJSON struct {
	Partitions  uint32 `json:"partitions" doc:"partitions whose replicas have to be copied, removed or led by another node"`
	Replicas    uint32 `json:"replicas" doc:"replicas that have to be copied to another node"`
	Bytes       uint64 `json:"bytes" doc:"size of these replicas, without the part that is already copied"`
	Leaderships uint32 `json:"leaderships" doc:"leaderships that drained and leaving nodes have to pass to other nodes"`
}

// ToWorkJSON converts the work that the admin API reports. w may be nil.
func ToWorkJSON(w *adminv1.Work) WorkJSON {
	return WorkJSON{
		Partitions:  w.GetPartitions(),
		Replicas:    w.GetReplicas(),
		Bytes:       w.GetBytes(),
		Leaderships: w.GetLeaderships(),
	}
}

// Copies is the number and the size of the replicas.
func (w *WorkJSON) Copies() string {
	return impact.Copies(w.Replicas, w.Bytes)
}
