package main

import "runtime"

// thread runs functions on an OS thread that nothing else uses, and that lasts as long as the process. A process that
// starts there inherits the thread's network namespace and seccomp filter. A nil thread is that of the caller.
type thread chan func()

func newThread() thread {
	t := make(thread)
	go func() {
		runtime.LockOSThread()
		for f := range t {
			f()
		}
	}()
	return t
}

func (t thread) do(f func() error) error {
	if t == nil {
		return f()
	}
	done := make(chan error)
	t <- func() { done <- f() }
	return <-done
}
