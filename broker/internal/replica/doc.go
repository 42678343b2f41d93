// Package replica manages the partitions of which this node holds a replica. It opens, finds and closes them, and knows
// the state of each: which node leads it, and which records are corrupt, expired, being erased, or in object storage.
//
// It reports changes to the layers above it through Hooks (listener.go).
package replica
