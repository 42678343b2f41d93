//go:build !linux

package sys

// ReadOnly is not known on this system. A write then fails and says so.
func ReadOnly(string) bool { return false }

// OutOfInodes is not known on this system.
func OutOfInodes(string) bool { return false }
