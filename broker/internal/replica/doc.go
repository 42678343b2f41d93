// Package replica has the partitions of which this node holds a replica. It opens, finds and closes them, and knows the state of each: who leads,
// what is damaged, what has expired, what is being erased, and what is in the object store.
//
// It tells the parts above it of changes through Hooks (listener.go).
package replica
