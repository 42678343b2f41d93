//go:build !linux

package broker

// lowerPriority does nothing: on this system, threads have no priority of their own.
func lowerPriority() {}
