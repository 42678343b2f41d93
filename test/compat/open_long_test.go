//go:build long

package compat

import (
	"slices"
	"testing"
)

// TestOtherStoredData is TestStoredData for the other archives.
func TestOtherStoredData(t *testing.T) {
	forEach(t, without(archives("*"), quickToOpen), (*fixture).openWithAll)
}

func without(all, some []string) []string {
	return slices.DeleteFunc(all, func(name string) bool { return slices.Contains(some, name) })
}
