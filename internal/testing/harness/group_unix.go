//go:build unix

package harness

import "syscall"

// killGroup kills a process that start started, and all processes that it started.
func killGroup(pid int) { _ = syscall.Kill(-pid, syscall.SIGKILL) }
