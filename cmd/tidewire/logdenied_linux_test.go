//go:build !race

package main

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestLogVerifyWithoutPermission(t *testing.T) {
	c, dir := newCLI(t, nil), t.TempDir()
	if err := os.Chmod(dir, 0); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(dir, 0o700)

	// Without capabilities, permissions also apply to root. The thread stays locked, so no other test gets it.
	runtime.LockOSThread()
	var none [2]unix.CapUserData
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
		t.Fatal(err)
	}
	c.fails(problem.ExitNoInput, []string{"log", "verify", dir}, "permission denied")
}
