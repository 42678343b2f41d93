// Package test runs the real binary on real disks. The tests kill nodes, break their disks and networks, and cut their power. Afterwards
// every acknowledged record must be there, once and in order.
//
//	go test ./test/...                short tests that need only Go
//	go test -tags long ./test/...     also the long ones
//	go test -tags faults ./test/...   also tests that mount file systems and make system calls fail: as root, on Linux
//	go test -tags python ./test/...   also the examples in Python
//	go run ./test/nightly             all tests, for hours; writes a page of figures
//
// A test that lacks a tool or a right fails, and its message says what is missing.
package test

import (
	"os"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

func TestMain(m *testing.M) {
	if addresses := os.Getenv(bookkeeperAt); addresses != "" {
		keepBooks(addresses)
	}
	os.Exit(harness.Main(m))
}
