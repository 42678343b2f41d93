//go:build !race

package storage_test

// raceStride is 1, so these tests run every step. See race_on_test.go.
const raceStride = 1
