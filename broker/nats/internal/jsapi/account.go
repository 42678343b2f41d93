package jsapi

// AccountOf returns the answer to INFO, for an account without limits.
func AccountOf(streams, consumers int) any {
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
	}{Streams: streams, Consumers: consumers, Limits: limits{-1, -1, -1, -1, -1, -1, -1, false}, API: map[string]int{"level": 0, "total": 0, "errors": 0}}
}
