package jsapi

// Version and Level are the server version and the JetStream API level that clients see. Clients choose their requests by
// them. Level 1 has per-message TTLs and consumer pauses, and level 2 has atomic batches.
const (
	Version = "2.12.0"
	Level   = 2
)

// AccountOf returns the answer to INFO, for an account without limits.
func AccountOf(streams, consumers int, bytes uint64) any {
	type limits struct {
		MaxMemory     int64 `json:"max_memory"`
		MaxStorage    int64 `json:"max_storage"`
		MaxStreams    int   `json:"max_streams"`
		MaxConsumers  int   `json:"max_consumers"`
		MaxAckPending int   `json:"max_ack_pending"`
		MemoryMax     int64 `json:"memory_max_stream_bytes"`
		StorageMax    int64 `json:"storage_max_stream_bytes"`
		BytesRequired bool  `json:"max_bytes_required"`
	}
	return struct {
		Memory    uint64         `json:"memory"`
		Storage   uint64         `json:"storage"`
		Reserved1 uint64         `json:"reserved_memory"`
		Reserved2 uint64         `json:"reserved_storage"`
		Streams   int            `json:"streams"`
		Consumers int            `json:"consumers"`
		Limits    limits         `json:"limits"`
		API       map[string]int `json:"api"`
	}{
		Storage:   bytes,
		Streams:   streams,
		Consumers: consumers,
		Limits: limits{ // -1 means unlimited
			MaxMemory:     -1,
			MaxStorage:    -1,
			MaxStreams:    -1,
			MaxConsumers:  -1,
			MaxAckPending: -1,
			MemoryMax:     -1,
			StorageMax:    -1,
		},
		API: map[string]int{"level": Level, "total": 0, "errors": 0},
	}
}
