//go:build !tidewire_nosync

package storage

// Durable tells whether this build syncs data to disk. A build with the tag tidewire_nosync does not. It exists only to
// prove that the durability tests can fail, and must never hold real data.
const Durable = true
