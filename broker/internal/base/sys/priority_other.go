//go:build !linux

package sys

// LowerPriority does nothing: on this system, threads have no priority of their own.
func LowerPriority() {}
