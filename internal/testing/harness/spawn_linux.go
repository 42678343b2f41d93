package harness

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

type spawn struct {
	cmd  *exec.Cmd
	done chan error
}

// spawner starts all processes from one thread that never ends. Linux kills a child with Pdeathsig when the thread that
// started it ends, even if the process goes on, and Go ends threads at any time.
var spawner = sync.OnceValue(func() chan<- spawn {
	c := make(chan spawn)
	go func() {
		runtime.LockOSThread()
		for s := range c {
			s.done <- s.cmd.Start()
		}
	}()
	return c
})

// start starts a process in a group of its own. The kernel kills the process when the tests end, however they end.
func start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	s := spawn{cmd: cmd, done: make(chan error, 1)}
	spawner() <- s
	return <-s.done
}
