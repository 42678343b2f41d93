package harness

import (
	"os/exec"
	"sync"
	"testing"
)

// Background starts a program that runs beside the test. stop kills it and waits for its end, as does the end of the test.
func Background(t testing.TB, cmd *exec.Cmd) (stop func()) {
	t.Helper()
	if err := start(cmd); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		if cmd.ProcessState == nil { // after cmd.Wait, another process may have its id
			killGroup(cmd.Process.Pid)
			_ = cmd.Wait()
		}
	})
	t.Cleanup(stop)
	return stop
}
