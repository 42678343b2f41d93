//go:build !linux

package broker

// readOnly is not known on this system. A write then fails and says so.
func readOnly(string) bool { return false }
