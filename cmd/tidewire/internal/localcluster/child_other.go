//go:build !linux

package localcluster

import "syscall"

// killWithParent does nothing, because only Linux supports it. So a SIGKILL of this process leaves the child running.
func killWithParent(*syscall.SysProcAttr) {}
