//go:build !linux

package sys

// ReadOnly returns false, because it cannot tell on this system. A write then fails with its own error.
func ReadOnly(string) bool { return false }

// OutOfInodes returns false, because it cannot tell on this system.
func OutOfInodes(string) bool { return false }
