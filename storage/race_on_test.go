//go:build race

package storage_test

// raceStride makes the long single-threaded tests skip steps. The race
// detector makes them ten times slower and cannot find anything in them.
const raceStride = 31
