//go:build !race

package harness

// RaceDetector is true if the tests run under the race detector. Then the node does too.
const RaceDetector = false
