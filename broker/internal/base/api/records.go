package api

import (
	"github.com/tidewire/tidewire/proto/wire"
)

// Erase is a request to erase the records that match all of its fields.
type Erase struct {
	ID        string
	Stream    uint64
	Partition *uint32     // nil: all
	Subject   string      // a filter; empty: any
	Key       []byte      // empty: any
	Before    *wire.Start // nil: all that are stored
	Check     bool        // a dry run
	Count     bool        // with Check: count the records
	Once      bool        // ID is a client's request id, and the call may be a repetition
}

// Erasure is the removal of records from one partition.
type Erasure struct {
	ID        string
	Partition uint32
	Below     uint64 // only records below this offset are erased

	Records, Bytes uint64 // only set for Erase.Count
	Complete       bool   // all records were counted
	AtMost         bool   `json:",omitzero"` // Records is an upper limit

	Replicas []ErasingReplica // that may still have the records
	Began    int64            // Unix ms; 0: not known

	Other bool // the ID belongs to an unfinished erasure of other records
}

// ErasingReplica is a replica that may still have records that are to be erased.
type ErasingReplica struct {
	Node      uint64
	Reachable bool
	Left      uint64 // bytes that it has to check
	Reason    string // why it makes no progress
}

// Restore adds records from a backup to a partition; see RestoreRecordsRequest in proto/admin/v1.
type Restore struct {
	Stream    uint64 `json:"stream"`
	Partition uint32 `json:"partition"`
	Runs      []byte `json:"runs"`
	End       uint64 `json:"end,omitempty"`
	Start     uint64 `json:"start,omitempty"`
	LostStart uint64 `json:"lost_start,omitempty"`
	LostEnd   uint64 `json:"lost_end,omitempty"`
	After     uint64 `json:"after,omitempty"` // store nothing while the partition ends below this offset
}
