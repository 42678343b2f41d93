package api

import "github.com/tidewire/tidewire/proto/wire"

// Partition is the state of a partition, as one of its replicas has reported it.
type Partition struct {
	wire.PartitionInfo
	Gapless bool // the offsets give the exact number of records
}
