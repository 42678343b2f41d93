// Package sim runs complete nodes and real clients in virtual time, on a simulated network and simulated disks.
// README.md says how to use it.
//
// Its files have the build tag sim, and they link only with the changed Go runtime that ./run builds them with. In that
// runtime, one goroutine runs at a time, and it runs until it blocks. So the disks and the tests here need no locks.
package sim
