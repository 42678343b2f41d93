//go:build tidewire_nosync

package storage

// Durable is false: this build does not sync data to disk. See durable.go.
const Durable = false
