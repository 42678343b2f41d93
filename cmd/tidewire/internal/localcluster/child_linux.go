package localcluster

import "syscall"

// killWithParent makes the kernel kill the child when the thread that started it ends, even if this process is killed.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
