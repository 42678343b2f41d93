//go:build !linux

package localcluster

import "syscall"

// dieWithUs does nothing: only Linux can do it. Then a SIGKILL of this process leaves the child behind.
func dieWithUs(*syscall.SysProcAttr) {}
