package api

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
)

// ErrNoCA refuses to create a join token, because no reachable node could issue a certificate for it.
var ErrNoCA = errors.New("no node that can be reached has ca.key, so nodes would get no certificate with this token")

// Decision is what the catalog's leader has last decided for the autopilot.
type Decision struct {
	Mode  catalog.Mode   `json:"mode"`
	Steps []catalog.Step `json:"steps,omitempty"`
}

// TransferRequest says which leaderships should move.
type TransferRequest struct {
	Stream     *catalog.Stream // nil: every stream, and the catalog
	Partitions []uint32        // of Stream; empty: all
	From       uint64          // only leaderships of this node; 0: of any node
	To         uint64          // 0: the replica with the most records
}

// Work says how much has to move until replicas and leaders are where they should be.
type Work struct {
	Partitions  int    // whose replicas are not where they should be
	Replicas    int    // to copy
	Bytes       uint64 // of these replicas, without what is copied already
	Leaderships int    // to pass to another node
}

// Move is a partition whose replicas are moving.
type Move struct {
	Stream        *catalog.Stream
	Partition     int
	From, To      []uint64 // the nodes that lose a replica, and those that get one
	Bytes, Copied uint64
	Rate          uint64 // bytes a second
	WaitsFor      string // why it makes no progress, and what helps; may be empty
}

// RecoveryRefusedError says why a partition must not be recovered at present.
type RecoveryRefusedError struct{ Reason string }

func (e *RecoveryRefusedError) Error() string { return e.Reason }

// RecoveryPlan says from which replica a partition would continue.
type RecoveryPlan struct {
	Partition *catalog.Partition
	Recovery  catalog.Recovery
	Absent    []uint64  // nodes of the partition that do not answer
	End       uint64    // offset after the survivor's last record
	Last      time.Time // of its last committed record; zero if it has none
	Damaged   int       // its known corrupt ranges
	Checking  bool      // it is still being checked, so the plan may change
}
