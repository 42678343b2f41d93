//go:build !race

package client

// reuseBatches allows pooling of batches. Builds with the race detector turn it off; see mangle_race.go.
const reuseBatches = true

// mangle does nothing. In builds with the race detector it overwrites freed buffers, to reveal a use after free.
func mangle([]byte) {}
