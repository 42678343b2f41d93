package sys

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// LowerPriority gives the calling goroutine a thread of its own, with a lower priority than the other threads of the
// process. That matters only when there is more work than processors.
func LowerPriority() {
	const nice = 5 // a third of the processor time that another thread gets
	runtime.LockOSThread()
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, nice) // 0 is this thread; if it fails, the priority stays
}
