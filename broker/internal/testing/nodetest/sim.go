//go:build sim

package nodetest

import "github.com/tidewire/tidewire/broker/internal/testing/sim"

// With the build tag sim, the tests run in virtual time. Their sockets are simulated, and their files are real.
func init() {
	host = sim.Loopback
	runTests = sim.Main
}
